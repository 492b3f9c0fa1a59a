//! Finds the task failures and restarts in commits, and limits the rate at which failures are
//! recorded. This module performs no I/O.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use swarm_api::id::Id;
use swarm_api::text::sanitize;
use swarm_api::time::UnixTime;
use swarm_api::{DeployOutcome, Node, Service, Stack, Task, TaskState};
use swarm_raft_store::{Action, Change, Commit, View};
use swarm_rpc::TaskFailure;

/// Number of failures that are recorded per version of a service in each [`RATE_WINDOW`]. A crash
/// loop repeats its cause, and would displace the failures of other services.
const MAX_PER_WINDOW: u32 = 3;
const RATE_WINDOW: Duration = Duration::from_secs(600);
/// Maximum number of queued failures.
const MAX_PENDING: usize = 1_000;
/// Age up to which a new leader records the failures that it finds. Its predecessor may have failed
/// before it had read their logs.
const TAKEOVER_AGE: Duration = Duration::from_secs(60);
const MAX_REASON_BYTES: usize = 500;

/// The failures that remain to be recorded. They have no log lines yet.
#[derive(Default)]
pub(crate) struct FailureQueue {
    pub pending: VecDeque<TaskFailure>,
    /// By service ID.
    rates: BTreeMap<String, Rate>,
}

/// The rate limit of one service.
#[derive(Default)]
struct Rate {
    /// The highest spec version that has had a failure.
    spec_version: u64,
    window_start: UnixTime,
    /// Failures recorded since `window_start`.
    recorded: u32,
    /// Failures since the last one that was recorded.
    omitted: u32,
}

impl FailureQueue {
    /// Returns a queue with the tasks that have failed shortly before `now`.
    pub fn with_recent(view: &View, now: UnixTime) -> Self {
        let mut queue = Self::default();
        for task in view.all::<Task>() {
            if has_failed(task) && failure_time(task, now) > now - TAKEOVER_AGE {
                queue.add_limited(view, task, now);
            }
        }
        queue
    }

    /// Adds the failures of a commit. `view` must include it.
    pub fn add_commit(&mut self, view: &View, commit: &Commit, now: UnixTime) {
        for change in &commit.changes {
            // Only the transition counts, so that later updates of a failed task add no records.
            // In the net changes after a lag, a task can be both new and failed.
            let is_new = change.action == Action::Created;
            if let Some(task) = change.object::<Task>()
                && has_failed(task)
                && (is_new || change.old::<Task>().is_some_and(|old| !has_failed(old)))
            {
                self.add_limited(view, task, now);
            }

            // A revision's outcome refers to the task's failure record, so it bypasses the rate
            // limit.
            for outcome in new_failed_outcomes(change) {
                if let Some(task) = view.get::<Task>(Id::new(&outcome.task_id))
                    && self.pending.len() < MAX_PENDING
                {
                    let mut failure = describe(view, task, now);
                    // A task that is late or fails its requests has reported no error.
                    if !has_failed(task) && task.state() != TaskState::Complete {
                        failure.reason.clone_from(&outcome.reason);
                        sanitize::truncate_middle(&mut failure.reason, MAX_REASON_BYTES);
                    }
                    self.pending.push_back(failure);
                }
            }

            if let (Action::Removed, Some(service)) = (change.action, change.object::<Service>()) {
                self.rates.remove(&service.id);
            }
        }
    }

    /// Queues a failure, or only counts it if the service's rate limit or the queue is exhausted.
    fn add_limited(&mut self, view: &View, task: &Task, now: UnixTime) {
        // The tasks that attach standalone containers to a network have no service.
        if view.get::<Service>(task.service_id()).is_none() {
            return;
        }

        let rate = self.rates.entry(task.service_id.clone()).or_default();

        // A new version may fail for another reason, so it starts a new window.
        if task.spec_version > rate.spec_version || now >= rate.window_start + RATE_WINDOW {
            rate.spec_version = rate.spec_version.max(task.spec_version);
            rate.window_start = now;
            rate.recorded = 0;
        }

        if rate.recorded == MAX_PER_WINDOW || self.pending.len() >= MAX_PENDING {
            rate.omitted = rate.omitted.saturating_add(1);
            return;
        }

        rate.recorded += 1;
        let omitted = std::mem::take(&mut rate.omitted);
        self.pending.push_back(TaskFailure { omitted, ..describe(view, task, now) });
    }
}

