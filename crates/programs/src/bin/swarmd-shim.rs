//! `swarmd-shim`: the per-container supervisor process.
#![forbid(unsafe_code)]

fn main() {
    std::process::exit(swarm_shim::runtime::main());
}
