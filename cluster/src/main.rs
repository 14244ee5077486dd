//! The shipped executable. Under the name `registry-node`, `balancer` or `registryctl` it is that program. Under any
//! other name it manages a local cluster: run `cargo cluster --help` for the commands.

use std::process::ExitCode;

use cluster::internal::Program;

#[cfg(feature = "jemalloc")]
mod allocator;

fn main() -> ExitCode {
    flux_runtime::set_commit(flux_commit::commit!());
    let program = Program::of_process();
    #[cfg(feature = "jemalloc")]
    if program.map_or_else(|| std::env::args_os().nth(1) == Some("node".into()), |it| it == Program::Node) {
        allocator::start_background_thread();
    }
    program.map(Program::main).or_else(cluster::role_main).unwrap_or_else(cluster::cli::main)
}
