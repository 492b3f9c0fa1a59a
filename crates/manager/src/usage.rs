//! What nodes, services and tasks use, as their nodes tell it with heartbeats. It is in the leader's memory only: a new leader
//! knows the present within seconds, and the past from its own beginning on.

mod history;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use swarm_api::time::{from_nanos, to_std};
use swarm_api::{
    GetUsageRequest, GetUsageResponse, Node, Service, Task, TaskUsage, UsageSample, UsageSeries,
};
use swarm_raft_store::{Store, View};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use self::history::History;
use crate::clock::Clock;

/// Time between two samples.
const PERIOD: Duration = Duration::from_secs(5);
/// Tasks whose usage a leader hears of per second: with more than a hundred thousand, nodes measure theirs less often.
const TASKS_PER_SECOND: u32 = 20_000;
/// After so many periods, what a node told last is no longer true.
const TRUE_FOR: u32 = 3;
/// So many nodes, and as many services, have a history: 13 KB each. Of the others only the present is known.
const HISTORIES_MAX: usize = 5_000;

/// Time between two measurements of the nodes.
pub fn period(view: &View) -> Duration {
    let tasks = u32::try_from(view.count::<Task>()).unwrap_or(u32::MAX);
    PERIOD.max(Duration::from_secs(1) * tasks / TASKS_PER_SECOND)
}

/// What is known. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct UsageRecords(Arc<Mutex<Records>>);

/// The large values are shared, so that API requests can take a snapshot cheaply.
#[derive(Clone, Debug, Default)]
struct Records {
    /// What each node told last.
    told: HashMap<String, Arc<Told>>,
    /// The sums of each service's tasks.
    services: BTreeMap<String, UsageSample>,
    histories_of_nodes: BTreeMap<String, Arc<History>>,
    histories_of_services: BTreeMap<String, Arc<History>>,
}

#[derive(Debug)]
struct Told {
    until: Instant,
    node: UsageSample,
    /// By task, with the service.
    tasks: BTreeMap<String, (String, TaskUsage)>,
}

impl UsageRecords {
    /// Notes what a node told at `now` of itself and of its own tasks. What it says of others does not count.
    pub fn note(
        &self,
        view: &View,
        node_id: &str,
        now: i64,
        node: UsageSample,
        tasks: Vec<TaskUsage>,
    ) {
        let own = |usage: TaskUsage| {
            let task = view.get::<Task>(&usage.task_id).filter(|task| task.node_id == node_id)?;
            Some((task.id.clone(), (task.service_id.clone(), usage)))
        };
        let tasks = tasks.into_iter().filter_map(own).collect();
        let node = UsageSample { at: Some(from_nanos(now)), ..node };
        let told = Told { until: Instant::now() + period(view) * TRUE_FOR, node, tasks };
        self.0.lock().told.insert(node_id.to_owned(), Arc::new(told));
    }

    /// Billionths of a CPU by task, for those tasks of these services that were told of lately.
    pub fn loads(&self, services: &BTreeSet<&str>) -> BTreeMap<String, u64> {
        let (records, now) = (self.0.lock(), Instant::now());
        let told = records.told.values().filter(|told| told.until > now);
        let tasks = told.flat_map(|told| told.tasks.values());
        let wanted = tasks.filter(|(service, _)| services.contains(service.as_str()));
        wanted.map(|(_, usage)| (usage.task_id.clone(), usage.nano_cpus)).collect()
    }

    /// Writes down what is used at `now`, and forgets what is gone.
    fn record(&self, view: &View, now: i64) {
        let mut records = self.0.lock();
        let Records { told, services, histories_of_nodes, histories_of_services } = &mut *records;
        let moment = Instant::now();
        told.retain(|id, told| told.until > moment && view.get::<Node>(id).is_some());
        *services = sums(told.values().map(Arc::as_ref), now);
        histories_of_nodes.retain(|id, _| view.get::<Node>(id).is_some());
        histories_of_services.retain(|id, _| view.get::<Service>(id).is_some());
        for (id, told) in told {
            push(histories_of_nodes, id, &told.node);
        }
        for (id, sum) in services {
            push(histories_of_services, id, sum);
        }
    }

