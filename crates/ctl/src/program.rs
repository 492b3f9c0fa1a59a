//! Entry point of `swarmctl`.
//!
//! This module only sets up the runtime and handles standard
//! streams and exit codes.

use std::ffi::OsString;
use std::process::ExitCode;

use clap::error::ErrorKind;

/// Runs the program with the arguments of this process.
pub fn main() -> ExitCode {
    let args: Vec<OsString> = std::env::args_os().collect();
    if args.get(1).is_some_and(|arg| arg == crate::COMPLETE_COMMAND) {
        return match crate::complete(&args[2..]) {
            Ok(()) => ExitCode::SUCCESS,
            // Completion errors are never displayed.
            Err(_) => ExitCode::FAILURE,
        };
    }

    swarm_platform::terminal::enable_escape_sequences();
    let cli = match crate::Cli::parse_args(&args) {
        Ok(cli) => cli,
        Err(error) if is_help_or_version(&error) => error.exit(),
        Err(error) => {
            return crate::error::report_usage_error(&error, crate::is_run_command(&args));
        }
    };

    let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => return crate::error::report(&error.into()),
    };
    let result = runtime.block_on(crate::run(cli));

    // Do not wait for a thread that may still be blocked on stdin.
    runtime.shutdown_background();
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => crate::error::report(&error),
    }
}

/// Returns whether `error` represents help or version output rather than a failure.
fn is_help_or_version(error: &clap::Error) -> bool {
    !error.use_stderr() || error.kind() == ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand
}
