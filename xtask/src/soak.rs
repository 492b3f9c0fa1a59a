//! `cargo xtask soak`: runs the soak test in `tests/soak` against the release binaries, or those in `$SWARM_BIN_DIR`.

use anyhow::Result;

use crate::workspace::cargo;
use crate::{process, setup, workspace};

const BIN_DIR_ENV: &str = "SWARM_BIN_DIR";

/// Runs the test, which parses `args`. The driver is a debug build, because it uses little CPU time.
pub fn run(args: &[String]) -> Result<()> {
    setup::run(setup::Purpose::Test)?;
    let mut command = cargo();
    if std::env::var_os(BIN_DIR_ENV).is_none() {
        workspace::build_release()?;
        command.env(BIN_DIR_ENV, workspace::metadata()?.target_dir.join("release"));
    }
    command.args(["run", "--locked", "--package", "swarm-tests", "--bin", "soak", "--"]);
    process::run(command.args(args))
}
