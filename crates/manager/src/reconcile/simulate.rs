//! Simulates what would become of the cluster after a change. The same passes run on a copy of the store, with agents that do at
//! once what they are told, and a clock that jumps to the next time that something is due.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, Instant, UNIX_EPOCH};

use futures::FutureExt;
use swarm_api::time::nanos;
use swarm_api::{Node, Service, Task, TaskState, TaskStatus, TaskStatusUpdate};
use swarm_raft_store::{Store, StoreError, Subscription, View};
use tokio_util::sync::CancellationToken;

use super::runner::{ReconcileError, Runner};
use crate::clock::Clock;
use crate::dispatch::record;

/// Steps after which a simulation ends, whatever is left to do: enough for an update of several hundred tasks, one at a time.
const MAX_STEPS: usize = 5000;
/// How far it looks ahead: an update with pauses of minutes comes to its end.
const HORIZON: Duration = Duration::from_secs(12 * 3600);
/// Longest time that a simulation may take: nobody waits longer for the answer, and it keeps a thread busy.
const PATIENCE: Duration = Duration::from_secs(20);

/// Lets the store's cluster live until it comes to rest or `cancel` fires. Returns whether it came to rest.
pub(crate) async fn simulate(
    store: &Store,
    start: i64,
    cancel: &CancellationToken,
) -> Result<bool, ReconcileError> {
    let time = Arc::new(AtomicI64::new(start));
    let shown = Arc::clone(&time);
    let clock = Clock::new(move || {
        UNIX_EPOCH + Duration::from_nanos(shown.load(Ordering::Relaxed).unsigned_abs())
    });
    let end = start.saturating_add(nanos(HORIZON));
    let begun = Instant::now();
    let mut runner = Runner::new(store.clone(), clock.clone());
    let mut events = store.subscribe();
    let mut agents = Agents { told: None, news: store.subscribe() };
    for _ in 0..MAX_STEPS {
        if begun.elapsed() > PATIENCE || cancel.is_cancelled() {
            return Ok(false);
        }
        let now = time.load(Ordering::Relaxed);
        if runner.gather(&mut events) {
            runner.step().await?;
        } else if !agents.act(store, &clock).await.map_err(ReconcileError::Store)? {
            let view = store.view();
            // Scheduled jobs would go on for ever.
            let comes =
                |(id, at): (&str, i64)| (!is_scheduled(&view, id) && at <= end).then_some(at);
            match runner.wakes().filter_map(comes).min() {
                Some(at) => time.store(at.max(now.saturating_add(1)), Ordering::Relaxed),
                None => return Ok(true),
            }
        }
    }
    Ok(false)
}

fn is_scheduled(view: &View, service_id: &str) -> bool {
    let spec = view.get::<Service>(service_id).and_then(|service| service.spec.as_ref());
    spec.is_some_and(|spec| spec.schedule.is_some())
}

/// The agents of all nodes that can be heard.
struct Agents {
    /// Tasks that may have something to do; `None`: all.
    told: Option<Vec<String>>,
    news: Subscription,
}

impl Agents {
    /// Reports that what is desired is so. Returns whether there was anything to report.
    async fn act(&mut self, store: &Store, clock: &Clock) -> Result<bool, StoreError> {
        self.listen();
        let view = store.view();
        let told: Vec<String> = match self.told.replace(Vec::new()) {
            Some(ids) => ids,
            None => view.all::<Task>().filter(|t| t.is_on_node()).map(|t| t.id.clone()).collect(),
        };
        let tasks = told.iter().filter_map(|id| view.get::<Task>(id));
        let updates: Vec<(&str, TaskStatusUpdate)> =
            tasks.filter_map(|task| Some((task.node_id.as_str(), update(&view, task)?))).collect();
        let updates: Vec<_> = updates.iter().map(|(node_id, update)| (*node_id, update)).collect();
        record(store, clock, &updates).await?;
        Ok(!updates.is_empty())
    }

    fn listen(&mut self) {
        while let Some(event) = self.news.next().now_or_never() {
            let Ok(commit) = event else {
                self.news.resync();
                self.told = None;
                return;
            };
            let tasks = commit.changes.iter().filter_map(|change| change.object::<Task>());
            if let Some(told) = &mut self.told {
                told.extend(tasks.map(|task| task.id.clone()));
            }
        }
    }
}

/// What the task's agent would say next; `None` if it has nothing to say, or cannot be heard.
fn update(view: &View, task: &Task) -> Option<TaskStatusUpdate> {
    let heard = view.get::<Node>(&task.node_id).is_some_and(|node| !node.is_down());
    let state = match task.desired_state() {
        desired if desired < TaskState::Running => TaskState::Ready,
        desired if desired < TaskState::Shutdown => desired,
        _ => TaskState::Shutdown,
    };
    let status = TaskStatus { state: state.into(), ..TaskStatus::default() };
    let says = heard && task.is_on_node() && state > task.state();
    says.then(|| TaskStatusUpdate { task_id: task.id.clone(), status: Some(status) })
}
