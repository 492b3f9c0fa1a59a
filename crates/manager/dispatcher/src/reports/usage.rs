//! Current resource usage of nodes, services and tasks, reported with heartbeats. The data is held
//! only in the leader's memory, and a new leader has it within seconds.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use swarm_api::id::{Id, IdBuf};
use swarm_api::time::UnixTime;
use swarm_api::{Node, Service, Task};
use swarm_controller::clock::Clock;
use swarm_controller::{Controller, JobError, Jobs, Next};
use swarm_raft_store::{Change, Store, View};
use swarm_rpc::{GetUsageRequest, GetUsageResponse, TaskUsage, UsageSample, UsageSeries};
use tokio::time::Instant;

/// Sampling interval, unless the cluster has too many tasks.
const MIN_SAMPLE_INTERVAL: Duration = Duration::from_secs(5);
/// Maximum rate of task samples at the leader. Above 100,000 tasks, nodes sample less often.
const MAX_SAMPLES_PER_SECOND: u32 = 20_000;
/// Number of sampling intervals after which a node's report expires.
const EXPIRY_INTERVALS: u32 = 3;

/// Returns the sampling interval for nodes.
pub fn sample_interval(view: &View) -> Duration {
    let tasks = u32::try_from(view.count::<Task>()).unwrap_or(u32::MAX);
    MIN_SAMPLE_INTERVAL.max(Duration::from_secs(1) * tasks / MAX_SAMPLES_PER_SECOND)
}

/// In-memory usage records. Clones share the same state.
#[derive(Clone, Debug, Default)]
pub struct UsageRecords(Arc<Mutex<Records>>);

/// Usage data. Large values are reference-counted, so that API requests can take a cheap snapshot.
#[derive(Clone, Debug, Default)]
struct Records {
    /// Latest report by node ID.
    reports: HashMap<IdBuf<Node>, Arc<NodeReport>>,
    /// Total usage of each service's tasks.
    services: BTreeMap<IdBuf<Service>, UsageSample>,
}

#[derive(Debug)]
struct NodeReport {
    expires_at: Instant,
    node_usage: UsageSample,
    /// Service ID and usage by task ID.
    tasks: BTreeMap<IdBuf<Task>, (IdBuf<Service>, TaskUsage)>,
}

impl UsageRecords {
    /// Stores a node's report, received at `now`. Tasks that are not assigned to the node
    /// are ignored.
    pub fn add_report(
        &self,
        view: &View,
        node_id: &Id<Node>,
        now: UnixTime,
        node_usage: UsageSample,
        tasks: Vec<TaskUsage>,
    ) {
        let mut assigned = BTreeMap::new();
        for usage in tasks {
            if let Some(task) = view.get::<Task>(Id::new(&usage.task_id))
                && task.node_id() == Some(node_id)
            {
                assigned.insert(task.id().to_owned(), (task.service_id().to_owned(), usage));
            }
        }

        let node_usage = UsageSample { timestamp: Some(now.into()), ..node_usage };
        let report = NodeReport {
            expires_at: Instant::now() + sample_interval(view) * EXPIRY_INTERVALS,
            node_usage,
            tasks: assigned,
        };
        self.0.lock().reports.insert(node_id.to_owned(), Arc::new(report));
    }

    /// Returns the CPU usage in nano-CPUs by task ID, for recently reported tasks of `services`.
    pub fn cpu_by_task(&self, services: &BTreeSet<&Id<Service>>) -> BTreeMap<IdBuf<Task>, u64> {
        let records = self.0.lock();
        let now = Instant::now();
        let reports = records.reports.values().filter(|report| report.expires_at > now);
        let tasks = reports.flat_map(|report| &report.tasks);
        let mut cpu_by_task = BTreeMap::new();
        for (task_id, (service_id, usage)) in tasks {
            if services.contains(&**service_id) {
                cpu_by_task.insert(task_id.clone(), usage.nano_cpus);
            }
        }
        cpu_by_task
    }