    /// Answers with what is known at `now`.
    pub fn answer(&self, request: &GetUsageRequest, now: i64) -> GetUsageResponse {
        // Heartbeats need this lock, so the response is built from a snapshot.
        let records = self.0.lock().clone();
        let back = request.back.as_ref().map(to_std);
        let from = back.map(|back| from_nanos(now).seconds.saturating_sub_unsigned(back.as_secs()));
        let nodes = records.told.iter().map(|(id, told)| (id.clone(), told.node)).collect();
        let tasks = records.told.values().filter(|_| request.tasks);
        let task = |told: &Told, usage: &TaskUsage| UsageSeries {
            id: usage.task_id.clone(),
            samples: vec![UsageSample { at: told.node.at, ..sample_of(usage) }],
        };
        let tasks = tasks.flat_map(|told| told.tasks.values().map(|(_, usage)| task(told, usage)));
        GetUsageResponse {
            nodes: series(&nodes, &records.histories_of_nodes, from),
            services: series(&records.services, &records.histories_of_services, from),
            tasks: tasks.collect(),
        }
    }

    /// The present usage of services by their ids.
    pub fn of_services(&self) -> BTreeMap<String, UsageSample> {
        self.0.lock().services.clone()
    }
}

fn push(histories: &mut BTreeMap<String, Arc<History>>, id: &str, sample: &UsageSample) {
    if let Some(history) = histories.get_mut(id) {
        Arc::make_mut(history).push(sample);
    } else if histories.len() < HISTORIES_MAX {
        Arc::make_mut(histories.entry(id.to_owned()).or_default()).push(sample);
    }
}

fn sample_of(usage: &TaskUsage) -> UsageSample {
    UsageSample {
        nano_cpus: usage.nano_cpus,
        memory_bytes: usage.memory_bytes,
        received_rate: usage.received_rate,
        sent_rate: usage.sent_rate,
        ..UsageSample::default()
    }
}

/// What each service's tasks use together.
fn sums<'a>(told: impl Iterator<Item = &'a Told>, now: i64) -> BTreeMap<String, UsageSample> {
    let mut sums: HashMap<&str, UsageSample> = HashMap::new();
    for (service, usage) in told.flat_map(|told| told.tasks.values()) {
        let sum = sums.entry(service).or_default();
        // A node may say anything.
        sum.nano_cpus = sum.nano_cpus.saturating_add(usage.nano_cpus);
        sum.memory_bytes = sum.memory_bytes.saturating_add(usage.memory_bytes);
        sum.received_rate = sum.received_rate.saturating_add(usage.received_rate);
        sum.sent_rate = sum.sent_rate.saturating_add(usage.sent_rate);
    }
    let at = Some(from_nanos(now));
    sums.into_iter().map(|(id, sum)| (id.to_owned(), UsageSample { at, ..sum })).collect()
}

/// Everything since `from`, in seconds since 1970, or only the newest samples.
fn series(
    newest: &BTreeMap<String, UsageSample>,
    histories: &BTreeMap<String, Arc<History>>,
    from: Option<i64>,
) -> Vec<UsageSeries> {
    let Some(from) = from else {
        let alone = |(id, sample): (&String, &UsageSample)| (id.clone(), vec![*sample]);
        return newest.iter().map(alone).map(|(id, samples)| UsageSeries { id, samples }).collect();
    };
    let ids: BTreeSet<&String> = newest.keys().chain(histories.keys()).collect();
    let known = ids.into_iter().map(|id| {
        let mut samples = histories.get(id).map(|known| known.since(from)).unwrap_or_default();
        if samples.is_empty() {
            samples.extend(newest.get(id));
        }
        UsageSeries { id: id.clone(), samples }
    });
    known.filter(|series| !series.samples.is_empty()).collect()
}

