//! `cargo xtask bench flood [SECONDS]`: floods a manager in a lab and fails if it misses a target.
//! If `SWARM_BIN_DIR` is set, it measures the binaries in that directory and skips the release
//! build.

use anyhow::{Context, Result, ensure};

use super::example;
use super::report::Report;
use crate::workspace::{self, cargo};
use crate::{process, setup};

/// Runs the benchmark. `args` is empty or contains the duration.
pub fn run(args: &[String]) -> Result<()> {
    for arg in args {
        let seconds: u64 = arg.parse().with_context(|| format!("invalid SECONDS {arg}"))?;
        ensure!(seconds > 0, "invalid SECONDS 0: must be at least 1");
    }

    if std::env::var_os("SWARM_BIN_DIR").is_some() {
        let example = ["run", "--locked", "--package", "swarm-tests", "--example", "flood", "--"];
        return process::run(cargo().args(example).args(args));
    }

    setup::run(setup::Purpose::Bench)?;
    workspace::build_release()?;
    let bin_dir = workspace::metadata()?.target_dir.join("release");

    // The table is printed even if a target was missed.
    let mut report = Report::default();
    let result = example::measure("swarm-tests", "flood", &mut report, |command| {
        command.env("SWARM_BIN_DIR", bin_dir).args(args);
    });
    println!("\n{}", report.table());
    result
}
