//! Resource usage of the node and its tasks. All tasks are sampled together and independently of
//! the session, so a heartbeat sends the latest sample without blocking.

mod host;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use swarm_api::Task;
use swarm_api::id::IdBuf;
use swarm_engine::{Engine, Phase, Sample};
use swarm_rpc::{TaskUsage, UsageSample};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

pub use self::host::HostUsage;
use crate::task_label::task_id_of;

/// Sampling interval used until the managers specify one.
pub const DEFAULT_PERIOD: Duration = Duration::from_secs(5);

/// Resource usage over one sampling interval.
#[derive(Debug, Default, PartialEq)]
pub struct UsageReport {
    /// Usage of the node. The timestamp is unset, because the managers use their own clock.
    pub node: UsageSample,
    /// Usage of the tasks that were running at both the start and the end of the interval.
    pub tasks: Vec<TaskUsage>,
}

/// Channels that connect the sampler to the session.
pub struct UsageFeed {
    /// Latest report, or `None` until two readings have been taken.
    pub latest: watch::Receiver<Option<Arc<UsageReport>>>,
    /// Sampling interval, as set by the managers.
    pub period: watch::Sender<Duration>,
}

/// Periodically samples resource usage.
pub struct UsageSampler {
    engine: Engine,
    dir: PathBuf,
    period: watch::Receiver<Duration>,
    latest: watch::Sender<Option<Arc<UsageReport>>>,
}

impl UsageSampler {
    /// Creates a sampler for the containers of `engine` and the filesystem that contains `dir`.
    pub fn new(engine: Engine, dir: PathBuf) -> (Self, UsageFeed) {
        let (report_sender, latest) = watch::channel(None);
        let (period_sender, period) = watch::channel(DEFAULT_PERIOD);

        let sampler = Self { engine, dir, period, latest: report_sender };
        let feed = UsageFeed { latest, period: period_sender };
        (sampler, feed)
    }

    /// Samples until canceled.
    pub async fn run(mut self, cancel: CancellationToken) {
        let mut previous: Option<Reading> = None;
        loop {
            let current = self.read().await;
            if let Some(previous) = &previous {
                self.latest.send_replace(Some(Arc::new(current.usage_since(previous))));
            }
            previous = Some(current);

            let period = *self.period.borrow_and_update();
            if cancel.run_until_cancelled(sleep(period)).await.is_none() {
                return;
            }
        }
    }

    async fn read(&self) -> Reading {
        let mut running = self.engine.list();
        running.retain(|container| container.phase == Phase::Running);
        let samples = self.engine.sample_usage(&running).await.unwrap_or_else(|error| {
            tracing::debug!(%error, "failed to sample task resource usage");
            Vec::new()
        });

        let mut tasks = BTreeMap::new();
        for (container, sample) in running.iter().zip(samples) {
            if let Some(task_id) = task_id_of(container) {
                tasks.insert(task_id.to_owned(), sample);
            }
        }

        let dir = self.dir.clone();
        let host = tokio::task::spawn_blocking(move || HostUsage::read(&dir)).await;
        Reading { taken_at: Instant::now(), host: host.unwrap_or_default(), tasks }
    }
}

/// Cumulative usage counters at a point in time.
struct Reading {
    taken_at: Instant,
    host: HostUsage,
    tasks: BTreeMap<IdBuf<Task>, Sample>,
}

impl Reading {
    /// Returns the usage since an earlier reading. Tasks that started after that reading are
    /// omitted, because they have no average yet.
    fn usage_since(&self, previous: &Self) -> UsageReport {
        let elapsed = self.taken_at.duration_since(previous.taken_at);

        let mut tasks = Vec::new();
        for (id, current) in &self.tasks {
            let Some(prev) = previous.tasks.get(id) else { continue };
            tasks.push(TaskUsage {
                task_id: id.to_string(),
                nano_cpus: rate_per_second(nanos(current.cpu), nanos(prev.cpu), elapsed),
                memory_bytes: current.memory,
                rx_rate: rate_per_second(current.received_bytes, prev.received_bytes, elapsed),
                tx_rate: rate_per_second(current.sent_bytes, prev.sent_bytes, elapsed),
            });
        }

        let current = &self.host;
        let prev = &previous.host;
        UsageReport {
            node: UsageSample {
                timestamp: None,
                nano_cpus: rate_per_second(nanos(current.cpu_time), nanos(prev.cpu_time), elapsed),
                memory_bytes: current.memory_used,
                rx_rate: rate_per_second(current.rx_bytes, prev.rx_bytes, elapsed),
                tx_rate: rate_per_second(current.tx_bytes, prev.tx_bytes, elapsed),
                disk_bytes: current.disk_used,
                disk_total: current.disk_total,
            },
            tasks,
        }
    }
}

fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}

/// Returns a counter's increase per second, or 0 if the counter was reset.
fn rate_per_second(current: u64, previous: u64, elapsed: Duration) -> u64 {
    const NANOS_PER_SECOND: u128 = 1_000_000_000;

    let increase = u128::from(current.saturating_sub(previous));
    let rate = (increase * NANOS_PER_SECOND).checked_div(elapsed.as_nanos()).unwrap_or(0);
    u64::try_from(rate).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reading(taken_at: Instant, cpu_ms: u64, tasks: &[&str]) -> Reading {
        let (cpu, memory) = (Duration::from_millis(cpu_ms), 7);
        let sample = Sample { cpu, memory, received_bytes: cpu_ms * 10, sent_bytes: 0 };
        let tasks = tasks.iter().map(|id| (IdBuf::new(*id), sample)).collect();
        let host = HostUsage { cpu_time: cpu * 2, disk_used: 3, ..HostUsage::default() };
        Reading { taken_at, host, tasks }
    }

    #[test]
    fn reports_average_since_previous_reading() {
        let start = Instant::now();
        let previous = reading(start, 1000, &["a", "ended"]);
        let current = reading(start + Duration::from_secs(2), 4000, &["a", "new"]);
        let report = current.usage_since(&previous);
        let task = TaskUsage {
            task_id: "a".into(),
            nano_cpus: 1_500_000_000,
            memory_bytes: 7,
            rx_rate: 15_000,
            tx_rate: 0,
        };
        assert_eq!(report.tasks, [task]);
        assert_eq!((report.node.nano_cpus, report.node.disk_bytes), (3_000_000_000, 3));
    }

    #[test]
    fn rate_is_zero_after_reset_or_empty_interval() {
        assert_eq!(rate_per_second(5, 10, Duration::from_secs(1)), 0);
        assert_eq!(rate_per_second(10, 5, Duration::ZERO), 0);
    }
}
