//! `swarmctl`: reads the command line, runs one command, and prints an error in one line.
//!
//! The library does the work. This file only handles the process: runtime, streams and exit codes.
#![forbid(unsafe_code)]

use std::ffi::OsString;
use std::process::ExitCode;

use clap::error::ErrorKind;

fn main() -> ExitCode {
    let args: Vec<OsString> = std::env::args_os().collect();
    if args.get(1).is_some_and(|arg| arg == swarm_ctl::COMPLETE_COMMAND) {
        return match swarm_ctl::complete(&args[2..]) {
            Ok(()) => ExitCode::SUCCESS,
            // Nobody reads it.
            Err(_) => ExitCode::FAILURE,
        };
    }
    let cli = match swarm_ctl::Cli::parse_args(&args) {
        Ok(cli) => cli,
        Err(error) if is_help(&error) => error.exit(),
        Err(error) => {
            return swarm_ctl::error::report_usage_error(&error, swarm_ctl::is_run(&args));
        }
    };
    let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => return swarm_ctl::error::report(&error.into()),
    };
    let result = runtime.block_on(swarm_ctl::run(cli));
    // A thread may still be blocked reading stdin; it is not waited for.
    runtime.shutdown_background();
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => swarm_ctl::error::report(&error),
    }
}

/// Whether it is a help text or the version, not an error.
fn is_help(error: &clap::Error) -> bool {
    !error.use_stderr() || error.kind() == ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand
}
