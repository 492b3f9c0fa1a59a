//! Tests of the client cache against the real API, for clusters with too many tasks to cache.

use swarm_access::managers::Managers;
use swarm_api::time::UnixTime;
use swarm_api::{Cluster, ClusterSpec, Task};
use swarm_client::Client;
use swarm_client::cache::{Cache, Coverage, Focus, Selection, Subscription, TaskSource};
use swarm_control::Control;
use swarm_control::watch::WatchService;
use swarm_raft_store::{StoreError, Transaction};
use swarm_rpc::watch_server::WatchServer;

use super::*;

async fn write(store: &Store, body: impl FnMut(&mut Transaction) -> Result<(), StoreError> + Send) {
    store.transact(UnixTime::EPOCH, body).await.unwrap();
}

/// Creates a service with `replicas` replicas and `tasks` tasks on the node with the same number.
async fn create(store: &Store, number: usize, replicas: usize, tasks: usize) {
    let task = |slot: usize| Task {
        id: format!("t{number}x{slot}"),
        service_id: service_name(number),
        node_id: node_id(number),
        ..Task::default()
    };
    write(store, |tx| {
        tx.create(service(number, replicas))?;
        (0..tasks).try_for_each(|slot| tx.create(task(slot)))
    })
    .await;
}

async fn wait_until(
    updates: &mut Subscription,
    cache: &mut Cache,
    is_met: impl Fn(&Cache) -> bool,
) {
    let wait = async {
        while !is_met(cache) {
            cache.apply(updates.next().await, Instant::now());
        }
    };
    tokio::time::timeout(Duration::from_secs(120), wait).await.unwrap();
}

#[tokio::test]
async fn cache_of_a_growing_cluster_keeps_only_the_tasks_in_focus() {
    let store = Store::standalone();
    let annotations = Some(Annotations { name: "default".into(), ..Annotations::default() });
    let spec = Some(ClusterSpec { annotations, ..ClusterSpec::default() });
    let cluster = Cluster { id: CLUSTER_ID.into(), spec, ..Cluster::default() };
    write(&store, |tx| tx.create(cluster.clone())).await;
    create(&store, 0, 2, 2).await;
    create(&store, 1, 3, 3).await;
    let control = Control::new(store.clone(), Managers::Standalone, Clock::system());
    let watch = WatchServer::new(WatchService::new(store.clone(), Managers::Standalone));
    let client = Client::in_process(crate::api::control_routes(control).add_service(watch));
    let (focus, cache) = (Focus::default(), &mut Cache::default());
    let updates = &mut Subscription::with_focus(client.into(), Selection::Cluster, focus.clone());
    wait_until(updates, cache, |cache| cache.tasks.len() == 5).await;
    assert!(cache.has_all_tasks());

    create(&store, 2, 20_000, 20_000).await;
    wait_until(updates, cache, |cache| !cache.has_all_tasks()).await;
    assert_eq!((cache.tasks.len(), cache.replica_totals()), (0, (0, 20_005)));

    let sources = [
        TaskSource::Service(service_name(0)),
        TaskSource::Task("t1x0".into()),
        TaskSource::Task("missing".into()),
        TaskSource::Service(service_name(2)),
    ];
    let guards = sources.clone().map(|source| focus.add(source));
    wait_until(updates, cache, |cache| cache.coverage(&sources[3]) != Coverage::Loading).await;
    let (complete, too_large) = (Coverage::Complete, Coverage::TooLarge);
    assert_eq!(sources.map(|s| cache.coverage(&s)), [complete, complete, complete, too_large]);
    assert_eq!(cache.tasks.keys().collect::<Vec<_>>(), ["t0x0", "t0x1", "t1x0"]);

    drop(guards);
    let _node = focus.add(TaskSource::Node(node_id(1)));
    create(&store, 3, 1, 0).await;
    let is_current = |cache: &Cache| cache.services.len() == 4 && cache.statuses.len() == 4;
    wait_until(updates, cache, |cache| is_current(cache) && cache.tasks.contains_key("t1x2")).await;
    assert_eq!(cache.tasks.keys().collect::<Vec<_>>(), ["t1x0", "t1x1", "t1x2"]);
}
