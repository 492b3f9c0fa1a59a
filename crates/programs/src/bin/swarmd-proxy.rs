//! `swarmd-proxy`: the HTTP proxy of a node.
#![forbid(unsafe_code)]

fn main() -> std::process::ExitCode {
    swarm_http_proxy::program::main()
}
