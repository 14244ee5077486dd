use std::ffi::OsStr;

use super::*;

fn installed_release() -> Installation {
    Installation {
        is_release: true,
        cargo: None,
        sibling: Some("/opt/cluster-bench".into()),
        checkout: Some("/checkout".into()),
    }
}

fn command_line(installation: Installation) -> String {
    let command = installation.command().expect("a command");
    let words = std::iter::once(command.get_program()).chain(command.get_args());
    words.map(OsStr::to_string_lossy).collect::<Vec<_>>().join(" ")
}

#[test]
fn installed_release_build_runs_its_sibling() {
    assert_eq!(command_line(installed_release()), "/opt/cluster-bench");
    assert_eq!(command_line(Installation { checkout: None, ..installed_release() }), "/opt/cluster-bench");
}

#[test]
fn missing_debug_or_possibly_stale_sibling_is_built_by_cargo() {
    let build = "cargo run --release -p cluster-bench --";
    assert_eq!(command_line(Installation { sibling: None, ..installed_release() }), build);
    assert_eq!(command_line(Installation { is_release: false, ..installed_release() }), build);
    let under_cargo = Installation { cargo: Some("/bin/cargo".into()), ..installed_release() };
    assert_eq!(command_line(under_cargo), format!("/bin/{build}"));
}

#[test]
fn cargo_runs_in_the_checkout() {
    let command = Installation { sibling: None, ..installed_release() }.command().expect("a command");
    assert_eq!(command.get_current_dir(), Some(Path::new("/checkout")));
}

#[test]
fn error_without_executable_or_checkout_gives_the_build_command() {
    for installation in [
        Installation { sibling: None, checkout: None, ..installed_release() },
        Installation { is_release: false, checkout: None, ..installed_release() },
    ] {
        let error = installation.command().expect_err("nothing can be run").to_string();
        assert!(error.contains("cargo build --release -p cluster-bench"), "{error}");
    }
}
