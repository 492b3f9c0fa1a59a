//! `cargo xtask bench history`: measures the disk space, memory and query times of a week of
//! history for 1,000 tasks, with an example from the history package.

use anyhow::Result;

use super::example;
use super::report::Report;
use crate::workspace;

/// Runs the benchmark. Fails if a target is missed.
pub fn run() -> Result<()> {
    let target = workspace::metadata()?.target_dir;
    let dir = target.join(format!("bench-history-{}", std::process::id()));

    let mut report = Report::default();
    example::measure("swarm-history", "week", &mut report, |command| {
        command.arg(dir);
    })?;
    println!("\n{}", report.table());
    Ok(())
}
