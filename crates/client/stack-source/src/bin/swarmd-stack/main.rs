//! `swarmd-stack`: reads one untrusted stack for `swarmd`. See `swarm_stack_source::protocol` for the subcommands.
//!
//! The process starts as root, and confines itself before it reads a request.
#![forbid(unsafe_code)]

mod checkout;
mod context;
mod fetch;
mod git;
mod http;
mod sandbox;
mod sops;
mod ssh;

use std::io;
use std::process::ExitCode;

use swarm_stack_source::sops::{DECRYPT_SUBCOMMAND, KEY_SUBCOMMAND};
use swarm_stack_source::{PROGRAM, convert, limits};

fn main() -> ExitCode {
    let run: fn() -> io::Result<()> = match std::env::args().nth(1).as_deref() {
        Some("convert") => || sandbox::enter_empty().and_then(|()| convert::serve()),
        Some(KEY_SUBCOMMAND) => || sandbox::enter_empty().and_then(|()| sops::serve_key()),
        Some(DECRYPT_SUBCOMMAND) => || sandbox::enter_empty().and_then(|()| sops::serve_decrypt()),
        Some("resolve") => || sandbox::run_git_process(limits::RESOLVE_TIMEOUT).map(drop),
        Some("checkout") => checkout::serve,
        Some(sandbox::GIT_SUBCOMMAND) => fetch::serve,
        _ => {
            eprintln!("{PROGRAM} is started by swarmd and has no options");
            return ExitCode::from(2);
        }
    };
    match sandbox::prepare().and_then(|()| run()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{PROGRAM}: {error}");
            ExitCode::FAILURE
        }
    }
}
