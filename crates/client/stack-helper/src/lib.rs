//! `swarmd-stack`: reads one untrusted stack or Git repository for `swarmd`. See
//! `swarm_stack_source::protocol` and `swarm_git::protocol` for the subcommands.
//!
//! The process starts as root, and confines itself before it reads a request.
#![forbid(unsafe_code)]

mod checkout;
mod context;
mod digests;
mod sops;

use std::io;
use std::path::PathBuf;
use std::process::ExitCode;

use swarm_git::PROGRAM;
use swarm_git::limits::{CLONE_TIMEOUT, MAX_CPU_SECONDS, RESOLVE_TIMEOUT};
use swarm_git::protocol::{CHECKOUT_SUBCOMMAND, CLONE_SUBCOMMAND, RESOLVE_SUBCOMMAND};
use swarm_git_sandbox::confinement::{enter_empty, prepare};
use swarm_git_sandbox::{clone, fetch};
use swarm_stack_source::convert;
use swarm_stack_source::sops::{DECRYPT_SUBCOMMAND, KEY_SUBCOMMAND};

/// Runs the program with the arguments of this process.
pub fn main() -> ExitCode {
    let subcommand = std::env::args().nth(1).unwrap_or_default();
    let run: fn() -> io::Result<()> = match subcommand.as_str() {
        "convert" => || enter_empty().and_then(|()| convert::serve()),
        KEY_SUBCOMMAND => || enter_empty().and_then(|()| sops::serve_key()),
        DECRYPT_SUBCOMMAND => || enter_empty().and_then(|()| sops::serve_decrypt()),
        RESOLVE_SUBCOMMAND => || fetch::run(None, RESOLVE_TIMEOUT),
        CHECKOUT_SUBCOMMAND => || checkout::serve(directory_argument().as_deref()),
        fetch::CHILD_SUBCOMMAND => fetch::serve,
        CLONE_SUBCOMMAND => || clone::run(&destination()?),
        clone::CHILD_SUBCOMMAND => || clone::serve(&destination()?),
        _ => {
            eprintln!("{PROGRAM} is started by swarmd and has no options");
            return ExitCode::from(2);
        }
    };

    // The repository of a build can be much larger than that of a stack.
    let cpu_seconds = match subcommand.as_str() {
        CLONE_SUBCOMMAND | clone::CHILD_SUBCOMMAND => CLONE_TIMEOUT.as_secs(),
        _ => MAX_CPU_SECONDS,
    };

    match prepare(cpu_seconds).and_then(|()| run()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{PROGRAM}: {error}");
            ExitCode::FAILURE
        }
    }
}

fn destination() -> io::Result<PathBuf> {
    directory_argument().ok_or_else(|| io::Error::other("the destination is missing"))
}

fn directory_argument() -> Option<PathBuf> {
    std::env::args_os().nth(2).map(PathBuf::from)
}
