//! `swarmd-sockets`: keeps the daemon's listening sockets while that is restarted. Started by `swarmd`, which it outlives;
//! everything it does is in `swarm_socket_keeper::process`.
#![forbid(unsafe_code)]

use std::path::Path;
use std::process::ExitCode;

const USAGE: &str = "usage: swarmd-sockets CONTROL_SOCKET (started by swarmd)";

fn main() -> ExitCode {
    let args: Vec<_> = std::env::args_os().skip(1).collect();
    let [control] = args.as_slice() else {
        eprintln!("{USAGE}");
        return ExitCode::from(64);
    };
    // Fails only when it leads a session already.
    let _ = rustix::process::setsid();
    match swarm_socket_keeper::process::run(Path::new(control)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("swarmd-sockets ends: {error}");
            ExitCode::FAILURE
        }
    }
}
