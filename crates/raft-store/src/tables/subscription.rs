//! What is published when a command is applied: the newest view to readers, and the changes to subscribers.

use std::collections::VecDeque;
use std::sync::Arc;

use arc_swap::ArcSwap;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;

use super::change::{Change, Commit};
use super::state::State;
use crate::tables::selector::Selector;
use crate::tables::view::View;

/// Changes that a subscriber may lag behind, or resume from. Each keeps the object as it was before
/// in memory: with large tasks these are some 10 MB.
const MAX_BUFFERED_CHANGES: usize = 4096;

/// The subscriber missed commits: it must start again from a whole view ([`Subscription::resync`]).
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the subscriber fell behind and must read the whole store again")]
pub struct Lagged;

/// The newest commits.
#[derive(Default)]
struct RecentCommits {
    commits: VecDeque<Arc<Commit>>,
    changes: usize,
    /// Commits up to this version may be missing.
    floor: u64,
}

impl RecentCommits {
    fn push(&mut self, commit: Arc<Commit>) {
        self.changes += commit.changes.len();
        self.commits.push_back(commit);
        while self.changes > MAX_BUFFERED_CHANGES && self.commits.len() > 1 {
            let Some(oldest) = self.commits.pop_front() else { break };
            self.changes -= oldest.changes.len();
            self.floor = oldest.version;
        }
    }

    /// The first commit after `version`, if it has come.
    fn after(&self, version: u64) -> Result<Option<&Arc<Commit>>, Lagged> {
        if version < self.floor {
            return Err(Lagged);
        }
        let next = self.commits.partition_point(|commit| commit.version <= version);
        Ok(self.commits.get(next))
    }
}

/// Holds the newest view and the newest commits, and tells subscribers. One per store.
pub(crate) struct Publisher {
    current: ArcSwap<State>,
    // Held while the view is set, so that a subscription starts at an exact version.
    recent: Mutex<RecentCommits>,
    // Counts what there was to tell; what that is, is looked up.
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

    fn recent(&self) -> MutexGuard<'_, RecentCommits> {
        self.recent.lock()
    }

    pub(crate) fn commit(&self, state: Arc<State>, commit: Commit) {
        {
            let mut recent = self.recent();
            self.current.store(state);
            recent.push(Arc::new(commit));
        }
        self.notifier.send_modify(|count| *count += 1);
    }

    /// A new version without a change: an entry of Raft's own.
    pub(crate) fn advance(&self, state: Arc<State>) {
        let _guard = self.recent();
        self.current.store(state);
    }

    /// The tables were replaced as a whole: by a snapshot.
    pub(crate) fn replace(&self, state: Arc<State>) {
        {
            let mut recent = self.recent();
            *recent = RecentCommits { floor: state.version, ..RecentCommits::default() };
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
        let (publisher, notifier) = (Arc::clone(self), self.notifier.subscribe());
        Subscription { publisher, notifier, view, cursor, selectors: Vec::new() }
    }

    pub(crate) fn subscribe_after(self: &Arc<Self>, cursor: u64) -> Result<Subscription, Lagged> {
        let recent = self.recent();
        let view = self.view();
        // A version that is not here yet was read from another replica.
        if cursor > view.version() {
            return Err(Lagged);
        }
        recent.after(cursor)?;
        Ok(self.subscription(view, cursor))
    }
}

/// Follows the store from an exact version on: all commits in order, or [`Lagged`].
pub struct Subscription {
    publisher: Arc<Publisher>,
    notifier: watch::Receiver<u64>,
    /// The newest one of which it has yielded everything.
    view: View,
    /// Version of the last commit it yielded or passed over.
    cursor: u64,
    /// Empty: everything.
    selectors: Vec<Selector>,
}

impl Subscription {
    /// The newest view when it started, and later the newest of which it has yielded everything.
    /// Unless it was resumed from a version, the first commit it yields is the one after the first
    /// view.
    pub fn view(&self) -> &View {
        &self.view
    }

    /// Version of the last commit that it has yielded, or passed over: where to resume.
    pub fn version(&self) -> u64 {
        self.cursor
    }

    /// Yields only changes of objects that one of `selectors` selects, or selected before the
    /// change, and no commit without such a change; with no selector, all.
    #[must_use]
    pub fn select(mut self, selectors: Vec<Selector>) -> Self {
        self.selectors = selectors;
        self
    }

    fn filter_commit(&self, commit: &Arc<Commit>) -> Option<Arc<Commit>> {
        if self.selectors.is_empty() {
            return Some(Arc::clone(commit));
        }
        let matches =
            |c: &&Change| self.selectors.iter().any(|selector| selector.matches_change(c));
        let changes: Vec<Change> = commit.changes.iter().filter(matches).cloned().collect();
        let version = commit.version;
        (!changes.is_empty()).then(|| Arc::new(Commit { version, changes }))
    }

    /// The next commit. After [`Lagged`] it yields nothing else until [`Self::resync`]. Safe to
    /// cancel.
    pub async fn next(&mut self) -> Result<Arc<Commit>, Lagged> {
        loop {
            // Marked before the view is read: a commit that comes after that wakes the subscriber again.
            self.notifier.mark_unchanged();
            let next = self.take_next()?;
            if let Some(commit) = next {
                self.cursor = commit.version;
                match self.filter_commit(&commit) {
                    Some(commit) => return Ok(commit),
                    None => continue,
                }
            }
            // It cannot be closed while the publisher is held; resynchronising is right in any
            // case.
            self.notifier.changed().await.map_err(|_| Lagged)?;
        }
    }

    /// The next commit if it is there already.
    pub fn try_next(&mut self) -> Result<Option<Arc<Commit>>, Lagged> {
        while let Some(commit) = self.take_next()? {
            self.cursor = commit.version;
            if let Some(commit) = self.filter_commit(&commit) {
                return Ok(Some(commit));
            }
        }
        Ok(None)
    }

    fn take_next(&mut self) -> Result<Option<Arc<Commit>>, Lagged> {
        let recent = self.publisher.recent();
        let next = recent.after(self.cursor)?.cloned();
        let version = next.as_ref().map(|commit| commit.version);
        if version.is_some() && version == recent.commits.back().map(|last| last.version) {
            self.view = self.publisher.view();
        }
        Ok(next)
    }

    /// After [`Lagged`], goes on from the newest view: all that has changed until then, as if by one
    /// commit. What objects were in between is left out, and some of it may have been yielded
    /// before. Costs as much as has changed. Not for one that was resumed from a version: it may
    /// lack what came before its first view.
    pub fn catch_up(&mut self) -> Commit {
        let before = self.view.clone();
        let view = self.resync();
        let matches = |c: &Change| {
            self.selectors.is_empty()
                || self.selectors.iter().any(|selector| selector.matches_change(c))
        };
        let changes = before.0.changes_until(&view.0).filter(matches).collect();
        Commit { version: view.version(), changes }
    }

    /// Starts again from the newest view, which it returns.
    pub fn resync(&mut self) -> View {
        let selectors = std::mem::take(&mut self.selectors);
        *self = self.publisher.subscribe().select(selectors);
        self.view.clone()
    }
}
