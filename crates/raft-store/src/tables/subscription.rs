//! Publishes applied commands: the latest view to readers and the changes to subscribers.

use std::sync::Arc;

use arc_swap::ArcSwap;
use parking_lot::{Mutex, MutexGuard};
use swarm_api::Kind;
use tokio::sync::watch;
use tokio::time::Instant;

use super::change::{Change, Commit};
use super::history::{Buffer, History};
use super::state::State;
use crate::tables::selector::Selector;
use crate::tables::view::View;

/// Error for a subscriber that missed commits and must restart from a full view with
/// [`Subscription::resync`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("subscriber fell behind and must resynchronize")]
pub struct Lagged;

/// Holds the latest view and recent commits of a store, and notifies subscribers.
pub(crate) struct Publisher {
    current: ArcSwap<State>,
    /// Held while updating the view, so that a subscription starts at an exact version.
    recent: Mutex<History>,
    /// Notification counter. Subscribers read the commits from `recent`.
    notifier: watch::Sender<u64>,
}

impl Publisher {
    pub(crate) fn new() -> Arc<Self> {
        let current = ArcSwap::from_pointee(State::default());
        Arc::new(Self { current, recent: Mutex::default(), notifier: watch::Sender::new(0) })
    }

    pub(crate) fn view(&self) -> View {
        View(self.current.load_full())
    }

    fn recent(&self) -> MutexGuard<'_, History> {
        self.recent.lock()
    }

    pub(crate) fn commit(&self, state: Arc<State>, commit: Commit) {
        {
            let mut recent = self.recent();
            self.current.store(state);
            recent.push(Arc::new(commit), Instant::now());
        }
        self.notifier.send_modify(|count| *count += 1);
    }

    /// Publishes a new version without changes, for Raft-internal entries.
    pub(crate) fn advance_version(&self, state: Arc<State>) {
        let _guard = self.recent();
        self.current.store(state);
    }

    /// Publishes tables that were replaced by a snapshot.
    pub(crate) fn replace_state(&self, state: Arc<State>) {
        {
            let mut recent = self.recent();
            *recent = History::starting_after(state.version);
            self.current.store(state);
        }
        self.notifier.send_modify(|count| *count += 1);
    }

    pub(crate) fn subscribe(self: &Arc<Self>) -> Subscription {
        let _guard = self.recent();
        let view = self.view();
        let cursor = view.version();
        self.subscription(view, cursor)
    }

    fn subscription(self: &Arc<Self>, view: View, cursor: u64) -> Subscription {
        Subscription {
            publisher: Arc::clone(self),
            notifier: self.notifier.subscribe(),
            view,
            cursor,
            selectors: Vec::new(),
        }
    }

    pub(crate) fn subscribe_after(
        self: &Arc<Self>,
        cursor: u64,
        selectors: Vec<Selector>,
    ) -> Result<Subscription, Lagged> {
        let recent = self.recent();
        let view = self.view();
        // A version ahead of the local view was read from another replica.
        if cursor > view.version() {
            return Err(Lagged);
        }

        let subscription = self.subscription(view, cursor).with_selectors(selectors);
        recent.buffer(subscription.required_buffer()).first_after(cursor)?;
        Ok(subscription)
    }
}

/// Stream of commits starting at an exact version. Yields every commit in order or fails with
/// [`Lagged`].
pub struct Subscription {
    publisher: Arc<Publisher>,
    notifier: watch::Receiver<u64>,
    /// Latest view for which all commits have been yielded.
    view: View,
    /// Version of the last commit that was yielded or skipped.
    cursor: u64,
    /// An empty list matches all changes.
    selectors: Vec<Selector>,
}

impl Subscription {
    /// Returns the latest view for which all commits have been yielded, which initially is the view
    /// at the time of subscription. Unless the subscription was resumed from a version, its first
    /// commit directly follows that initial view.
    pub fn view(&self) -> &View {
        &self.view
    }

    /// Returns the version of the last yielded or skipped commit, from which a new subscription can
    /// resume.
    pub fn version(&self) -> u64 {
        self.cursor
    }

    /// Restricts the subscription to objects that match one of `selectors` before or after a
    /// change. Commits without a matching change are skipped. An empty list matches all changes.
    #[must_use]
    pub fn with_selectors(mut self, selectors: Vec<Selector>) -> Self {
        self.selectors = selectors;
        self
    }

