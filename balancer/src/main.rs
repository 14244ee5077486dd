//! The balancer as a program of its own.

use tikv_jemallocator::Jemalloc;

/// As in `cluster`, where the balancer is measured.
#[global_allocator]
static ALLOCATOR: Jemalloc = Jemalloc;

fn main() -> std::process::ExitCode {
    balancer::main(clap::Parser::parse())
}
