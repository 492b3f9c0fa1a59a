//! `cargo xtask sim`: runs the deterministic simulator in `tests/sim`.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Result, ensure};

use crate::compiler::Compiler;
use crate::process;

/// The scenarios that must pass, with the number of seeds of a long run.
const SCENARIOS: [(&str, u32); 12] = [
    ("chaos", 200),
    ("managers", 20),
    ("volumes", 20),
    ("snapshots", 20),
    ("features", 20),
    ("fleet", 10),
    ("old-leader", 20),
    ("equal-timeouts", 20),
    ("leader-exit", 20),
    ("starved", 20),
    ("busy-disks", 20),
    ("partial-faults", 20),
];

/// Runs the simulator with the given options: `--seed S --seeds N --scenario NAME --verbose`.
pub fn run(args: &[String]) -> Result<()> {
    process::run(Command::new(build()?).args(args))
}

/// Runs consecutive seeds of each scenario, even if an earlier scenario has failed.
pub fn run_scenarios(first_seed: u64) -> Result<()> {
    let simulator = build()?;

    let mut failed = Vec::new();
    for (scenario, seeds) in SCENARIOS {
        let mut command = Command::new(&simulator);
        command.args(["--scenario", scenario, "--seed", &first_seed.to_string()]);
        if let Err(error) = process::run(command.args(["--seeds", &seeds.to_string()])) {
            failed.push(format!("{error:#}"));
        }
    }
    ensure!(failed.is_empty(), "{}", failed.join("\n"));
    Ok(())
}

fn build() -> Result<PathBuf> {
    Ok(Compiler::Rustc.build("--bin=swarm-sim")?.join("swarm-sim"))
}
