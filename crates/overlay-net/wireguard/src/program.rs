//! `swarmd-wireguard` forwards the traffic of a node's encrypted networks. It is started by
//! `swarmd`.

use std::path::Path;
use std::process::ExitCode;

const USAGE: &str = "usage: swarmd-wireguard LOG_LEVEL text|json SOCKET (started by swarmd)";

/// Runs the program with the arguments of this process.
pub fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    let [level, format @ ("text" | "json"), socket] = args[..] else {
        eprintln!("{USAGE}");
        return ExitCode::from(64);
    };

    // This fails only if the process is already a session leader.
    let _ = nix::unistd::setsid();

    // The log has a thread, which would escape the confinement if it were started first.
    let confined = crate::process::confine(Path::new(socket));

    swarm_logging::run_helper("swarmd-wireguard", level, format, || {
        confined.and_then(crate::process::run)
    })
}
