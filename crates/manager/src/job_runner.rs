//! Runs one recurring background job per stored object, with bounded concurrency. Due times are kept in memory, so a new
//! leader starts by running every job.

use std::collections::HashMap;
use std::convert::Infallible;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use swarm_raft_store::{Change, Store, View};
use tokio::time::{Instant, sleep_until};

use swarm_controller::changes::{Tasks, wait_for_commit};

/// A kind of recurring job.
pub trait Job {
    /// The state on which a job depends. When it changes, the job is due immediately.
    type Input: Clone + PartialEq;
    /// Maximum number of jobs in progress.
    const CONCURRENCY: usize;
    /// Whether [`Self::is_relevant`] receives changes to tasks.
    const TASKS: Tasks = Tasks::Ignored;

    /// Returns whether a change can affect the result of [`Self::inputs`].
    fn is_relevant(change: &Change) -> bool;

    /// Returns the input of each job by object ID.
    fn inputs(view: &View) -> HashMap<String, Self::Input>;

    /// Runs a job and returns the delay until its next run. `attempt` counts the earlier runs with the same input.
    fn run(
        &self,
        id: &str,
        input: Self::Input,
        attempt: u32,
    ) -> impl Future<Output = Duration> + Send;
}

/// The last completed run of a job.
struct LastRun<I> {
    input: I,
    count: u32,
    next_at: Instant,
}

/// Runs the jobs until the future is dropped.
pub async fn run<J: Job>(store: &Store, job: &J) -> Infallible {
    let mut commits = store.subscribe();
    let mut inputs = J::inputs(&store.view());
    let mut last_runs: HashMap<String, LastRun<J::Input>> = HashMap::new();
    let (mut running, mut running_ids) = (FuturesUnordered::new(), Vec::<String>::new());
    loop {
        last_runs.retain(|id, last| inputs.get(id) == Some(&last.input));
        let idle = inputs.iter().filter(|(id, _)| !running_ids.contains(id));
        // Jobs without an earlier run sort first.
        let next = idle.min_by_key(|(id, _)| last_runs.get(*id).map(|last| last.next_at));
        let next = next.filter(|_| running.len() < J::CONCURRENCY);
        let next = next.map(|(id, input)| (id.clone(), input.clone()));
        let last = next.as_ref().and_then(|(id, _)| last_runs.get(id));
        let (due, count) = last.map_or((Instant::now(), 0), |last| (last.next_at, last.count));
        let start = async {
            sleep_until(due).await;
            next
        };
        tokio::select! {
            Some((id, last)) = running.next() => {
                running_ids.retain(|running| *running != id);
                last_runs.insert(id, last);
            }
            () = wait_for_commit(&mut commits, J::TASKS, J::is_relevant) => {
                commits.resync();
                inputs = J::inputs(&store.view());
            }
            Some((id, input)) = start => {
                running_ids.push(id.clone());
                running.push(run_once(job, id, input, count));
            }
        }
    }
}

async fn run_once<J: Job>(
    job: &J,
    id: String,
    input: J::Input,
    count: u32,
) -> (String, LastRun<J::Input>) {
    let delay = job.run(&id, input.clone(), count).await;
    (id, LastRun { input, count: count.saturating_add(1), next_at: Instant::now() + delay })
}
