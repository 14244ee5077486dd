//! The commit that an executable is built from, for `--version`.
//!
//! This is a macro for `main.rs`, so that a new commit recompiles only that file. A build script would recompile the
//! library of its package, and every package that depends on it.

use std::path::PathBuf;
use std::process::Command;

use proc_macro::TokenStream;

/// Expands to the commit, as an `Option<&'static str>`.
///
/// The variable `FLUX_COMMIT` takes precedence, for a build from a source archive. Without it, a debug build has no
/// commit, so that committing leaves that build up to date.
#[proc_macro]
pub fn commit(_: TokenStream) -> TokenStream {
    let from_git = expression_from_git().unwrap_or_else(|| "None".to_owned());
    let code = format!(
        r#"{{
            #[cfg(debug_assertions)]
            let from_git = None;
            #[cfg(not(debug_assertions))]
            let from_git = {from_git};
            option_env!("FLUX_COMMIT").or(from_git)
        }}"#
    );
    code.parse().expect("the template is valid Rust")
}

fn expression_from_git() -> Option<String> {
    // A vendored copy inside another project's repository must not report that project's commit.
    git(&["cat-file", "-e", "HEAD:flux/support/commit"])?;
    let commit = git(&["rev-parse", "--short=7", "HEAD"])?;
    let git_dir = PathBuf::from(git(&["rev-parse", "--absolute-git-dir"])?);
    // Cargo watches included files, and the reflog changes with every commit and checkout. An unused constant does not
    // reach the executable.
    let mut includes = String::new();
    for path in [git_dir.join("HEAD"), git_dir.join("logs/HEAD")] {
        if path.exists() {
            includes += &format!("const _: &[u8] = include_bytes!({:?});", path.to_str()?);
        }
    }
    Some(format!("{{ {includes} Some({commit:?}) }}"))
}

/// Runs git in the package that uses the macro, and returns its output if it succeeds.
fn git(args: &[&str]) -> Option<String> {
    let package = std::env::var_os("CARGO_MANIFEST_DIR")?;
    let output = Command::new("git").args(args).current_dir(package).output().ok()?;
    if !output.status.success() {
        return None;
    }
    Some(String::from_utf8(output.stdout).ok()?.trim().to_owned())
}
