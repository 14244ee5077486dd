//! A node that cannot start exits with 1 if a restart may succeed without an operator, and otherwise with 78.

use std::fs;
use std::process::{Command, Stdio};
use std::time::{Duration, SystemTime};

use flux_tls::issue::Request as Order;

use super::pki::{Pki, expired, node};

const TLS: &str = "tlsCert: node-1.pem\ntlsKey: node-1-key.pem\ntlsCa: ca.pem\n";

#[test]
fn passing_conditions_permit_a_restart() {
    let pki = Pki::new();
    let expect = |settings: &str, code: i32, message: &str| {
        let file = pki.dir().join("node.yaml");
        fs::write(&file, settings).expect("written");
        let mut command = Command::new(env!("CARGO_BIN_EXE_registry-node"));
        let output =
            command.arg("--config").arg(file).stdin(Stdio::null()).output().expect("the binary runs");
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(code) && error.contains(message), "{}: {error}", output.status);
    };
    expect(TLS, 1, "node-1");
    pki.issue(&Order { issued_at: SystemTime::now() + Duration::from_hours(48), ..node(1) });
    expect(TLS, 1, "not yet valid");
    pki.issue(&expired(node(1)));
    expect(TLS, 1, "expired");
    pki.issue(&node(1));
    expect(&format!("{TLS}tlsClientCa: later.pem"), 1, "later.pem");
    expect("rootTokenFile: later.token", 1, "later.token");
    fs::write(pki.dir().join("later.token"), "").expect("written");
    expect("rootTokenFile: later.token", 1, "later.token");
    expect("auditLog: later/audit.log", 1, "later/audit.log");

    fs::write(pki.dir().join("wrong.token"), "two words").expect("written");
    expect("rootTokenFile: wrong.token", 78, "not a token");
    pki.issue(&Order { node_id: None, ..node(1) });
    expect(TLS, 78, "bound to no node");
}
