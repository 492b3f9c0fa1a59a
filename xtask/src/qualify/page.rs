//! The table of results in `docs/qualification.md`. A write atomically replaces one row, and
//! preserves the rest of the page.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result};

/// Path of the page in the repository.
pub const PATH: &str = "docs/qualification.md";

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

/// The page. It is read on every access, because it may be edited while a suite runs.
pub struct Page {
    path: PathBuf,
}

impl Page {
    pub fn in_repository(root: &Path) -> Self {
        Self { path: root.join(PATH) }
    }

    /// Returns the commit of the suite's last run, if it passed. Fails if the suite has no row.
    pub fn passing_commit(&self, suite: &str) -> Result<Option<String>> {
        let text = self.read()?;
        let cells: Vec<&str> = find_row(&text, suite)?.split('|').map(str::trim).collect();
        match cells[..] {
            [_, _, outcome, commit, ..] if outcome == Outcome::Passed.label() => {
                Ok(Some(commit.to_owned()))
            }
            _ => Ok(None),
        }
    }

    /// Replaces the suite's row. Fails if it has none.
    pub fn write(&self, suite: &str, record: &Record) -> Result<()> {
        let text = self.read()?;
        let updated = text.replacen(find_row(&text, suite)?, &format_row(suite, record), 1);

        let partial = self.path.with_extension("partial");
        let written = fs::write(&partial, updated).and_then(|()| fs::rename(&partial, &self.path));
        written.with_context(|| format!("failed to write {PATH}"))
    }

    fn read(&self) -> Result<String> {
        fs::read_to_string(&self.path).with_context(|| format!("failed to read {PATH}"))
    }
}

fn find_row<'a>(text: &'a str, suite: &str) -> Result<&'a str> {
    let first_cell = format!("| `{suite}` |");
    let row = text.lines().find(|line| line.starts_with(&first_cell));
    row.with_context(|| format!("{PATH} has no row for {suite}"))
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
