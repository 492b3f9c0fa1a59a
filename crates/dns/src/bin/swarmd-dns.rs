//! `swarmd-dns`: embedded DNS server for the containers on a node. Started by `swarmd`.
#![forbid(unsafe_code)]

use std::path::Path;
use std::process::ExitCode;

const USAGE: &str = "usage: swarmd-dns LOG_LEVEL text|json SOCKET (started by swarmd)";

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    let [level, format @ ("text" | "json"), socket] = args[..] else {
        eprintln!("{USAGE}");
        return ExitCode::from(64);
    };

    // Fails only if the process is already a session leader.
    let _ = nix::unistd::setsid();

    swarm_logging::run_helper("swarmd-dns", level, format, || {
        swarm_dns::process::run(Path::new(socket))
    })
}
