//! `cargo xtask bench transfer [MIB]`: so many MiB each way through an encrypted network, over a wire that loses and
//! reorders, compared byte for byte: the end-to-end test of that, in full size.

use anyhow::{Context, Result, bail};

use crate::process;
use crate::workspace::cargo;
use crate::{setup, workspace};

const MIB: u32 = 1024;
const TEST: &str =
    "encryption::what_is_sent_arrives_byte_for_byte_over_a_wire_that_loses_and_reorders";

/// Runs the test, by default with one GiB.
pub fn run(args: &[String]) -> Result<()> {
    let mib: u32 = match args {
        [] => MIB,
        [number] => number.parse().with_context(|| format!("{number} is no number of MiB"))?,
        _ => bail!("usage: cargo xtask bench transfer [MIB]"),
    };
    setup::run()?;
    workspace::build_release()?;
    let mut command = cargo();
    command.env("SWARM_BIN_DIR", workspace::metadata()?.target.join("release"));
    command.env("SWARM_TRANSFER_MIB", mib.to_string());
    command.args(["test", "--locked", "--package", "swarm-tests", "--test", "e2e", "--"]);
    process::run(command.args([TEST, "--exact", "--nocapture"]))
}
