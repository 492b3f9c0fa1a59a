//! `swarmd-dns`: embedded DNS server for the containers on a node. Started by `swarmd`.
#![forbid(unsafe_code)]

use std::path::Path;
use std::process::ExitCode;

use tracing_subscriber::EnvFilter;

const USAGE: &str = "usage: swarmd-dns LOG_LEVEL text|json SOCKET (started by swarmd)";

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let [level, format @ ("text" | "json"), socket] =
        args.iter().map(String::as_str).collect::<Vec<_>>()[..]
    else {
        eprintln!("{USAGE}");
        return ExitCode::from(64);
    };
    let log = tracing_subscriber::fmt()
        .with_env_filter(EnvFilter::new(level))
        .with_writer(std::io::stderr)
        // Avoid panicking when a log line cannot be written because the disk is full.
        .log_internal_errors(false);
    match format {
        "json" => log.json().init(),
        _ => log.with_ansi(false).init(),
    }
    // Fails only if the process is already a session leader.
    let _ = nix::unistd::setsid();
    match swarm_dns::process::run(Path::new(socket)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            tracing::error!(%error, "swarmd-dns failed");
            ExitCode::FAILURE
        }
    }
}
