//! The sources under test: all files of the repository except its documentation. A result belongs
//! to a commit only if the sources were those of the commit during the whole run.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::SystemTime;

use anyhow::{Context, Result, ensure};

use crate::process;

/// Git pathspecs of the sources. Other Markdown files count, because some are compiled in.
const PATHSPECS: [&str; 4] =
    [".", ":(exclude)docs", ":(exclude,glob)*.md", ":(exclude,glob)**/README.md"];

/// A snapshot of committed sources.
pub struct Sources {
    root: PathBuf,
    /// The abbreviated hash of the last commit that changed the sources. A run that is resumed
    /// after a commit of the documentation therefore records the same one.
    pub commit: String,
    /// Modification times by path. They also reveal a change that was undone during a suite.
    modified: BTreeMap<String, SystemTime>,
}

impl Sources {
    /// Reads the working tree at `root`. Fails if a source file is modified or untracked.
    pub fn read(root: &Path) -> Result<Self> {
        let changes = git_on_sources(root, &["status", "--porcelain", "--untracked-files=all"])?;
        ensure!(changes.is_empty(), "the sources have uncommitted changes:\n{changes}");

        let mut modified = BTreeMap::new();
        for path in git_on_sources(root, &["ls-files", "-z"])?.split_terminator('\0') {
            let metadata = fs::symlink_metadata(root.join(path))
                .with_context(|| format!("failed to stat {path}"))?;
            modified.insert(path.to_owned(), metadata.modified()?);
        }

        let commit =
            git_on_sources(root, &["rev-list", "-1", "--abbrev-commit", "--abbrev=12", "HEAD"])?;
        Ok(Self { root: root.to_owned(), commit: commit.trim().to_owned(), modified })
    }

    /// Returns whether `commit` exists and has the same sources.
    pub fn are_same_as(&self, commit: &str) -> bool {
        let diff = ["diff-tree", "-r", "--quiet", "--end-of-options", commit, &self.commit];
        git_on_sources(&self.root, &diff).is_ok()
    }

    /// Fails if a source file was written, added or removed since the snapshot.
    pub fn ensure_unchanged(&self) -> Result<()> {
        let current = Self::read(&self.root)?;
        let is_unchanged = current.modified == self.modified && self.are_same_as(&current.commit);
        ensure!(is_unchanged, "the sources changed during the run");
        Ok(())
    }
}

/// Returns a `git` command for the repository at `root`, even within a hook of another repository.
pub fn git(root: &Path) -> Command {
    let mut command = Command::new("git");
    command.env_remove("GIT_DIR").env_remove("GIT_INDEX_FILE").env_remove("GIT_WORK_TREE");
    // Otherwise `git status` rewrites the index, which root would then own.
    command.arg("--no-optional-locks").current_dir(root);
    command
}

fn git_on_sources(root: &Path, args: &[&str]) -> Result<String> {
    process::capture(git(root).args(args).arg("--").args(PATHSPECS))
}
