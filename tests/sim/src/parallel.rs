//! Runs multiple seeds in parallel, each in a separate process, with one process per CPU.

use std::process::{Command, Output};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use parking_lot::Mutex;

use crate::cli::Options;

/// Runs all seeds and returns whether all of them passed. Prints each failure and a final summary.
pub fn run_all(options: &Options) -> bool {
    let start = Instant::now();
    let next_seed = AtomicU64::new(options.seed);
    let end = options.seed.saturating_add(options.seed_count);
    let failed = Mutex::new(Vec::new());

    let workers = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| {
        for _ in 0..workers {
            scope.spawn(|| {
                loop {
                    let seed = next_seed.fetch_add(1, Ordering::Relaxed);
                    if seed >= end {
                        return;
                    }
                    if !run_in_subprocess(options, seed) {
                        failed.lock().push(seed);
                    }
                }
            });
        }
    });

    let mut failed = failed.into_inner();
    failed.sort_unstable();
    let elapsed = start.elapsed().as_secs_f64();
    println!(
        "{}: seeds {} to {}: {} of {} passed, {elapsed:.1} s",
        options.scenario,
        options.seed,
        end - 1,
        options.seed_count - failed.len() as u64,
        options.seed_count
    );

    for seed in &failed {
        println!(
            "to reproduce: cargo xtask sim --scenario {} --storm {} --seed {seed}",
            options.scenario, options.storm_secs
        );
    }
    failed.is_empty()
}

fn run_in_subprocess(options: &Options, seed: u64) -> bool {
    let outcome = std::env::current_exe().and_then(|exe| {
        let mut command = Command::new(exe);
        command.args(["--scenario", &options.scenario, "--seed", &seed.to_string()]);
        command.args(["--storm", &options.storm_secs.to_string()]);
        command.output()
    });

    match outcome {
        Ok(Output { status, stdout, .. }) if status.success() => {
            if options.verbose {
                print!("{}", String::from_utf8_lossy(&stdout));
            }
            true
        }
        Ok(Output { status, stdout, stderr }) => {
            let out = String::from_utf8_lossy(&stdout);
            let err = String::from_utf8_lossy(&stderr);
            println!("seed {seed}: {status}\n{out}{err}");
            false
        }
        Err(error) => {
            println!("seed {seed}: failed to run: {error}");
            false
        }
    }
}
