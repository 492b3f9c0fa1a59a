//! `swarmd-shim`: the per-container supervisor process. The implementation is in `swarm_engine::shim`.

fn main() {
    std::process::exit(swarm_engine::shim::main());
}
