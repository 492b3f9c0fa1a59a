//! Resource usage of nodes, services and tasks, reported with heartbeats. The data is held only in
//! the leader's memory: a new leader has current values within seconds, but no history from before
//! its election.

mod history;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use swarm_api::id::{Id, IdBuf};
use swarm_api::time::{UnixTime, to_std};
use swarm_api::{Node, Service, Task};
use swarm_controller::clock::Clock;
use swarm_controller::{Controller, JobError, Jobs, Next};
use swarm_raft_store::{Change, Store, View};
use swarm_rpc::{GetUsageRequest, GetUsageResponse, TaskUsage, UsageSample, UsageSeries};
use tokio::time::Instant;

use self::history::History;

/// Sampling interval, unless the cluster has too many tasks.
const MIN_SAMPLE_INTERVAL: Duration = Duration::from_secs(5);
/// Maximum rate of task samples at the leader. Above 100,000 tasks, nodes sample less often.
const MAX_SAMPLES_PER_SECOND: u32 = 20_000;
/// Number of sampling intervals after which a node's report expires.
const EXPIRY_INTERVALS: u32 = 3;
/// Maximum number of node histories. The same limit applies to service histories. A history takes
/// 13 KB, and any further objects have only current values.
const MAX_HISTORIES: usize = 5_000;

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
    node_histories: Histories<Node>,
    service_histories: Histories<Service>,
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

    /// Appends the current usage to the histories and drops expired reports and deleted objects.
    fn update_histories(&self, view: &View, now: UnixTime) {
        let mut records = self.0.lock();
        let Records { reports, services, node_histories, service_histories } = &mut *records;

        let instant = Instant::now();
        reports.retain(|id, report| report.expires_at > instant && view.get::<Node>(id).is_some());
        *services = sum_by_service(reports.values().map(Arc::as_ref), now);

        node_histories.retain(|id, _| view.get::<Node>(id).is_some());
        service_histories.retain(|id, _| view.get::<Service>(id).is_some());
        for (id, report) in reports {
            push_to_history(node_histories, id, &report.node_usage);
        }
        for (id, sum) in services {
            push_to_history(service_histories, id, sum);
        }
    }

    /// Builds the response to `request` at time `now`.
    pub fn query(&self, request: &GetUsageRequest, now: UnixTime) -> GetUsageResponse {
        // Heartbeats need this lock, so the response is built from a snapshot.
        let records = self.0.lock().clone();
        let window = request.window.as_ref().map(to_std);
        let from = window.map(|window| now - Duration::from_secs(window.as_secs()));
        let nodes =
            records.reports.iter().map(|(id, report)| (id.clone(), report.node_usage)).collect();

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
            nodes: series(&nodes, &records.node_histories, from),
            services: series(&records.services, &records.service_histories, from),
            tasks,
            ..GetUsageResponse::default()
        }
    }

    /// Returns the current usage by service ID.
    pub fn service_usage(&self) -> BTreeMap<IdBuf<Service>, UsageSample> {
        self.0.lock().services.clone()
    }
}

type Histories<T> = BTreeMap<IdBuf<T>, Arc<History>>;

fn push_to_history<T>(histories: &mut Histories<T>, id: &Id<T>, sample: &UsageSample) {
    if let Some(history) = histories.get_mut(id) {
        Arc::make_mut(history).push(sample);
    } else if histories.len() < MAX_HISTORIES {
        Arc::make_mut(histories.entry(id.to_owned()).or_default()).push(sample);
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

/// Returns one series per object, with its samples since `from`. The series has only the newest
/// sample if `from` is `None`, or if the object has no history in that period.
fn series<T>(
    newest: &BTreeMap<IdBuf<T>, UsageSample>,
    histories: &Histories<T>,
    from: Option<UnixTime>,
) -> Vec<UsageSeries> {
    let Some(from) = from else {
        return newest
            .iter()
            .map(|(id, sample)| UsageSeries { id: id.to_string(), samples: vec![*sample] })
            .collect();
    };

    let ids: BTreeSet<&IdBuf<T>> = newest.keys().chain(histories.keys()).collect();
    let mut series = Vec::new();
    for id in ids {
        let mut samples = histories.get(id).map(|history| history.since(from)).unwrap_or_default();
        if samples.is_empty() {
            samples.extend(newest.get(id));
        }
        if !samples.is_empty() {
            series.push(UsageSeries { id: id.to_string(), samples });
        }
    }
    series
}

/// Adds the current usage to the histories periodically.
pub struct UsageRecorder {
    pub records: UsageRecords,
    pub store: Store,
    pub clock: Clock,
}

impl Controller for UsageRecorder {
    type Input = ();
    const NAME: &'static str = "usage-history";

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
        self.records.update_histories(&self.store.view(), self.clock.now());
        Ok(Next::after(MIN_SAMPLE_INTERVAL))
    }
}

#[cfg(test)]
mod tests {
    use futures::executor::block_on;
    use swarm_api::time::to_proto;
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

    fn query(records: &UsageRecords, window: Option<u64>, now: UnixTime) -> GetUsageResponse {
        let window = window.map(|seconds| to_proto(Duration::from_secs(seconds)));
        records.query(&GetUsageRequest { window, include_tasks: true }, now)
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
        records.update_histories(&view, at(2));
        let response = query(&records, None, at(2));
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
        records.update_histories(&view, at(20));
        assert!(query(&records, None, at(20)).services.is_empty());
        assert_eq!(query(&records, Some(60), at(20)).services[0].samples.len(), 1);
        assert!(query(&records, Some(5), at(20)).services.is_empty());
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
        records.update_histories(&store.view(), at(1));
        let result = store.transact(UnixTime::EPOCH, |tx| {
            tx.remove::<Service>(Id::new("web"))?;
            tx.remove::<Node>(Id::new("n"))
        });
        result.await.unwrap();
        records.update_histories(&store.view(), at(2));
        assert_eq!(query(&records, Some(60), at(2)), GetUsageResponse::default());
    }
}
