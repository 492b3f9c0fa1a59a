//! `swarmctl`: the command-line client.
#![forbid(unsafe_code)]

fn main() -> std::process::ExitCode {
    swarm_ctl::program::main()
}
