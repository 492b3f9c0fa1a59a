//! `swarmd-dns`: the DNS server of the containers on a node.
#![forbid(unsafe_code)]

fn main() -> std::process::ExitCode {
    swarm_dns::program::main()
}
