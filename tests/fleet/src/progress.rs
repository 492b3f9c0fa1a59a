//! Tracks task progress and the CPU and memory usage of processes.
#![expect(clippy::unwrap_used, reason = "benchmark code")]

use swarm_api::{Node, Task, TaskState};
use swarm_raft_store::{Change, Store, Subscription};

use crate::WAIT_TIMEOUT;

/// Number of tasks that have reached each state.
#[derive(Clone, Copy, Debug, Default)]
pub struct TaskCounts {
    pub assigned: usize,
    pub running: usize,
}

/// Counts task states incrementally from commits to avoid rescanning millions of tasks.
pub struct Progress {
    store: Store,
    commits: Subscription,
    counts: TaskCounts,
}

impl Progress {
    /// Starts tracking. The store must not contain tasks yet.
    pub fn new(store: &Store) -> Progress {
        Progress { store: store.clone(), commits: store.subscribe(), counts: TaskCounts::default() }
    }

    /// Waits until the counter selected by `select_count` is at least `tasks`.
    pub async fn wait(&mut self, tasks: usize, select_count: impl Fn(TaskCounts) -> usize) {
        let done = async {
            while select_count(self.counts) < tasks {
                match self.commits.next().await {
                    Ok(commit) => commit.changes.iter().for_each(|change| self.record(change)),
                    Err(_) => self.recount(),
                }
            }
        };
        tokio::time::timeout(WAIT_TIMEOUT, done).await.unwrap();
    }

    fn record(&mut self, change: &Change) {
        let Some(task) = change.object::<Task>() else { return };
        let entered = |state| {
            task.state() >= state && change.old::<Task>().is_none_or(|old| old.state() < state)
        };
        self.counts.assigned += usize::from(entered(TaskState::Assigned));
        self.counts.running += usize::from(entered(TaskState::Running));
    }

    /// Recomputes the counts from the store after the subscription has missed commits.
    fn recount(&mut self) {
        let view = self.store.view();
        // If the version has already been evicted, the next read lags again and retries.
        match self.store.subscribe_after(view.version()) {
            Ok(commits) => self.commits = commits,
            Err(_) => return,
        }
        let count_at = |state| view.all::<Task>().filter(|task| task.state() >= state).count();
        self.counts = TaskCounts {
            assigned: count_at(TaskState::Assigned),
            running: count_at(TaskState::Running),
        };
    }
}

/// Waits until `nodes` nodes are ready.
pub async fn wait_for_nodes(store: &Store, nodes: usize) {
    let mut commits = store.subscribe();
    let done = async {
        while store.view().all::<Node>().filter(|node| node.is_ready()).count() < nodes {
            if commits.next().await.is_err() {
                commits.resync();
            }
        }
    };
    tokio::time::timeout(WAIT_TIMEOUT, done).await.unwrap();
}

/// Returns the current and peak resident memory of a process in MiB.
pub fn memory_usage_mib(pid: u32) -> (f64, f64) {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    let read_mib = |key: &str| {
        let line = status.lines().find_map(|line| line.strip_prefix(key)).unwrap();
        line.trim().trim_end_matches(" kB").parse::<f64>().unwrap() / 1024.0
    };
    (read_mib("VmRSS:"), read_mib("VmHWM:"))
}

/// Returns the user and system time of a process.
pub fn cpu_seconds(pid: u32) -> f64 {
    const TICKS_PER_SECOND: f64 = 100.0;
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap();
    // `utime` and `stime` are the 12th and 13th fields after the command name.
    let times = stat.rsplit_once(')').unwrap().1.split_whitespace().skip(11).take(2);
    times.map(|ticks| ticks.parse::<f64>().unwrap()).sum::<f64>() / TICKS_PER_SECOND
}
