//! `cargo xtask bench rolling`: measures the client impact of rolling updates, a node drain and a
//! node failure on an nginx service. Runs an example from the end-to-end test package. Requires
//! root.

use std::num::NonZeroU32;

use anyhow::{Context, Result};

use super::example;
use super::report::Report;

/// Default number of updates, split evenly between the two update orders.
const DEFAULT_UPDATES: u32 = 100;

fn parse_updates(updates: Option<&String>) -> Result<u32> {
    let Some(text) = updates else { return Ok(DEFAULT_UPDATES) };
    text.parse().map(NonZeroU32::get).context("invalid number of updates")
}

/// Runs `bench http-rolling`, which sends the requests to a route.
pub fn run_routed(updates: Option<&String>) -> Result<()> {
    let args = [parse_updates(updates)?.to_string()];
    example::run_lab_example_with_args("http-rolling", &args, Report::default())
}

/// Runs the benchmark in a new lab.
pub fn run(updates: Option<&String>) -> Result<()> {
    let updates = parse_updates(updates)?;
    let (bin_dir, archive) = example::prepare_with_nginx_image()?;
    let mut report = Report::default();
    example::measure("swarm-tests", "rolling", &mut report, |command| {
        command.arg(updates.to_string()).arg(archive);
        command.env("SWARM_BIN_DIR", bin_dir);
    })?;
    println!("\n{}", report.table());
    Ok(())
}
