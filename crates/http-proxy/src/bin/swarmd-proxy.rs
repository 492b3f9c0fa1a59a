//! `swarmd-proxy`: serves the HTTP routes of services on a node. Started by `swarmd`.
#![forbid(unsafe_code)]

use std::path::Path;
use std::process::ExitCode;

use tracing_subscriber::EnvFilter;

const USAGE: &str =
    "usage: swarmd-proxy LOG_LEVEL text|json LOG_DIR SOCKET < NETNS (started by swarmd)";
/// These libraries log warnings about invalid input, with which any client could flood the log.
const LIBRARY_FILTER: &str = "h2=off,rustls=off";

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let [level, format @ ("text" | "json"), log_dir, socket] =
        args.iter().map(String::as_str).collect::<Vec<_>>()[..]
    else {
        eprintln!("{USAGE}");
        return ExitCode::from(64);
    };
    let log = tracing_subscriber::fmt()
        .with_env_filter(EnvFilter::new(format!("{LIBRARY_FILTER},{level}")))
        .with_writer(std::io::stderr)
        // Avoid panicking when a log line cannot be written because the disk is full.
        .log_internal_errors(false);
    match format {
        "json" => log.json().init(),
        _ => log.with_ansi(false).init(),
    }
    match swarm_http_proxy::process::run(Path::new(log_dir), Path::new(socket)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            tracing::error!(%error, "swarmd-proxy failed");
            ExitCode::FAILURE
        }
    }
}
