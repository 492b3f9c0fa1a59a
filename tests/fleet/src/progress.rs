//! Tracks task progress and the CPU and memory usage of processes.
#![expect(clippy::unwrap_used, reason = "benchmark code")]

use std::time::Duration;

use swarm_api::{Node, Service, Task, TaskState};
use swarm_raft_store::{Store, View};

use crate::WAIT_TIMEOUT;

/// Interval between two counts of the tasks.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Returns the number of tasks that have a node, without reading them.
pub fn assigned(view: &View) -> usize {
    view.count::<Task>() - view.unassigned_tasks().count()
}

/// Returns the number of running tasks, without reading them.
pub fn running(view: &View) -> usize {
    let counts = view.all::<Service>().map(|service| view.task_summary(service.id()).running);
    counts.sum::<u64>().try_into().unwrap()
}

/// Waits until `count` returns at least `tasks`.
pub async fn wait_for_tasks(store: &Store, tasks: usize, count: fn(&View) -> usize) {
    let done = async {
        while count(&store.view()) < tasks {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    tokio::time::timeout(WAIT_TIMEOUT, done).await.unwrap();
}

/// Reads all tasks and checks that exactly `tasks` exist and run, so that no node was marked down.
pub fn verify(view: &View, tasks: usize) {
    let running = view.all::<Task>().filter(|task| task.state() == TaskState::Running).count();
    assert_eq!((view.count::<Task>(), running), (tasks, tasks));
}

/// Waits until `nodes` nodes are ready.
pub async fn wait_for_nodes(store: &Store, nodes: usize) {
    let mut commits = store.subscribe();
    let done = async {
        while store.view().all::<Node>().filter(|node| node.is_ready()).count() < nodes {
            if commits.next().await.is_err() {
                // The subscription fell behind. Only the current state matters here.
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
