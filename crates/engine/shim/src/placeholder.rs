//! The program in the containers that a migration from Docker Swarm runs. Their image has only this
//! binary and its libraries, and they have no privileges.

use std::fs::{self, File};
use std::io::{self, Write};

use nix::sys::signal::{SigSet, Signal};

/// The first argument of every command below.
pub const SUBCOMMAND: &str = "placeholder";
/// Waits for `SIGTERM` or `SIGINT`.
pub const HOLD: &str = "hold";
/// Succeeds if the main routing table has a route through the named interface.
pub const CHECK_ROUTE: &str = "check-route";
/// Copies the named file to the standard output.
pub const PRINT: &str = "print";

/// Runs the command in the arguments after [`SUBCOMMAND`], and returns the exit code.
pub(crate) fn run(args: &[String]) -> i32 {
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    let result = match args[..] {
        [HOLD] => hold(),
        [CHECK_ROUTE, interface] => check_route(interface),
        [PRINT, path] => print(path),
        _ => Err(io::Error::other("expected hold, check-route INTERFACE or print FILE")),
    };

    let Err(error) = result else { return 0 };
    // If this fails too, only the exit code is left to report the error.
    let _ = writeln!(io::stderr(), "{}: {error}", args.join(" "));
    1
}

fn hold() -> io::Result<()> {
    // The kernel discards a signal to PID 1 that has no handler, unless it is blocked.
    let signals = SigSet::from_iter([Signal::SIGTERM, Signal::SIGINT]);
    signals.thread_block()?;
    signals.wait()?;
    Ok(())
}

fn check_route(interface: &str) -> io::Result<()> {
    let routes = fs::read_to_string("/proc/self/net/route")?;
    if routes.lines().any(|route| route.split('\t').next() == Some(interface)) {
        return Ok(());
    }
    Err(io::Error::other("swarmd has not connected this container to the other cluster"))
}

fn print(path: &str) -> io::Result<()> {
    let mut stdout = io::stdout().lock();
    io::copy(&mut File::open(path)?, &mut stdout)?;
    stdout.flush()
}
