//! `cargo xtask bench scheduler`: measures scheduler throughput, and the cost of a small scale-up
//! in a cluster with a million tasks. Runs examples from the scheduler and manager packages.

use anyhow::Result;

use super::example;
use super::report::Report;

/// Runs the benchmark. `args` may contain a task count that overrides the cluster's default.
pub fn run(args: &[String]) -> Result<()> {
    let mut report = Report::default();
    example::measure("swarm-scheduler", "placements", &mut report, |_| {})?;
    example::measure("swarm-orchestrator", "scale_up", &mut report, |command| {
        command.args(args);
    })?;
    println!("\n{}", report.table());
    Ok(())
}