    /// Sums the usage by service, and drops expired reports and those of removed nodes.
    fn aggregate(&self, view: &View, now: UnixTime) {
        let mut records = self.0.lock();
        let Records { reports, services } = &mut *records;

        let instant = Instant::now();
        reports.retain(|id, report| report.expires_at > instant && view.get::<Node>(id).is_some());
        *services = sum_by_service(reports.values().map(Arc::as_ref), now);
    }

    /// Builds the response to `request`.
    pub fn query(&self, request: &GetUsageRequest) -> GetUsageResponse {
        // Heartbeats need this lock, so the response is built from a snapshot.
        let records = self.0.lock().clone();

        let mut tasks = Vec::new();
        if request.include_tasks {
            for report in records.reports.values() {
                for (_, usage) in report.tasks.values() {
                    let sample = UsageSample {
                        timestamp: report.node_usage.timestamp,
                        ..task_sample(usage)
                    };
                    tasks.push(UsageSeries { id: usage.task_id.clone(), samples: vec![sample] });
                }
            }
        }

        GetUsageResponse {
            nodes: series(self.node_usage()),
            services: series(records.services),
            tasks,
            ..GetUsageResponse::default()
        }
    }

    /// Returns the current usage by service ID.
    pub fn service_usage(&self) -> BTreeMap<IdBuf<Service>, UsageSample> {
        self.0.lock().services.clone()
    }

    /// Returns the current usage by node ID.
    pub fn node_usage(&self) -> BTreeMap<IdBuf<Node>, UsageSample> {
        self.0.lock().reports.iter().map(|(id, report)| (id.clone(), report.node_usage)).collect()
    }

    /// Returns the highest memory usage of a single task in bytes, by service ID.
    pub fn max_task_memory(&self) -> BTreeMap<IdBuf<Service>, u64> {
        let reports: Vec<_> = self.0.lock().reports.values().cloned().collect();

        let mut maximums: HashMap<&Id<Service>, u64> = HashMap::new();
        for (service, usage) in reports.iter().flat_map(|report| report.tasks.values()) {
            let maximum = maximums.entry(service).or_default();
            *maximum = usage.memory_bytes.max(*maximum);
        }
        maximums.into_iter().map(|(id, bytes)| (id.to_owned(), bytes)).collect()
    }
}

fn task_sample(usage: &TaskUsage) -> UsageSample {
    UsageSample {
        nano_cpus: usage.nano_cpus,
        memory_bytes: usage.memory_bytes,
        rx_rate: usage.rx_rate,
        tx_rate: usage.tx_rate,
        ..UsageSample::default()
    }
}

/// Sums task usage by service.
fn sum_by_service<'a>(
    reports: impl Iterator<Item = &'a NodeReport>,
    now: UnixTime,
) -> BTreeMap<IdBuf<Service>, UsageSample> {
    let mut sums: HashMap<&Id<Service>, UsageSample> = HashMap::new();
    for (service, usage) in reports.flat_map(|report| report.tasks.values()) {
        let sum = sums.entry(service).or_default();
        // Reported values are untrusted and could overflow.
        sum.nano_cpus = sum.nano_cpus.saturating_add(usage.nano_cpus);
        sum.memory_bytes = sum.memory_bytes.saturating_add(usage.memory_bytes);
        sum.rx_rate = sum.rx_rate.saturating_add(usage.rx_rate);
        sum.tx_rate = sum.tx_rate.saturating_add(usage.tx_rate);
    }

    let timestamp = Some(now.into());
    sums.into_iter().map(|(id, sum)| (id.to_owned(), UsageSample { timestamp, ..sum })).collect()
}

fn series<T>(samples: BTreeMap<IdBuf<T>, UsageSample>) -> Vec<UsageSeries> {
    let samples = samples.into_iter();
    samples.map(|(id, sample)| UsageSeries { id: id.into(), samples: vec![sample] }).collect()
}

/// Sums the usage of each service periodically.
pub struct UsageAggregator {
    pub records: UsageRecords,
    pub store: Store,
    pub clock: Clock,
}

impl Controller for UsageAggregator {
    type Input = ();
    const NAME: &'static str = "usage-totals";

