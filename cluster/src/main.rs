//! `cluster`: starts a whole system on one machine and looks after it. See README.md.

use std::process::ExitCode;

#[cfg(feature = "jemalloc")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() -> ExitCode {
    cluster::role_main().unwrap_or_else(cluster::cli::main)
}
