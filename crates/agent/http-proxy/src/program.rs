//! `swarmd-proxy`: serves the HTTP routes of services on a node. Started by `swarmd`.

use std::path::Path;
use std::process::ExitCode;

const USAGE: &str =
    "usage: swarmd-proxy LOG_LEVEL text|json LOG_DIR SOCKET < NETNS (started by swarmd)";
/// These libraries log warnings about invalid input, with which any client could flood the log.
const LIBRARY_FILTER: &str = "h2=off,rustls=off";

/// Runs the program with the arguments of this process.
pub fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let [level, format @ ("text" | "json"), log_dir, socket] =
        args.iter().map(String::as_str).collect::<Vec<_>>()[..]
    else {
        eprintln!("{USAGE}");
        return ExitCode::from(64);
    };

    // The log has a thread, which would escape the confinement if it were started first.
    let confined = crate::process::confine(Path::new(log_dir), Path::new(socket));

    let directives = format!("{LIBRARY_FILTER},{level}");
    swarm_logging::run_helper("swarmd-proxy", &directives, format, || {
        confined.and_then(crate::process::run)
    })
}
