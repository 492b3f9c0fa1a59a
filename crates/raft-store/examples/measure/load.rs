//! Workload generators.
#![expect(clippy::unwrap_used, reason = "benchmark code")]

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use swarm_api::id::Id;
use swarm_api::time::UnixTime;
use swarm_api::{Annotations, ContainerSpec, Task, TaskSpec, TaskStatus};
use swarm_raft_store::{Store, StoreError, Transaction};

use crate::print_metric;

/// Number of concurrent writers used to fill a store.
const WRITERS: usize = 256;

/// Returns a task that is typical of a small service.
pub fn task(id: String, slot: u64) -> Task {
    let annotations = Annotations { name: "web".into(), ..Annotations::default() };
    let container = ContainerSpec {
        image: "registry.example.com/team/web:1.2.3".into(),
        env: vec!["MODE=production".into(), "PORT=8080".into()],
        ..ContainerSpec::default()
    };
    let template = TaskSpec { container: Some(container), ..TaskSpec::default() };
    Task {
        id,
        service_id: "4xk2m8v1q9c7b3n5z6p0w1e2r".into(),
        slot,
        node_id: "9c7b3n5z6p0w1e2r4xk2m8v1q".into(),
        service_annotations: Some(annotations),
        spec: Some(template.into()),
        status: Some(TaskStatus { message: "started".into(), ..TaskStatus::default() }),
        ..Task::default()
    }
}

/// Runs `clients` concurrent clients that each create tasks sequentially. Returns writes per
/// second, p50 and p99 latency in milliseconds, and log entries per second.
pub async fn run_clients(store: &Store, clients: usize, duration: Duration) -> String {
    static NEXT: AtomicUsize = AtomicUsize::new(0);
    let (start, initial_version) = (Instant::now(), store.view().version());
    let mut workers = tokio::task::JoinSet::new();
    for _ in 0..clients {
        let store = store.clone();
        workers.spawn(async move {
            let mut latencies = Vec::new();
            while start.elapsed() < duration {
                let n = NEXT.fetch_add(1, Ordering::Relaxed);
                let mut prebuilt = Some(task(format!("t{n:012}"), n as u64));
                let started = Instant::now();
                let create = |tx: &mut Transaction| {
                    let new =
                        prebuilt.take().unwrap_or_else(|| task(format!("t{n:012}"), n as u64));
                    tx.create(new)
                };
                store.transact(UnixTime::from_nanos(1), create).await.unwrap();
                latencies.push(started.elapsed());
            }
            latencies
        });
    }
    let mut latencies: Vec<Duration> = workers.join_all().await.concat();
    latencies.sort();
    let seconds = start.elapsed().as_secs_f64();
    let percentile =
        |percent: usize| latencies[(latencies.len() - 1) * percent / 100].as_secs_f64() * 1e3;
    let entries = store.view().version() - initial_version;
    format!(
        "{} {} {} {}",
        latencies.len() as f64 / seconds,
        percentile(50),
        percentile(99),
        entries as f64 / seconds
    )
}

/// Performs `writes` writes across `tasks` tasks and returns the final store version.
pub async fn fill(store: &Store, tasks: usize, writes: usize) -> String {
    let next = Arc::new(AtomicUsize::new(0));
    let mut workers = tokio::task::JoinSet::new();
    for _ in 0..WRITERS {
        let (store, next) = (store.clone(), Arc::clone(&next));
        workers.spawn(async move {
            loop {
                let n = next.fetch_add(1, Ordering::Relaxed);
                if n >= writes {
                    return;
                }
                let id = format!("t{:012}", n % tasks);
                let put = |tx: &mut Transaction| match tx.view().get::<Task>(Id::new(&id)).cloned()
                {
                    None => tx.create(task(id.clone(), n as u64)),
                    Some(mut task) => {
                        task.status.get_or_insert_default().message = format!("write {n}");
                        tx.update(task)
                    }
                };
                store.transact(UnixTime::from_nanos(1), put).await.unwrap();
            }
        });
    }
    workers.join_all().await;
    store.view().version().to_string()
}

fn create_tasks(store: &Store, first: u64, count: u64, runtime: &tokio::runtime::Runtime) {
    let create = |tx: &mut Transaction| {
        (first..first + count).try_for_each(|n| tx.create(task(format!("t{n:023}"), n)))
    };
    runtime.block_on(store.transact::<_, StoreError>(UnixTime::from_nanos(1), create)).unwrap();
}

/// Measures how many objects per second a standalone store applies, at 500 per transaction.
pub fn bench_apply() {
    const TASKS: u64 = 300_000;
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    let (store, start) = (Store::standalone(), Instant::now());
    (0..TASKS).step_by(500).for_each(|first| create_tasks(&store, first, 500, &runtime));
    let rate = TASKS as f64 / start.elapsed().as_secs_f64();
    print_metric("objects applied, 500 per transaction", "/s", &[rate]);
}

/// Returns the resident set size of this process in bytes.
fn resident_bytes() -> f64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find(|l| l.starts_with("VmRSS:")).unwrap();
    line.split_whitespace().nth(1).unwrap().parse::<f64>().unwrap() * 1024.0
}

/// Measures the memory usage per stored task.
pub fn bench_memory() {
    const TASKS: u64 = 100_000;
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    let (store, before) = (Store::standalone(), resident_bytes());
    (0..TASKS).step_by(500).for_each(|first| create_tasks(&store, first, 500, &runtime));
    let bytes_per_task = (resident_bytes() - before) / TASKS as f64;
    print_metric("memory per stored task", "bytes", &[bytes_per_task]);
}
