//! Entry point of the `registry-node` binary.

use std::process::ExitCode;

use clap::Parser;

#[cfg(feature = "jemalloc")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// Without a background thread, jemalloc returns freed memory only while the program allocates, so an idle node keeps it.
/// The shipped executable does the same in `cluster/src/allocator.rs`.
#[cfg(all(feature = "jemalloc", target_os = "linux"))]
#[expect(unsafe_code, reason = "jemalloc reads its options from this symbol")]
#[used]
// SAFETY: this replaces jemalloc's weak definition, which is also a pointer to a string that ends with a NUL.
#[unsafe(export_name = "_rjem_malloc_conf")]
static ALLOCATOR_OPTIONS: &[u8; 48] = b"background_thread:true,max_background_threads:1\0";

fn main() -> ExitCode {
    flux_runtime::set_commit(flux_commit::commit!());
    registry_node::main(registry_node::Args::parse())
}
