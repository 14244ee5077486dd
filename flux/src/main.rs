//! The `registryctl` binary.

fn main() -> std::process::ExitCode {
    flux_runtime::set_commit(flux_commit::commit!());
    flux::cli::main(std::env::args_os().collect())
}
