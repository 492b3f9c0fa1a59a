//! `cargo xtask bench fleet [AGENTS] [TASKS]`: assigns many tasks to a simulated cluster in one
//! burst. Runs `tests/fleet`, which documents the simulation.

use std::process::Command;

use anyhow::{Context, Result, bail};

use super::example;
use super::report::Report;
use crate::{process, workspace};

const DEFAULT_AGENTS: usize = 1_000;
const DEFAULT_TASKS: usize = 50_000;

/// Runs the benchmark once, because large clusters take minutes.
pub fn run(args: &[String]) -> Result<()> {
    let agents = parse_size("AGENTS", args.first(), DEFAULT_AGENTS)?;
    let tasks = parse_size("TASKS", args.get(1), DEFAULT_TASKS)?;
    // Store the data in the target directory, which is on a real disk, as `bench store` does.
    let target = workspace::metadata()?.target_dir;
    let dir = target.join(format!("bench-fleet-{}", std::process::id()));
    let mut report = Report::default();

    // The flags of the release select the same features, so that its libraries are reused.
    let mut build = workspace::cargo();
    build.args(["build", "--release", "--locked"]).args(workspace::metadata()?.release_flags());
    process::run(build.args(["--package=swarm-fleet", "--features=swarm-fleet/jemalloc"]))?;

    let mut command = Command::new(target.join("release/fleet-bench"));
    command.arg(dir).args([agents.to_string(), tasks.to_string()]);
    example::collect_metrics(command, &mut report)?;
    println!("\n{}", report.table());
    Ok(())
}

fn parse_size(name: &str, arg: Option<&String>, default: usize) -> Result<usize> {
    let Some(arg) = arg else { return Ok(default) };
    let size = arg.parse().with_context(|| format!("bench fleet: {name} {arg}: not a number"))?;
    if size == 0 {
        bail!("bench fleet: invalid {name} 0: expected at least 1");
    }
    Ok(size)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_size_or_uses_default() {
        let parse = |arg: &str| parse_size("TASKS", Some(&arg.to_owned()), 5);
        assert_eq!((parse_size("TASKS", None, 5).unwrap(), parse("7").unwrap()), (5, 7));
        assert!(parse("0").is_err() && parse("many").is_err() && parse("--tasks").is_err());
    }
}