/// Keeps the records until cancelled.
pub async fn run(records: UsageRecords, store: Store, clock: Clock, term: CancellationToken) {
    while term.run_until_cancelled(sleep(PERIOD)).await.is_some() {
        records.record(&store.view(), clock.now_nanos());
    }
}

#[cfg(test)]
mod tests {
    use futures::executor::block_on;
    use swarm_api::time::to_proto;
    use swarm_raft_store::StoreError;

    use super::*;

    const SECOND: i64 = 1_000_000_000;

    /// A store with the node `n`, which has the tasks `t1` and `t2` of the service `web`, and a task `other` elsewhere.
    fn store() -> Store {
        let store = Store::standalone();
        let made = store.transact(0, |tx| {
            tx.create(Node { id: "n".into(), ..Node::default() })?;
            tx.create(Service { id: "web".into(), ..Service::default() })?;
            for (id, node) in [("t1", "n"), ("t2", "n"), ("other", "m")] {
                let (node_id, service_id) = (node.into(), "web".into());
                tx.create(Task { id: id.into(), node_id, service_id, ..Task::default() })?;
            }
            Ok::<_, StoreError>(())
        });
        block_on(made).unwrap();
        store
    }

    fn uses(id: &str, nano_cpus: u64) -> TaskUsage {
        TaskUsage { task_id: id.into(), nano_cpus, memory_bytes: 10, ..TaskUsage::default() }
    }

    fn ask(records: &UsageRecords, back: Option<u64>, now: i64) -> GetUsageResponse {
        let back = back.map(|seconds| to_proto(Duration::from_secs(seconds)));
        records.answer(&GetUsageRequest { back, tasks: true }, now)
    }

    #[tokio::test(start_paused = true)]
    async fn a_service_uses_what_its_tasks_use_until_their_node_falls_silent() {
        let (store, records) = (store(), UsageRecords::default());
        let view = store.view();
        let node = UsageSample { nano_cpus: 9, ..UsageSample::default() };
        let tasks = vec![uses("t1", 3), uses("t2", 4), uses("other", 100), uses("nobody", 100)];
        records.note(&view, "n", SECOND, node, tasks);
        records.record(&view, 2 * SECOND);
        let known = ask(&records, None, 2 * SECOND);
        assert_eq!(known.services[0].samples[0].nano_cpus, 7);
        assert_eq!(known.services[0].samples[0].memory_bytes, 20);
        assert_eq!((known.nodes[0].samples[0].nano_cpus, known.tasks.len()), (9, 2));
        let scaled = BTreeSet::from(["web"]);
        assert_eq!(records.loads(&scaled), BTreeMap::from([("t1".into(), 3), ("t2".into(), 4)]));
        assert!(records.loads(&BTreeSet::from(["api"])).is_empty());

        tokio::time::advance(PERIOD * TRUE_FOR).await;
        assert!(records.loads(&scaled).is_empty());
        records.record(&view, 20 * SECOND);
        assert!(ask(&records, None, 20 * SECOND).services.is_empty());
        assert_eq!(ask(&records, Some(60), 20 * SECOND).services[0].samples.len(), 1);
        assert!(ask(&records, Some(5), 20 * SECOND).services.is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn what_is_removed_is_forgotten() {
        let (store, records) = (store(), UsageRecords::default());
        records.note(&store.view(), "n", 0, UsageSample::default(), vec![uses("t1", 3)]);
        records.record(&store.view(), SECOND);
        let removed = store.transact(0, |tx| {
            tx.remove::<Service>("web")?;
            tx.remove::<Node>("n")
        });
        removed.await.unwrap();
        records.record(&store.view(), 2 * SECOND);
        assert_eq!(ask(&records, Some(60), 2 * SECOND), GetUsageResponse::default());
    }
}
