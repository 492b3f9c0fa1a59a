//! `cargo xtask chaos`: runs the end-to-end test of that name in full size, with updates under load while nodes are cut off
//! and daemons are killed.

use anyhow::{Context, Result, bail};

use crate::process;
use crate::workspace::cargo;
use crate::{setup, workspace};

const USAGE: &str = "usage: cargo xtask chaos [--services N] [--updates N]";

/// Runs the test, by default with 14 services and 150 updates.
pub fn run(args: &[String]) -> Result<()> {
    let (mut services, mut updates) = (14_u32, 150_u32);
    for pair in args.chunks(2) {
        let [name, value] = pair else { bail!("{} has no value\n\n{USAGE}", pair[0]) };
        let number = value.parse().with_context(|| format!("{name} {value}: not a number"))?;
        match name.as_str() {
            "--services" => services = number,
            "--updates" => updates = number,
            _ => bail!("there is no option {name}\n\n{USAGE}"),
        }
    }
    setup::run()?;
    workspace::build_release()?;
    let mut command = cargo();
    command.env("SWARM_BIN_DIR", workspace::metadata()?.target.join("release"));
    command.env("SWARM_CHAOS_SERVICES", services.to_string());
    command.env("SWARM_CHAOS_UPDATES", updates.to_string());
    command.args(["test", "--locked", "--package", "swarm-tests", "--test", "e2e", "--"]);
    process::run(command.args(["breaker::", "--nocapture"]))
}
