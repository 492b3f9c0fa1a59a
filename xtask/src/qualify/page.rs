//! The table of results, which is published with a release. A write atomically replaces one row.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result};

use super::plan::GATE_SUITES;
use super::suite::SUITES;

/// Path of the page, relative to the repository's root.
pub const PATH: &str = "target/qualify/results.md";

const HEADER: &str =
    "| Suite | Result | Commit | Date | Duration | Seed |\n|---|---|---|---|--:|--:|";

/// The result of the last run of a suite.
#[derive(Debug, Clone, Copy)]
pub enum Outcome {
    /// The suite is running, was interrupted, or its sources changed while it ran.
    Unfinished,
    Passed,
    Failed,
}

impl Outcome {
    /// Returns the word in the table.
    pub fn label(self) -> &'static str {
        match self {
            Self::Unfinished => "unfinished",
            Self::Passed => "passed",
            Self::Failed => "failed",
        }
    }
}

/// One run of a suite.
pub struct Record {
    pub outcome: Outcome,
    pub commit: String,
    /// The day of the start in UTC, as `YYYY-MM-DD`.
    pub date: String,
    pub duration: Option<Duration>,
    pub seed: Option<u64>,
}

/// The page. It does not exist before the first run.
pub struct Page {
    path: PathBuf,
}

impl Page {
    pub fn in_repository(root: &Path) -> Self {
        Self { path: root.join(PATH) }
    }

    /// Returns the commit of the suite's last run, if it passed.
    pub fn passing_commit(&self, suite: &str) -> Result<Option<String>> {
        let text = self.read()?;
        let row = find_row(&text, suite).unwrap_or_default();
        let cells: Vec<&str> = row.split('|').map(str::trim).collect();
        match cells[..] {
            [_, _, outcome, commit, ..] if outcome == Outcome::Passed.label() => {
                Ok(Some(commit.to_owned()))
            }
            _ => Ok(None),
        }
    }

    /// Records a run of the suite. The suites of the gate have a row even before they run, so that
    /// an incomplete gate does not look like one that has passed.
    pub fn write(&self, suite: &str, record: &Record) -> Result<()> {
        let text = self.read()?;
        let mut lines = vec![HEADER.to_owned()];
        for name in SUITES.iter().map(|known| known.name) {
            if name == suite {
                lines.push(format_row(name, record));
            } else if let Some(row) = find_row(&text, name) {
                lines.push(row.to_owned());
            } else if GATE_SUITES.contains(&name) {
                lines.push(format!("| `{name}` | not run | | | | |"));
            }
        }

        self.replace(&(lines.join("\n") + "\n")).with_context(|| format!("failed to write {PATH}"))
    }

    fn replace(&self, text: &str) -> Result<()> {
        fs::create_dir_all(self.path.parent().context("the path has no directory")?)?;

        let partial = self.path.with_extension("partial");
        fs::write(&partial, text)?;
        Ok(fs::rename(&partial, &self.path)?)
    }

    fn read(&self) -> Result<String> {
        match fs::read_to_string(&self.path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(String::new()),
            result => result.with_context(|| format!("failed to read {PATH}")),
        }
    }
}

fn find_row<'a>(text: &'a str, suite: &str) -> Option<&'a str> {
    let first_cell = format!("| `{suite}` |");
    text.lines().find(|line| line.starts_with(&first_cell))
}

fn format_row(suite: &str, record: &Record) -> String {
    let Record { commit, date, .. } = record;
    let outcome = record.outcome.label();
    let duration = record.duration.map(format_duration).unwrap_or_default();
    let seed = record.seed.map(|seed| seed.to_string()).unwrap_or_default();
    format!("| `{suite}` | {outcome} | {commit} | {date} | {duration} | {seed} |")
}

fn format_duration(duration: Duration) -> String {
    let seconds = duration.as_secs();
    format!("{} min {} s", seconds / 60, seconds % 60)
}
