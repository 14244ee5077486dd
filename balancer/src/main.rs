//! The `balancer` binary.

#[cfg(feature = "jemalloc")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() -> std::process::ExitCode {
    flux_runtime::set_commit(flux_commit::commit!());
    balancer::main(clap::Parser::parse())
}
