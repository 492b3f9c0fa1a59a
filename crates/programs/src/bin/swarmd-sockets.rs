//! `swarmd-sockets`: the holder of the daemon's listening sockets.
#![forbid(unsafe_code)]

fn main() -> std::process::ExitCode {
    swarm_supervisor::socket_keeper::program::main()
}
