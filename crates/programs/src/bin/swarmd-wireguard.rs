//! `swarmd-wireguard`: the tunnels of a node's encrypted networks.
#![forbid(unsafe_code)]

fn main() -> std::process::ExitCode {
    swarm_wireguard::program::main()
}
