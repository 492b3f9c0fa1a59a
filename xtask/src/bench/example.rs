//! Measurements by example programs of the packages: built, run, their figures read as they come.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail};

use super::report::{Metric, Report};
use crate::workspace::{self, cargo};
use crate::{process, setup};

/// Measures clusters of release programs by an example of the end-to-end tests, which makes its own labs, and prints all of the
/// report. As root.
pub fn measure_labs(example: &str, mut report: Report) -> Result<()> {
    setup::run()?;
    workspace::build_release()?;
    let bin_dir = workspace::metadata()?.target.join("release");
    measure("swarm-tests", example, &mut report, |command| {
        command.env("SWARM_BIN_DIR", bin_dir);
    })?;
    println!("\n{}", report.table());
    Ok(())
}

/// Builds an example of a package in release mode and runs it as `prepare` says. Every line that is
/// no figure is shown as it is.
pub fn measure(
    package: &str,
    example: &str,
    report: &mut Report,
    prepare: impl FnOnce(&mut Command),
) -> Result<()> {
    measure_with(package, example, &[], report, prepare)
}

/// As [`measure`], with features of the package that the example needs.
pub fn measure_with(
    package: &str,
    example: &str,
    features: &[&str],
    report: &mut Report,
    prepare: impl FnOnce(&mut Command),
) -> Result<()> {
    let selection = ["--package", package, "--example", example, "--features", &features.join(",")];
    process::run(cargo().args(["build", "--release", "--locked"]).args(selection))?;
    let binary = workspace::metadata()?.target.join("release/examples").join(example);
    let mut command = Command::new(binary);
    prepare(&mut command);
    command.stdout(Stdio::piped());
    println!("$ {}", process::display(&command));
    let mut child = command.spawn().context("run the measurement")?;
    let out = child.stdout.take().context("the measurement has no output")?;
    for line in BufReader::new(out).lines() {
        let line = line.context("read the measurement")?;
        match Metric::parse(&line) {
            Some(metric) => report.add(metric),
            None => println!("{line}"),
        }
    }
    let status = child.wait().context("wait for the measurement")?;
    if !status.success() {
        bail!("the measurement failed ({status})");
    }
    Ok(())
}
