//! `swarmd-stack`: the reader of untrusted stacks and Git repositories.
#![forbid(unsafe_code)]

fn main() -> std::process::ExitCode {
    swarm_stack_helper::main()
}
