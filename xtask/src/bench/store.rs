//! `cargo xtask bench store`: benchmarks the manager store with an example from `raft-store`:
//! durable writes with one and three managers, leader failover, reopening and table operations.

use anyhow::Result;

use super::example;
use super::report::Report;
use crate::workspace;

/// Runs the named benchmarks (`writes`, `tables`, `reopen`, `failover`), or all of them.
pub fn run(names: &[String]) -> Result<()> {
    // Store the data in the target directory, which is on a real disk. The benchmark also measures
    // that disk's sync latency.
    let target = workspace::metadata()?.target_dir;
    let dir = target.join(format!("bench-store-{}", std::process::id()));
    let mut report = Report::default();
    example::measure("swarm-raft-store", "measure", &mut report, |command| {
        command.arg(dir).args(names);
    })?;
    println!("\n{}", report.table());
    Ok(())
}
