//! `cargo xtask qualify [--force] [SUITE…]`: runs the suites that are too slow for CI, and records
//! each result at once, so that an interrupted run can be resumed.
//!
//! - [`suite`]: the suites and the package that they test.
//! - [`baseline`]: the earlier version with which the benchmarks compare it.
//! - [`sources`]: the commit to which a result belongs.
//! - [`page`]: the results in `docs/qualification.md`, which are the only state.

mod baseline;
mod page;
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
            } else if let Some(suite) = SUITES.iter().find(|suite| suite.name == arg.as_str()) {
                options.suites.push(suite);
            } else {
                let names: Vec<&str> = SUITES.iter().map(|suite| suite.name).collect();
                bail!("expected --force or any of {}, but got {arg}", names.join(", "));
            }
        }

        if options.suites.is_empty() {
            options.suites.extend(SUITES);
        }
        Ok(options)
    }
}

/// Runs the named suites, or all. Fails if any of them fails, or if the sources are not committed.
pub fn run(args: &[String]) -> Result<()> {
    if args == ["--list"] {
        let names: Vec<&str> = SUITES.iter().map(|suite| suite.name).collect();
        println!("suites={}", serde_json::to_string(&names)?);
        return Ok(());
    }

    let options = Options::parse(args)?;
    ensure!(setup::is_root()?, "qualify must be run as root to create labs and virtual machines");
    setup::run(setup::Purpose::Build)?;

    let release = Release::default();
    qualify(&workspace::root(), &options, |suite, seed| (suite.run)(&release, seed))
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
    Ok(())
}

fn today() -> Result<String> {
    let date = process::capture(Command::new("date").args(["-u", "+%F"]))?;
    Ok(date.trim().to_owned())
}
