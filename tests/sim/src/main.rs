//! Deterministic simulator that runs whole manager groups in one thread, with the network, clocks
//! and disks controlled by a seed.
//!
//! Each seed runs in a separate process, so that no state leaks between runs. The simulator is
//! invoked by `cargo xtask sim` and by this package's test. Time is simulated, so the results are
//! not performance measurements.

mod agent;
mod cli;
mod client;
mod conditions;
mod disk_latency;
mod external;
mod fault;
mod features;
mod history;
mod host;
mod invariant;
mod lifecycle;
mod membership;
mod network;
mod node_certificate;
mod operator;
mod parallel;
mod proxy;
mod rng;
mod runtime;
mod scenario;
mod trace;
mod volume;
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

    let passed = match options.seed_count {
        1 => scenario::run_one(&options),
        _ => parallel::run_all(&options),
    };
    if passed { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
