//! `swarmd-shim`: the per-container supervisor process.

fn main() {
    std::process::exit(swarm_shim::runtime::main());
}
