//! `cargo xtask crash`: runs the kill and power failure tests of `crates/raft-store` with many more cycles than a normal
//! test run.

use anyhow::{Context, Result, bail};

use crate::process;
use crate::workspace::cargo;

const USAGE: &str = "usage: cargo xtask crash [--cycles N] [--seed S] [--backend redb|sled]";
const TESTS: [&str; 3] =
    ["replica::tests::crash", "replica::tests::power", "replica::tests::bit_flips"];
/// Tests for the sled backend: the consensus library's storage suite and the kill test.
const SLED_TESTS: [&str; 1] = ["over_sled"];

/// Runs `--cycles` kills and half as many power failures, and corrupts each byte of a small log and snapshot.
pub fn run(args: &[String]) -> Result<()> {
    let (mut cycles, mut seed, mut use_sled) = (2000_u64, 1_u64, false);
    for pair in args.chunks(2) {
        let [name, value] = pair else { bail!("{} requires a value\n\n{USAGE}", pair[0]) };
        let number = || value.parse().with_context(|| format!("{name} {value}: not a number"));
        match name.as_str() {
            "--cycles" => cycles = number()?,
            "--seed" => seed = number()?,
            "--backend" if value == "redb" => use_sled = false,
            "--backend" if value == "sled" => use_sled = true,
            "--backend" => bail!("unknown backend {value}: expected redb or sled\n\n{USAGE}"),
            _ => bail!("unknown option {name}\n\n{USAGE}"),
        }
    }
    let mut command = cargo();
    command.env("SWARM_CRASH_CYCLES", cycles.to_string());
    command.env("SWARM_CRASH_SEED", seed.to_string());
    command.args(["test", "--locked", "--package", "swarm-raft-store", "--lib"]);
    if use_sled {
        command.args(["--features", "sled", "--"]).args(SLED_TESTS);
    } else {
        command.arg("--").args(TESTS);
    }
    process::run(command.args(["--nocapture", "--test-threads=1"]))
}
