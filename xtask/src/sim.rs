//! `cargo xtask sim`: runs the deterministic simulator in `tests/sim`.

use anyhow::Result;

use crate::process;
use crate::workspace::cargo;

/// Runs the simulator with the given options: `--seed S --seeds N --scenario NAME --verbose`.
pub fn run(args: &[String]) -> Result<()> {
    let mut command = cargo();
    command.args(["run", "--locked", "--quiet", "--package", "swarm-sim", "--"]);
    process::run(command.args(args))
}
