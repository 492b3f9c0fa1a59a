//! `cargo xtask bench rolling`: measures the client impact of rolling updates, a node drain and a node failure on an
//! nginx service. Runs an example from the end-to-end test package. Requires root.

use anyhow::{Context, Result};

use super::example;
use super::report::Report;

/// Default number of updates, split evenly between the two update orders.
const DEFAULT_UPDATES: usize = 100;

/// Runs the benchmark in a new lab.
pub fn run(updates: Option<&String>) -> Result<()> {
    let updates =
        updates.map_or(Ok(DEFAULT_UPDATES), |n| n.parse()).context("invalid number of updates")?;
    let (bin_dir, archive) = example::prepare_with_nginx_image()?;
    let mut report = Report::default();
    example::measure("swarm-tests", "rolling", &mut report, |command| {
        command.arg(updates.to_string()).arg(archive);
        command.env("SWARM_BIN_DIR", bin_dir);
    })?;
    println!("\n{}", report.table());
    Ok(())
}
