//! `cargo xtask bench node-add`: installs the release package on five lab hosts over SSH. Requires
//! root.

use anyhow::Result;

use super::example;
use super::report::Report;
use crate::{package, setup, workspace};

/// Builds the packages and runs the benchmark in a new lab.
pub fn run() -> Result<()> {
    setup::run(setup::Purpose::Bench)?;
    setup::tools::install(&["sudo"])?;
    let target = workspace::metadata()?.target_dir;
    let packages = target.join("bench-package");
    package::run(&["--output".to_owned(), packages.display().to_string()])?;

    let mut report = Report::default();
    let result = example::measure("swarm-tests", "node-add", &mut report, |command| {
        command.env("SWARM_BIN_DIR", target.join("release")).env("SWARM_PACKAGE_DIR", &packages);
    });
    println!("\n{}", report.table());
    result
}