fn has_failed(task: &Task) -> bool {
    matches!(task.state(), TaskState::Failed | TaskState::Rejected)
}

/// Returns a time that is the same on every leader, so that a failure is stored once.
fn failure_time(task: &Task, now: UnixTime) -> UnixTime {
    task.status.as_ref().and_then(|status| status.timestamp).map_or(now, UnixTime::from)
}

fn describe(view: &View, task: &Task, now: UnixTime) -> TaskFailure {
    let mut reason = task.failure_reason();
    sanitize::truncate_middle(&mut reason, MAX_REASON_BYTES);

    TaskFailure {
        timestamp: Some(failure_time(task, now).into()),
        task_id: task.id.clone(),
        task_name: task.slot_name(),
        service_id: task.service_id.clone(),
        service_name: task.service_name().to_owned(),
        node_name: view.node_of(task).map_or("", Node::trusted_name).to_owned(),
        image: task.container().map(|container| container.image.clone()).unwrap_or_default(),
        reason,
        ..TaskFailure::default()
    }
}

/// Returns the outcomes of a service or stack with a failed task that is new in this change.
fn new_failed_outcomes(change: &Change) -> Vec<&DeployOutcome> {
    // The arguments are inferred as a service and a stack, so at most one of them is `Some`.
    let old = failed_outcomes(change.old(), change.old());
    let mut new = failed_outcomes(change.object(), change.object());
    new.retain(|outcome| {
        change.action != Action::Removed && old.iter().all(|known| known.task_id != outcome.task_id)
    });
    new
}

fn failed_outcomes<'a>(
    service: Option<&'a Service>,
    stack: Option<&'a Stack>,
) -> Vec<&'a DeployOutcome> {
    let mut outcomes: Vec<&DeployOutcome> = Vec::new();
    if let Some(service) = service {
        outcomes.extend(service.history.iter().filter_map(|revision| revision.outcome.as_ref()));
    }
    if let Some(stack) = stack {
        outcomes.extend(stack.revisions.iter().filter_map(|revision| revision.outcome.as_ref()));
    }

    outcomes.retain(|outcome| outcome.result().is_failure() && !outcome.task_id.is_empty());
    outcomes
}

/// The restarts since the last sample, by service ID. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Restarts(Arc<Mutex<BTreeMap<String, u32>>>);

impl Restarts {
    /// Counts the tasks that a commit creates to replace one that has exited.
    pub fn add_commit(&self, commit: &Commit) {
        // A task that is moved to another node inherits the count of its predecessor, which the
        // same commit stops.
        let mut created = Vec::new();
        let mut predecessors = BTreeSet::new();
        for change in &commit.changes {
            let Some(task) = change.object::<Task>().filter(|task| task.restart_count > 0) else {
                continue;
            };

            // The tasks of a global service all have slot 0, and are distinguished by their node.
            let node_id = if task.slot == 0 { task.node_id.as_str() } else { "" };
            let key = (task.service_id.as_str(), task.slot, node_id, task.restart_count);
            if change.action == Action::Created {
                created.push(key);
            } else {
                predecessors.insert(key);
            }
        }

        let mut counts = self.0.lock();
        for (service_id, ..) in created.into_iter().filter(|key| !predecessors.contains(key)) {
            let count = counts.entry(service_id.to_owned()).or_default();
            *count = count.saturating_add(1);
        }
    }

    /// Returns the counts and resets them.
    pub fn take(&self) -> BTreeMap<String, u32> {
        std::mem::take(&mut *self.0.lock())
    }
}

#[cfg(test)]
mod tests {
    use futures::executor::block_on;
    use swarm_api::{DeployResult, Revision, TaskStatus};
    use swarm_raft_store::{Store, StoreError, Transaction};

    use super::*;

    const START: UnixTime = UnixTime::from_nanos(1_800_000_000_000_000_000);

