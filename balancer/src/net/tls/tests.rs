use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use super::*;

/// Writes a certificate for `names` with its key.
fn made(dir: &Path, file: &str, names: &[&str]) -> Certificate {
    let names: Vec<String> = names.iter().map(|n| (*n).to_owned()).collect();
    let made = rcgen::generate_simple_self_signed(names).unwrap();
    let (cert, key) = (dir.join(format!("{file}.pem")), dir.join(format!("{file}.key")));
    std::fs::write(&cert, made.cert.pem()).unwrap();
    std::fs::write(&key, made.signing_key.serialize_pem()).unwrap();
    Certificate { cert, key }
}

fn der(names: &Names, asked: Option<&str>) -> Vec<u8> {
    names.find(asked).cert[0].to_vec()
}

#[test]
fn server_name_selects_certificate() {
    let dir = tempfile::tempdir().unwrap();
    let a = made(dir.path(), "a", &["a.example"]);
    let b = made(dir.path(), "b", &["*.b.example", "B.example"]);
    let names = Names::load(&[a, b]).unwrap();
    let (first, second) = (der(&names, None), der(&names, Some("b.example")));
    assert_ne!(first, second);
    assert_eq!(der(&names, Some("A.Example")), first);
    assert_eq!(der(&names, Some("x.b.example")), second);
    for stranger in ["x.y.b.example", "example", "c.example"] {
        assert_eq!(der(&names, Some(stranger)), first, "{stranger}");
    }
}

#[test]
fn errors_name_the_unusable_file() {
    let dir = tempfile::tempdir().unwrap();
    let (a, b) = (made(dir.path(), "a", &["a.example"]), made(dir.path(), "b", &["b.example"]));
    let text = |c: Certificate| Names::load(&[c]).unwrap_err().to_string();
    let mixed = text(Certificate { cert: a.cert.clone(), key: b.key });
    assert!(mixed.contains("b.key: is not the key of") && mixed.contains("a.pem"), "{mixed}");
    let absent = text(Certificate { cert: PathBuf::from("/nowhere/x.pem"), key: a.key.clone() });
    assert!(absent.starts_with("/nowhere/x.pem: cannot read a certificate in PEM"), "{absent}");
    let swapped = text(Certificate { cert: a.key, key: a.cert });
    assert!(swapped.contains("a.key: contains no certificate"), "{swapped}");
}

#[test]
fn failed_reload_keeps_previous_certificate() {
    let dir = tempfile::tempdir().unwrap();
    let a = made(dir.path(), "a", &["a.example"]);
    let settings = Tls { certificates: vec![a.clone()], allow_tls12: true };
    let certificates = Certificates::load(&settings).unwrap();
    let before = der(&certificates.resolver.0.load(), None);
    std::fs::write(&a.cert, "half of a").unwrap();
    certificates.reload().unwrap_err();
    assert_eq!(der(&certificates.resolver.0.load(), None), before);
    made(dir.path(), "a", &["a.example"]);
    certificates.reload().unwrap();
    assert_ne!(der(&certificates.resolver.0.load(), None), before);
}

/// Some tools set the permissions of a key last, after its content is final.
#[test]
fn permission_change_triggers_reload() {
    let dir = tempfile::tempdir().unwrap();
    let a = made(dir.path(), "a", &["a.example"]);
    let certificates = Certificates::load(&Tls { certificates: vec![a.clone()], allow_tls12: true }).unwrap();
    assert!(certificates.reload_if_changed().is_none(), "nothing has changed");
    // File timestamps have a resolution of several milliseconds.
    let deadline = Instant::now() + Duration::from_secs(15);
    let mut modes = [0o600, 0o400].into_iter().cycle();
    while certificates.reload_if_changed().is_none() {
        assert!(Instant::now() < deadline, "the permission change was not detected");
        let mode = modes.next().expect("the cycle is infinite");
        std::fs::set_permissions(&a.key, Permissions::from_mode(mode)).unwrap();
    }
}
