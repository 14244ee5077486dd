//! Checks the documentation: links, page lengths, examples and generated tables.

#[cfg(feature = "system-tests")]
mod by_hand;
mod command_line;
mod examples;
mod generated;
mod links;
mod markdown;
mod shell;
mod walk;

use std::{
    net::{Ipv4Addr, SocketAddr, TcpListener},
    process::{Command, Stdio},
};

/// Returns whether `program` can be run. A missing program skips a test, except in CI, where it fails the test.
fn is_installed(program: &str) -> bool {
    let status = Command::new(program).arg("--version").stdout(Stdio::null()).status();
    let installed = status.is_ok_and(|status| status.success());
    if !installed {
        assert!(std::env::var_os("CI").is_none(), "{program} is not installed");
        println!("skipped: {program} is not installed");
    }
    installed
}

/// Returns distinct free addresses. They stay free, because no other test uses `host`.
fn free_addresses<const N: usize>(host: Ipv4Addr) -> [SocketAddr; N] {
    let listeners = [(); N].map(|()| TcpListener::bind((host, 0)).expect("a port is free"));
    listeners.map(|listener| listener.local_addr().expect("the listener is bound"))
}