    fn selects(&self, change: &Change) -> bool {
        self.selectors.is_empty()
            || self.selectors.iter().any(|selector| selector.matches_change(change))
    }

    fn filter_commit(&self, commit: &Arc<Commit>) -> Option<Arc<Commit>> {
        if self.selectors.is_empty() {
            return Some(Arc::clone(commit));
        }

        let changes: Vec<Change> =
            commit.changes.iter().filter(|change| self.selects(change)).cloned().collect();
        if changes.is_empty() {
            return None;
        }
        Some(Arc::new(Commit { version: commit.version, changes }))
    }

    /// Waits for the next commit. After [`Lagged`], it keeps failing until [`Self::resync`] is
    /// called. Cancel safe.
    pub async fn next(&mut self) -> Result<Arc<Commit>, Lagged> {
        self.wait_for_next(self.required_buffer()).await
    }

    /// Like [`Self::next`], but skips changes to tasks, which therefore cost nothing and cannot
    /// cause [`Lagged`].
    pub async fn next_without_tasks(&mut self) -> Result<Arc<Commit>, Lagged> {
        self.wait_for_next(Buffer::WithoutTasks).await
    }

    async fn wait_for_next(&mut self, buffer: Buffer) -> Result<Arc<Commit>, Lagged> {
        loop {
            // Mark before reading, so that a later commit wakes the subscriber.
            self.notifier.mark_unchanged();
            let next = self.take_next(buffer)?;
            if let Some(commit) = next {
                self.cursor = commit.version;
                match self.filter_commit(&commit) {
                    Some(commit) => return Ok(commit),
                    None => continue,
                }
            }

            // The channel cannot close while the publisher is held, and a resync would be correct
            // anyway.
            self.notifier.changed().await.map_err(|_| Lagged)?;
        }
    }

    /// Returns the next commit if one is available, without waiting.
    pub fn try_next(&mut self) -> Result<Option<Arc<Commit>>, Lagged> {
        while let Some(commit) = self.take_next(self.required_buffer())? {
            self.cursor = commit.version;
            if let Some(commit) = self.filter_commit(&commit) {
                return Ok(Some(commit));
            }
        }
        Ok(None)
    }

    /// Returns the smallest buffer that has all changes that the selectors can match.
    fn required_buffer(&self) -> Buffer {
        let may_match_tasks = self.selectors.is_empty()
            || self
                .selectors
                .iter()
                .any(|selector| selector.kind.is_none_or(|kind| kind == Kind::Task));
        if may_match_tasks { Buffer::All } else { Buffer::WithoutTasks }
    }

    /// Returns the first commit after the cursor, and advances the view if there is no later one.
    fn take_next(&mut self, buffer: Buffer) -> Result<Option<Arc<Commit>>, Lagged> {
        let history = self.publisher.recent();
        let recent = history.buffer(buffer);
        let next = recent.first_after(self.cursor)?.cloned();

        let is_last = next.as_ref().is_some_and(|commit| recent.ends_with(commit));
        // If there is nothing to yield, any newer commits changed only tasks. The view must advance
        // past them too, or it would keep the old tasks in memory.
        let has_skipped = buffer == Buffer::WithoutTasks && next.is_none();
        let is_up_to_date = is_last || has_skipped;
        if !is_up_to_date {
            return Ok(next);
        }

        // Read the new view under the lock, so that it matches the history. Release the lock before
        // dropping the old view, which can free many objects and must not delay commits.
        let view = self.publisher.view();
        drop(history);
        if has_skipped {
            self.cursor = view.version();
        }
        self.view = view;

        Ok(next)
    }

    /// Recovers from [`Lagged`] by returning all changes up to the latest view as a single commit.
    /// Intermediate states are omitted, and some changes may already have been yielded. The cost is
    /// proportional to the number of changes.
    ///
    /// Do not use this on a subscription resumed from a version, because changes before its initial
    /// view may be missing.
    pub fn catch_up(&mut self) -> Commit {
        let before = self.view.clone();
        let view = self.resync();
        let changes =
            before.0.changes_until(&view.0).filter(|change| self.selects(change)).collect();
        Commit { version: view.version(), changes }
    }

    /// Restarts the subscription from the latest view and returns that view.
    pub fn resync(&mut self) -> View {
        let selectors = std::mem::take(&mut self.selectors);
        *self = self.publisher.subscribe().with_selectors(selectors);
        self.view.clone()
    }
}
