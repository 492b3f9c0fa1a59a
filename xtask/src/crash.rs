//! `cargo xtask crash`: runs the kill and power failure tests of `crates/raft-store` with many more
//! cycles than a normal test run.

use anyhow::{Context, Result, bail};

use crate::compiler::Compiler;
use crate::libtest::TestBinary;
use crate::process;

const USAGE: &str = "usage: cargo xtask crash [--cycles N] [--seed S] [--backend redb|sled]";
const TESTS: [&str; 3] =
    ["replica::tests::crash", "replica::tests::power", "replica::tests::bit_flips"];
/// Tests for the sled backend: the consensus library's storage suite and the kill test.
const SLED_TESTS: [&str; 2] = [
    "replica::tests::disk::passes_openraft_storage_suite_over_sled",
    "replica::tests::crash::acknowledged_writes_over_sled_survive_sigkill",
];

/// Runs `--cycles` kills and half as many power failures, and corrupts each byte of a small log and
/// snapshot.
pub fn run(args: &[String]) -> Result<()> {
    let mut cycles = 2000_u64;
    let mut seed = 1_u64;
    let mut use_sled = false;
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

    // The feature only adds a backend, so one build serves both.
    let selection = ["--package", "swarm-raft-store", "--lib", "--features", "sled"];
    let binary = TestBinary::build(Compiler::Rustc, &selection)?;
    let tests = if use_sled {
        binary.select(&SLED_TESTS)?
    } else {
        let mut tests = binary.select(&TESTS)?;
        tests.retain(|name| !SLED_TESTS.contains(&name.as_str()));
        tests
    };

    let mut command = binary.command(&tests);
    command.env("SWARM_CRASH_CYCLES", cycles.to_string());
    command.env("SWARM_CRASH_SEED", seed.to_string());
    process::run(&mut command)
}