    fn commit(
        store: &Store,
        change: impl Fn(&mut Transaction) -> Result<(), StoreError> + Send,
    ) -> Commit {
        let mut commits = store.subscribe();
        block_on(store.transact(START, change)).unwrap();
        commits.catch_up()
    }

    fn store_with_service() -> Store {
        let store = Store::standalone();
        commit(&store, |tx| tx.create(Service { id: "web".into(), ..Service::default() }));
        store
    }

    fn task(id: &str) -> Task {
        Task { id: id.into(), service_id: "web".into(), slot: 1, ..Task::default() }
    }

    fn fail(store: &Store, task: &Task) -> Commit {
        commit(store, |tx| tx.create(task.clone()));
        commit(store, |tx| {
            let mut task = tx.view().get::<Task>(Id::new(&task.id)).cloned().unwrap();
            let state = TaskState::Failed.into();
            task.status =
                Some(TaskStatus { state, timestamp: Some(START.into()), ..Default::default() });
            tx.update(task)
        })
    }

    fn queued(queue: &FailureQueue) -> Vec<(&str, u32)> {
        queue.pending.iter().map(|failure| (failure.task_id.as_str(), failure.omitted)).collect()
    }

    #[test]
    fn crash_loop_is_limited_and_counted_but_new_version_is_recorded() {
        let store = store_with_service();
        let mut queue = FailureQueue::default();
        let mut add = |task: Task, now| {
            let commit = fail(&store, &task);
            queue.add_commit(&store.view(), &commit, now);
        };

        for id in ["a", "b", "c", "d", "e"] {
            add(task(id), START);
        }
        add(task("later"), START + RATE_WINDOW);
        for id in ["f", "g", "h"] {
            add(task(id), START + RATE_WINDOW);
        }
        add(Task { spec_version: 9, ..task("new") }, START + RATE_WINDOW);

        let expected = [("a", 0), ("b", 0), ("c", 0), ("later", 2), ("f", 0), ("g", 0), ("new", 1)];
        assert_eq!(queued(&queue), expected);
    }

    #[test]
    fn records_the_task_of_a_failed_revision_once() {
        let store = store_with_service();
        fail(&store, &task("a"));
        let outcome =
            DeployOutcome { task_id: "a".into(), ..DeployOutcome::new(DeployResult::RolledBack) };

        let mut queue = FailureQueue::default();
        for outcome in [Some(outcome), None] {
            let commit = commit(&store, |tx| {
                let mut service = tx.view().get::<Service>(Id::new("web")).cloned().unwrap();
                service.history.push(Revision { outcome: outcome.clone(), ..Revision::default() });
                tx.update(service)
            });
            queue.add_commit(&store.view(), &commit, START);
        }
        assert_eq!(queued(&queue), [("a", 0)]);
    }

    #[test]
    fn records_a_task_that_was_created_and_failed_during_a_lag() {
        let store = store_with_service();
        let mut commits = store.subscribe();
        fail(&store, &task("a"));

        let mut queue = FailureQueue::default();
        queue.add_commit(&store.view(), &commits.catch_up(), START);
        assert_eq!(queued(&queue), [("a", 0)]);
    }

    #[test]
    fn new_leader_finds_only_recent_failures() {
        let store = store_with_service();
        fail(&store, &task("a"));
        assert_eq!(queued(&FailureQueue::with_recent(&store.view(), START)), [("a", 0)]);
        assert!(FailureQueue::with_recent(&store.view(), START + TAKEOVER_AGE).pending.is_empty());
    }

    #[test]
    fn moved_task_is_not_a_restart() {
        let store = store_with_service();
        let restarts = Restarts::default();
        commit(&store, |tx| tx.create(task("a")));
        let replace = |old: &str, new: &str| {
            restarts.add_commit(&commit(&store, |tx| {
                tx.remove::<Task>(Id::new(old))?;
                tx.create(Task { restart_count: 1, ..task(new) })
            }));
            restarts.take()
        };

        assert_eq!(replace("a", "restarted"), BTreeMap::from([("web".to_owned(), 1)]));
        assert!(replace("restarted", "moved").is_empty());
    }
}
