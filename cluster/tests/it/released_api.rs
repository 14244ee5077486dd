//! A program written against the API of `flux` and `proto` as released in commit 2682011.
//!
//! It builds every public struct with a literal, matches every public enum exhaustively and spells out every signature.
//! If it stops compiling, so do users' programs: change the library, not this program.

mod sdk;
mod sdk_types;
mod wire;
mod wire_types;

/// Checks that a released future can still be spawned.
fn send<F: Future + Send>(future: F) -> F {
    future
}
