//! `swarmd-dns`: embedded DNS server for the containers on a node. Started by `swarmd`.

use std::path::Path;
use std::process::ExitCode;

use crate::{broker, process};

const USAGE: &str = "usage: swarmd-dns LOG_LEVEL text|json SOCKET (started by swarmd)";

/// Runs the program with the arguments of this process.
pub fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    if args == [broker::ARGUMENT] {
        return run_broker();
    }

    let [level, format @ ("text" | "json"), socket] = args[..] else {
        eprintln!("{USAGE}");
        return ExitCode::from(64);
    };

    // Fails only if the process is already a session leader.
    let _ = nix::unistd::setsid();

    // The log has a thread, which would escape the confinement if it were started first.
    let confined = process::confine(Path::new(socket));

    swarm_logging::run_helper("swarmd-dns", level, format, || confined.and_then(process::run))
}

fn run_broker() -> ExitCode {
    match broker::run() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("swarmd-dns: socket broker failed: {error}");
            ExitCode::FAILURE
        }
    }
}