    fn is_relevant(_: &Change) -> bool {
        false
    }

    fn inputs(&self, _: &View) -> Jobs<()> {
        Jobs::single()
    }

    fn first_delay(&self, _: &str) -> Duration {
        MIN_SAMPLE_INTERVAL
    }

    async fn run(&self, _: &str, (): ()) -> Result<Next, JobError> {
        self.records.aggregate(&self.store.view(), self.clock.now());
        Ok(Next::after(MIN_SAMPLE_INTERVAL))
    }
}

#[cfg(test)]
mod tests {
    use futures::executor::block_on;
    use swarm_raft_store::StoreError;

    use super::*;

    fn at(seconds: u64) -> UnixTime {
        UnixTime::EPOCH + Duration::from_secs(seconds)
    }

    /// Returns a store with service `web`, its tasks `t1` and `t2` on node `n`, and its task
    /// `other` on another node.
    fn store() -> Store {
        let store = Store::standalone();
        let result = store.transact(UnixTime::EPOCH, |tx| {
            tx.create(Node { id: "n".into(), ..Node::default() })?;
            tx.create(Service { id: "web".into(), ..Service::default() })?;
            for (id, node) in [("t1", "n"), ("t2", "n"), ("other", "m")] {
                let (node_id, service_id) = (node.into(), "web".into());
                tx.create(Task { id: id.into(), node_id, service_id, ..Task::default() })?;
            }
            Ok::<_, StoreError>(())
        });
        block_on(result).unwrap();
        store
    }

    fn task_usage(id: &str, nano_cpus: u64) -> TaskUsage {
        TaskUsage { task_id: id.into(), nano_cpus, memory_bytes: 10, ..TaskUsage::default() }
    }

    fn query(records: &UsageRecords) -> GetUsageResponse {
        records.query(&GetUsageRequest { include_tasks: true })
    }

    #[tokio::test(start_paused = true)]
    async fn sums_task_usage_until_report_expires() {
        let (store, records) = (store(), UsageRecords::default());
        let view = store.view();
        let node = UsageSample { nano_cpus: 9, ..UsageSample::default() };
        let tasks = vec![
            task_usage("t1", 3),
            task_usage("t2", 4),
            task_usage("other", 100),
            task_usage("unknown", 100),
        ];
        records.add_report(&view, Id::new("n"), at(1), node, tasks);
        records.aggregate(&view, at(2));
        let response = query(&records);
        assert_eq!(records.max_task_memory(), BTreeMap::from([(IdBuf::new("web"), 10)]));
        assert_eq!(response.services[0].samples[0].nano_cpus, 7);
        assert_eq!(response.services[0].samples[0].memory_bytes, 20);
        assert_eq!((response.nodes[0].samples[0].nano_cpus, response.tasks.len()), (9, 2));
        let scaled = BTreeSet::from([Id::new("web")]);
        assert_eq!(
            records.cpu_by_task(&scaled),
            BTreeMap::from([(IdBuf::new("t1"), 3), (IdBuf::new("t2"), 4)])
        );
        assert!(records.cpu_by_task(&BTreeSet::from([Id::new("api")])).is_empty());

        tokio::time::advance(MIN_SAMPLE_INTERVAL * EXPIRY_INTERVALS).await;
        assert!(records.cpu_by_task(&scaled).is_empty());
        records.aggregate(&view, at(20));
        assert!(query(&records).services.is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn drops_records_of_removed_objects() {
        let (store, records) = (store(), UsageRecords::default());
        records.add_report(
            &store.view(),
            Id::new("n"),
            UnixTime::EPOCH,
            UsageSample::default(),
            vec![task_usage("t1", 3)],
        );
        records.aggregate(&store.view(), at(1));
        let result = store.transact(UnixTime::EPOCH, |tx| {
            tx.remove::<Service>(Id::new("web"))?;
            tx.remove::<Node>(Id::new("n"))
        });
        result.await.unwrap();
        records.aggregate(&store.view(), at(2));
        assert_eq!(query(&records), GetUsageResponse::default());
    }
}
