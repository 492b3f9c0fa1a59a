//! `cargo xtask bench rolling`: measures the client impact of rolling updates, a node drain and a node failure on an
//! nginx service. Runs an example from the end-to-end test package. Requires root.

use std::process::Command;

use anyhow::{Context, Result};

use super::example;
use super::report::Report;
use crate::{process, setup, workspace};

/// Default number of updates, split evenly between the two update orders.
const DEFAULT_UPDATES: usize = 100;

/// Runs the benchmark in a new lab.
pub fn run(updates: Option<&String>) -> Result<()> {
    let updates =
        updates.map_or(Ok(DEFAULT_UPDATES), |n| n.parse()).context("invalid number of updates")?;
    setup::run(setup::Purpose::Bench)?;
    workspace::build_release()?;
    let target = workspace::metadata()?.target_dir;
    let (bin_dir, images) = (target.join("release"), target.join("demo"));
    let mut script = Command::new("deploy/demo/images.sh");
    script.current_dir(workspace::root()).arg(&images).arg(bin_dir.join("demo-web"));
    process::run(&mut script)?;
    let mut report = Report::default();
    example::measure("swarm-tests", "rolling", &mut report, |command| {
        command.arg(updates.to_string()).arg(images.join("nginx.tar"));
        command.env("SWARM_BIN_DIR", bin_dir);
    })?;
    println!("\n{}", report.table());
    Ok(())
}
