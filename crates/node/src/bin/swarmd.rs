//! `swarmd`: the node daemon.
#![forbid(unsafe_code)]

use std::process::ExitCode;

/// See `docs/adr/0106-allocator.md`.
#[cfg(feature = "jemalloc")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() -> ExitCode {
    swarmd::main()
}
