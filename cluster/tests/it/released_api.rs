//! A program written against the API of `flux` and `proto` as released in commits 2682011, 2b64b1d, 063d211,
//! 789f6c7, 23f4072 and 0b1aa02.
//!
//! It builds every public struct with a literal, matches every public enum exhaustively and spells out every signature.
//! If it stops compiling, so do users' programs: change the library, not this program.

// It needs reqwest.
#[cfg(feature = "examples")]
mod readme_0b1aa02;
mod sdk;
#[macro_use]
mod sdk_types;
mod wire;
#[macro_use]
mod wire_types;

// These use the macros of the modules above.
mod sdk_063d211;
mod sdk_0b1aa02;
mod sdk_23f4072;
mod sdk_2b64b1d;
mod sdk_789f6c7;
mod wire_063d211;
mod wire_0b1aa02;
mod wire_23f4072;
mod wire_2b64b1d;
mod wire_789f6c7;

use tokio_util::sync::CancellationToken;

/// Checks that a released future can still be spawned.
fn send<F: Future + Send>(future: F) -> F {
    future
}

/// Checks that the embedded command line has help for each word of `names`. A slash precedes a subcommand.
async fn assert_commands_exist(names: &str) {
    for name in names.split(' ') {
        let words = Vec::from_iter(["registryctl"].into_iter().chain(name.split('/')));
        let (line, mut out, mut err) = ([&words[..], &["--help"]].concat(), Vec::new(), Vec::new());
        let code: u8 = flux::cli::run(line, &mut out, &mut err, CancellationToken::new()).await;
        assert_eq!(code, 0, "{}", String::from_utf8_lossy(&err));
        assert!(String::from_utf8_lossy(&out).contains(&words.join(" ")), "{name}");
    }
}
