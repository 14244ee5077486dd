//! `cluster`: starts and manages a local cluster. Run `cargo cluster --help` for the commands.

use std::process::ExitCode;

#[cfg(feature = "jemalloc")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// The options of `registry-node`, which return the memory that an idle process has freed.
#[cfg(all(feature = "jemalloc", target_os = "linux"))]
#[expect(unsafe_code, reason = "jemalloc reads its options from this symbol")]
#[used]
// SAFETY: this replaces jemalloc's weak definition, which is also a pointer to a string that ends with a NUL.
#[unsafe(export_name = "_rjem_malloc_conf")]
static ALLOCATOR_OPTIONS: &[u8; 48] = b"background_thread:true,max_background_threads:1\0";

fn main() -> ExitCode {
    cluster::role_main().unwrap_or_else(cluster::cli::main)
}
