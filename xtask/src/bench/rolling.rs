//! `cargo xtask bench rolling`: what the clients of an nginx service notice of rolling updates, of a
//! drained node and of a lost one, by an example program of the end-to-end tests. As root.

use std::process::Command;

use anyhow::{Context, Result};

use super::example;
use super::report::Report;
use crate::{process, setup, workspace};

/// Updates in all, half of them in either order.
const UPDATES: usize = 100;

/// Measures in a lab of its own.
pub fn run(updates: Option<&String>) -> Result<()> {
    let updates = updates.map_or(Ok(UPDATES), |n| n.parse()).context("bench rolling UPDATES")?;
    setup::run()?;
    workspace::build_release()?;
    let target = workspace::metadata()?.target;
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
