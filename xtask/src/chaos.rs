//! `cargo xtask chaos`: runs the `chaos` end-to-end test at full size, with updates under load while nodes are
//! partitioned and daemons are killed.

use anyhow::{Context, Result, bail};

use crate::process;
use crate::workspace::cargo;
use crate::{setup, workspace};

const USAGE: &str = "usage: cargo xtask chaos [--services N] [--updates N]";

/// Runs the test (default: 14 services and 150 updates).
pub fn run(args: &[String]) -> Result<()> {
    let (mut services, mut updates) = (14_u32, 150_u32);
    for pair in args.chunks(2) {
        let [name, value] = pair else { bail!("{} requires a value\n\n{USAGE}", pair[0]) };
        let number = value.parse().with_context(|| format!("{name} {value}: not a number"))?;
        match name.as_str() {
            "--services" => services = number,
            "--updates" => updates = number,
            _ => bail!("unknown option {name}\n\n{USAGE}"),
        }
    }
    setup::run(setup::Purpose::Test)?;
    workspace::build_release()?;
    let mut command = cargo();
    command.env("SWARM_BIN_DIR", workspace::metadata()?.target_dir.join("release"));
    command.env("SWARM_CHAOS_SERVICES", services.to_string());
    command.env("SWARM_CHAOS_UPDATES", updates.to_string());
    command.args(["test", "--locked", "--package", "swarm-tests", "--test", "e2e", "--"]);
    process::run(command.args(["chaos::", "--nocapture"]))
}
