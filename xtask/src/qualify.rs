//! `cargo xtask qualify [--force] [SUITE…]`: runs the suites that are too slow for CI, by default
//! those of the release gate. It records each result at once, so that an interrupted run can be resumed.
//!
//! - [`plan`]: the gate, and when the other suites run.
//! - [`suite`]: the suites and the package that they test.
//! - [`baseline`]: the last release, for upgrades and benchmarks.
//! - [`sources`]: the commit to which a result belongs.
//! - [`page`]: the results in `target/qualify/results.md`, which are the only state.

mod baseline;
mod page;
mod plan;
mod sources;
mod suite;
#[cfg(test)]
mod tests;

use std::hash::{BuildHasher, RandomState};
use std::path::Path;
use std::process::Command;
use std::time::Instant;

use anyhow::{Context, Result, bail, ensure};

use self::page::{Outcome, Page, Record};
use self::sources::Sources;
use self::suite::{Release, SUITES, Suite};
use crate::{process, setup, workspace};

/// Seeds have at most nine digits, so that they are easy to copy.
const SEED_LIMIT: u64 = 1_000_000_000;

/// Command-line options.
struct Options {
    suites: Vec<&'static Suite>,
    /// Whether to run suites that have already passed on these sources.
    force: bool,
}

impl Options {
    fn parse(args: &[String]) -> Result<Self> {
        let mut options = Self { suites: Vec::new(), force: false };
        for arg in args {
            if arg == "--force" {
                options.force = true;
            } else if arg == plan::GATE {
                options.suites.extend(gate()?);
            } else {
                options.suites.push(find_suite(arg)?);
            }
        }

        if options.suites.is_empty() {
            options.suites = gate()?;
        }
        Ok(options)
    }
}

fn gate() -> Result<Vec<&'static Suite>> {
    plan::GATE_SUITES.iter().map(|name| find_suite(name)).collect()
}

fn find_suite(name: &str) -> Result<&'static Suite> {
    let Some(suite) = SUITES.iter().find(|suite| suite.name == name) else {
        let names: Vec<&str> = SUITES.iter().map(|suite| suite.name).collect();
        bail!("expected --force, {} or any of {}, but got {name}", plan::GATE, names.join(", "));
    };
    Ok(suite)
}

/// Runs the named suites, or the gate. Fails if a suite fails, or if the sources are not committed.
pub fn run(args: &[String]) -> Result<()> {
    if let [flag, rest @ ..] = args
        && flag == "--list"
    {
        return print_jobs(rest);
    }

    let options = Options::parse(args)?;
    ensure!(setup::is_root()?, "qualify must be run as root to create labs and virtual machines");
    setup::run(setup::Purpose::Build)?;

    let release = Release::default();
    qualify(&workspace::root(), &options, |suite, seed| (suite.run)(&release, seed))
}

/// Prints the jobs of the workflow, in the format of `$GITHUB_OUTPUT`.
fn print_jobs(args: &[String]) -> Result<()> {
    let names = match args {
        [] => plan::weekly(),
        [commit] => plan::changed_since(&workspace::root(), commit)?,
        _ => bail!("usage: cargo xtask qualify --list [COMMIT]"),
    };
    println!("suites={}", serde_json::to_string(&names)?);
    Ok(())
}

/// Calls `run_suite` with a new seed for each pending suite of the repository at `root`.
fn qualify(
    root: &Path,
    options: &Options,
    mut run_suite: impl FnMut(&Suite, u64) -> Result<()>,
) -> Result<()> {
    let sources = Sources::read(root)?;
    let page = Page::in_repository(root);

    let mut failed = Vec::new();
    for suite in &options.suites {
        let name = suite.name;
        if !options.force
            && let Some(commit) = page.passing_commit(name)?
            && sources.are_same_as(&commit)
        {
            println!("qualify: {name} has already passed at {commit}");
            continue;
        }

        // This record remains if the process is killed or the sources change.
        let seed = RandomState::new().hash_one(name) % SEED_LIMIT;
        let mut record = Record {
            outcome: Outcome::Unfinished,
            commit: sources.commit.clone(),
            date: today()?,
            duration: None,
            seed: suite.uses_seed.then_some(seed),
        };
        page.write(name, &record)?;

        println!("qualify: running {name}");
        let start = Instant::now();
        match run_suite(suite, seed) {
            Ok(()) => record.outcome = Outcome::Passed,
            Err(error) => {
                eprintln!("qualify: {name}: {error:#}");
                record.outcome = Outcome::Failed;
                failed.push(name);
            }
        }
        record.duration = Some(start.elapsed());

        sources.ensure_unchanged().with_context(|| format!("discarded the result of {name}"))?;
        page.write(name, &record)?;
        println!("qualify: {name} {}", record.outcome.label());
    }

    ensure!(failed.is_empty(), "failed suites: {}", failed.join(", "));
    println!("qualify: all selected suites have passed at {}", sources.commit);
    Ok(())
}

fn today() -> Result<String> {
    let date = process::capture(Command::new("date").args(["-u", "+%F"]))?;
    Ok(date.trim().to_owned())
}
