//! `swarmd-sockets`: holds the daemon's listening sockets across restarts. It is started by
//! `swarmd` and outlives it.

use std::path::Path;
use std::process::ExitCode;

const USAGE: &str = "usage: swarmd-sockets CONTROL_SOCKET (started by swarmd)";

/// Runs the program with the arguments of this process.
pub fn main() -> ExitCode {
    let args: Vec<_> = std::env::args_os().skip(1).collect();
    let [control_path] = args.as_slice() else {
        eprintln!("{USAGE}");
        return ExitCode::from(64);
    };

    // Only fails if this process is already a session leader.
    let _ = rustix::process::setsid();
    match super::process::run(Path::new(control_path)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("swarmd-sockets exited with an error: {error}");
            ExitCode::FAILURE
        }
    }
}
