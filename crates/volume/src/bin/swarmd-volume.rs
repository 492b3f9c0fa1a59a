//! Copies, backs up or restores one volume for `swarmd`.

fn main() -> std::process::ExitCode {
    swarm_volume::process::main()
}
