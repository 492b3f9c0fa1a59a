//! The recent commits, for subscribers that are behind or that resume from a version.
//!
//! A commit keeps the objects that it has replaced or removed in memory, so the history is limited
//! by their size. A burst may exceed the usual size until the subscribers have had time to read it.
//! The latest commit is always kept.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use prost::Message;
use swarm_api::Task;
use tokio::time::Instant;

use super::change::{Change, Commit};
use super::subscription::Lagged;
use crate::store::MAX_COMMAND_BYTES;

/// Maximum number of changes, which totals about 10 MB with large tasks.
const MAX_CHANGES: usize = 4096;
/// Number of changes that the buffer without tasks retains even after the buffer of all changes has
/// evicted them.
const MAX_CHANGES_WITHOUT_TASKS: usize = 512;
/// Usual limit on the encoded size of the replaced objects. Decoded, they are up to ten times as
/// large.
const MAX_BYTES: usize = 512 << 10;
/// The same limit while the oldest commit is younger than [`BURST_PERIOD`]. It allows for the
/// removal of everything that one command has created, such as a stack.
const MAX_BURST_BYTES: usize = MAX_COMMAND_BYTES;
const BURST_PERIOD: Duration = Duration::from_secs(10);
/// Typical encoded size of a task without its spec, which it shares with other tasks. Measuring
/// each task would slow down large deployments.
const TASK_BYTES: usize = 256;

/// Selects the buffer of a [`History`] that a subscriber reads.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Buffer {
    All,
    WithoutTasks,
}

/// Recent commits. A second buffer omits tasks, so that a large deployment does not evict the
/// changes to other objects.
#[derive(Default)]
pub(super) struct History {
    all: RecentCommits,
    without_tasks: RecentCommits,
}

impl History {
    /// Creates an empty history that lacks the commits up to `version`.
    pub(super) fn starting_after(version: u64) -> Self {
        let empty = || RecentCommits { evicted_version: version, ..RecentCommits::default() };
        Self { all: empty(), without_tasks: empty() }
    }

    pub(super) fn buffer(&self, buffer: Buffer) -> &RecentCommits {
        match buffer {
            Buffer::All => &self.all,
            Buffer::WithoutTasks => &self.without_tasks,
        }
    }

    /// Adds the latest commit, and evicts those that exceed the limits.
    pub(super) fn push(&mut self, commit: Arc<Commit>, now: Instant) {
        let others = commit.changes.iter().filter(|change| change.object::<Task>().is_none());
        let changes: Vec<Change> = others.cloned().collect();
        if !changes.is_empty() {
            self.without_tasks.push(Arc::new(Commit { version: commit.version, changes }), now);
        }

        self.all.push(commit, now);
        let any_version = u64::MAX;
        self.all.evict(MAX_CHANGES, any_version, now);

        // Both buffers share their objects, so evicting a commit that `all` still has would free no
        // memory. Therefore evict only up to the version that `all` has evicted.
        self.without_tasks.evict(MAX_CHANGES_WITHOUT_TASKS, self.all.evicted_version, now);
    }
}

/// Buffer of recent commits.
#[derive(Default)]
pub(super) struct RecentCommits {
    entries: VecDeque<Entry>,
    change_count: usize,
    bytes: usize,
    /// Commits up to this version may be missing.
    evicted_version: u64,
}

struct Entry {
    commit: Arc<Commit>,
    /// Encoded size of the objects that the commit has replaced.
    bytes: usize,
    added_at: Instant,
}

impl RecentCommits {
    /// Returns the first commit after `version`, if one exists yet.
    pub(super) fn first_after(&self, version: u64) -> Result<Option<&Arc<Commit>>, Lagged> {
        if version < self.evicted_version {
            return Err(Lagged);
        }

        let next = self.entries.partition_point(|entry| entry.commit.version <= version);
        Ok(self.entries.get(next).map(|entry| &entry.commit))
    }

    /// Returns whether `commit` is the latest one.
    pub(super) fn ends_with(&self, commit: &Commit) -> bool {
        self.entries.back().is_some_and(|last| last.commit.version == commit.version)
    }

    fn push(&mut self, commit: Arc<Commit>, now: Instant) {
        let bytes = commit.changes.iter().map(replaced_bytes).sum();

        self.change_count += commit.changes.len();
        self.bytes += bytes;
        self.entries.push_back(Entry { commit, bytes, added_at: now });
    }

    /// Removes the oldest commits up to `max_version` while the buffer exceeds a limit.
    fn evict(&mut self, max_changes: usize, max_version: u64, now: Instant) {
        while self.entries.len() > 1
            && let Some(oldest) = self.entries.front()
        {
            let is_burst = now.saturating_duration_since(oldest.added_at) < BURST_PERIOD;
            let max_bytes = if is_burst { MAX_BURST_BYTES } else { MAX_BYTES };
            let fits = self.change_count <= max_changes && self.bytes <= max_bytes;
            if fits || oldest.commit.version > max_version {
                return;
            }

            self.change_count -= oldest.commit.changes.len();
            self.bytes -= oldest.bytes;
            self.evicted_version = oldest.commit.version;
            self.entries.pop_front();
        }
    }
}

/// Returns the size of the previous object. The new one is in the tables, or counts for the commit
/// that replaces it.
fn replaced_bytes(change: &Change) -> usize {
    match &change.old {
        None => 0,
        Some(_) if change.old::<Task>().is_some() => TASK_BYTES,
        Some(old) => old.encoded_len(),
    }
}

#[cfg(test)]
mod tests {
    use swarm_api::Service;
    use swarm_api::object::Stored;

    use super::*;
    use crate::Action;

    /// Returns a commit that replaces an object of about `size` bytes.
    fn update(version: u64, size: usize) -> Arc<Commit> {
        let object = Arc::new(Service { id: "s".repeat(size), ..Service::default() }.into_object());
        let change = Change { action: Action::Updated, old: Some(Arc::clone(&object)), object };
        Arc::new(Commit { version, changes: vec![change] })
    }

    fn has_commits_after(history: &History, version: u64) -> [bool; 2] {
        [&history.all, &history.without_tasks].map(|buffer| buffer.first_after(version).is_ok())
    }

    #[test]
    fn burst_is_kept_until_subscribers_have_had_time_to_read_it() {
        let start = Instant::now();
        let mut history = History::default();

        history.push(update(1, MAX_BYTES * 2), start);
        history.push(update(2, 100), start + BURST_PERIOD / 2);
        assert_eq!(has_commits_after(&history, 0), [true; 2]);

        history.push(update(3, 100), start + BURST_PERIOD);
        assert_eq!(has_commits_after(&history, 0), [false; 2]);

        // Age alone evicts nothing, so a client of a quiet cluster can resume much later.
        history.push(update(4, 100), start + BURST_PERIOD * 1000);
        assert_eq!(has_commits_after(&history, 1), [true; 2]);
    }

    #[test]
    fn latest_commit_is_kept_regardless_of_its_size() {
        let now = Instant::now();
        let mut history = History::default();

        history.push(update(1, 100), now);
        history.push(update(2, MAX_BURST_BYTES * 2), now);

        assert_eq!(has_commits_after(&history, 0), [false; 2]);
        assert_eq!(history.all.first_after(1).unwrap().unwrap().version, 2);
    }
}
