//! `cargo xtask chaos`: runs the `chaos` end-to-end test at full size, with updates under load
//! while nodes are partitioned and daemons are killed.

use std::path::Path;

use anyhow::{Context, Result, bail};

use crate::compiler::Compiler;
use crate::libtest::TestBinary;
use crate::{process, setup, workspace};

const USAGE: &str = "usage: cargo xtask chaos [--services N] [--updates N]";
pub const DEFAULT_SERVICES: u32 = 14;
pub const DEFAULT_UPDATES: u32 = 150;

/// Builds the release binaries and runs the test.
pub fn run(args: &[String]) -> Result<()> {
    let mut services = DEFAULT_SERVICES;
    let mut updates = DEFAULT_UPDATES;
    for pair in args.chunks(2) {
        let [name, value] = pair else { bail!("{} requires a value\n\n{USAGE}", pair[0]) };
        let number = value.parse().with_context(|| format!("{name} {value}: not a number"))?;
        match name.as_str() {
            "--services" => services = number,
            "--updates" => updates = number,
            _ => bail!("unknown option {name}\n\n{USAGE}"),
        }
    }

    setup::run(setup::Purpose::Build)?;
    workspace::build_release()?;
    run_on(&workspace::metadata()?.target_dir.join("release"), services, updates)
}

/// Runs the test against the binaries in `bin_dir`.
pub fn run_on(bin_dir: &Path, services: u32, updates: u32) -> Result<()> {
    setup::run(setup::Purpose::Test)?;
    let binary = TestBinary::build_integration_test(Compiler::Rustc, "e2e")?;

    let mut command = binary.command(&binary.select(&["chaos::"])?);
    command.env("SWARM_BIN_DIR", bin_dir);
    command.env("SWARM_CHAOS_SERVICES", services.to_string());
    command.env("SWARM_CHAOS_UPDATES", updates.to_string());
    process::run(&mut command)
}
