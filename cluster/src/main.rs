//! `cluster`: starts and manages a local cluster. Run `cargo cluster --help` for the commands.

use std::process::ExitCode;

#[cfg(feature = "jemalloc")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() -> ExitCode {
    cluster::role_main().unwrap_or_else(cluster::cli::main)
}
