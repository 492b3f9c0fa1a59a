//! Copies, backs up or restores one volume for `swarmd`.
#![forbid(unsafe_code)]

fn main() -> std::process::ExitCode {
    swarm_volume::process::main()
}
