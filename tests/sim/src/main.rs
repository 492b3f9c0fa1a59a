//! Whole groups of managers in one thread, on a network, clocks and disks that a seed decides over.
//!
//! Each seed runs in a process of its own, because a run must depend on nothing that another has
//! left behind. `cargo xtask sim` runs it, and so does the test beside it. It draws no conclusions about
//! speed: time here is simulated.

mod agent;
mod cli;
mod client;
mod conditions;
mod disk_latency;
mod fault;
mod history;
mod host;
mod invariant;
mod lifecycle;
mod membership;
mod network;
mod operator;
mod parallel;
mod rng;
mod scenario;
mod trace;
mod world;

use std::process::ExitCode;

use cli::Options;

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let options = match Options::parse(&args, &scenario::list()) {
        Ok(options) => options,
        Err(reason) => {
            eprintln!("swarm-sim: {reason}");
            return ExitCode::FAILURE;
        }
    };
    let passed = match options.seeds {
        1 => scenario::run_one(&options),
        _ => parallel::run_all(&options),
    };
    if passed { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
