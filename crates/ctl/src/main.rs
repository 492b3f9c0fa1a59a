//! Entry point of `swarmctl`.
//!
//! Commands are implemented in the library. This file only sets up the runtime and handles standard
//! streams and exit codes.
#![forbid(unsafe_code)]

use std::ffi::OsString;
use std::process::ExitCode;

use clap::error::ErrorKind;

fn main() -> ExitCode {
    let args: Vec<OsString> = std::env::args_os().collect();
    if args.get(1).is_some_and(|arg| arg == swarm_ctl::COMPLETE_COMMAND) {
        return match swarm_ctl::complete(&args[2..]) {
            Ok(()) => ExitCode::SUCCESS,
            // Completion errors are never displayed.
            Err(_) => ExitCode::FAILURE,
        };
    }

    swarm_platform::terminal::enable_escape_sequences();
    let cli = match swarm_ctl::Cli::parse_args(&args) {
        Ok(cli) => cli,
        Err(error) if is_help_or_version(&error) => error.exit(),
        Err(error) => {
            return swarm_ctl::error::report_usage_error(&error, swarm_ctl::is_run_command(&args));
        }
    };

    let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => return swarm_ctl::error::report(&error.into()),
    };
    let result = runtime.block_on(swarm_ctl::run(cli));

    // Do not wait for a thread that may still be blocked on stdin.
    runtime.shutdown_background();
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => swarm_ctl::error::report(&error),
    }
}

/// Returns whether `error` represents help or version output rather than a failure.
fn is_help_or_version(error: &clap::Error) -> bool {
    !error.use_stderr() || error.kind() == ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand
}
