//! `cargo xtask bench transfer [MIB]`: runs the end-to-end transfer test at full size. It sends
//! data in both directions through an encrypted network over a link that drops and reorders
//! packets, and verifies every byte.

use anyhow::{Context, Result, bail};

use crate::process;
use crate::workspace::cargo;
use crate::{setup, workspace};

const DEFAULT_SIZE_MIB: u32 = 1024;
const TEST_NAME: &str = "encryption::transfer_is_intact_over_lossy_reordering_link";

/// Runs the test (default: 1 GiB).
pub fn run(args: &[String]) -> Result<()> {
    let mib: u32 = match args {
        [] => DEFAULT_SIZE_MIB,
        [number] => number.parse().with_context(|| format!("invalid size in MiB: {number}"))?,
        _ => bail!("usage: cargo xtask bench transfer [MIB]"),
    };

    setup::run(setup::Purpose::Bench)?;
    workspace::build_release()?;

    let mut command = cargo();
    command.env("SWARM_BIN_DIR", workspace::metadata()?.target_dir.join("release"));
    command.env("SWARM_TRANSFER_MIB", mib.to_string());
    command.args(["test", "--locked", "--package", "swarm-tests", "--test", "e2e", "--"]);
    process::run(command.args([TEST_NAME, "--include-ignored", "--exact", "--nocapture"]))
}
