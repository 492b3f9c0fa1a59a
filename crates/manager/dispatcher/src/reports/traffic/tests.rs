use swarm_api::id::Id;
use swarm_api::time::UnixTime;
use swarm_api::{Annotations, Cluster, ClusterSpec, HttpRoute, HttpSettings, ServiceSpec};
use swarm_raft_store::{Store, StoreError};
use tokio::time::advance;

use super::*;

const SECOND: Duration = Duration::from_secs(1);

/// Returns a store with the proxy nodes `a` and `b`, the node `other`, the routed service `web` and
/// the service `db`.
async fn store() -> Store {
    let store = Store::standalone();
    let result = store.transact(UnixTime::EPOCH, |tx| {
        let constraints = vec!["node.id!=other".to_owned()];
        let http = Some(HttpSettings { constraints, ..HttpSettings::default() });
        let annotations = Some(Annotations { name: "default".into(), ..Annotations::default() });
        let spec = Some(ClusterSpec { annotations, http, ..ClusterSpec::default() });
        tx.create(Cluster { id: "cluster".into(), spec, ..Cluster::default() })?;
        for id in ["a", "b", "other"] {
            let mut node = Node { id: id.into(), ..Node::default() };
            node.status.get_or_insert_default().set_state(swarm_api::NodeState::NodeReady);
            tx.create(node)?;
        }
        let routes = vec![HttpRoute::default()];
        let spec = Some(ServiceSpec { routes, ..ServiceSpec::default() });
        let step_started_at = Some(Default::default());
        let state = swarm_api::CanaryState {
            spec_version: 100,
            percent: 10,
            step_started_at,
            ..Default::default()
        };
        let web = Service { id: "web".into(), spec, spec_version: 100, ..Service::default() };
        tx.create(Service { canary: Some(state), ..web })?;
        tx.create(Service { id: "db".into(), ..Service::default() })?;
        Ok::<_, StoreError>(())
    });
    result.await.unwrap();
    store
}

fn entry(service: &str, spec_version: u64, requests: u64, errors: u64) -> HttpTraffic {
    let service_id = service.to_owned();
    HttpTraffic { service_id, spec_version, requests, errors, ..HttpTraffic::default() }
}

fn report(records: &TrafficRecords, store: &Store, node_id: &str, entries: &[HttpTraffic]) {
    let report =
        TrafficReport { node_id: Id::new(node_id), session_id: "first", period: SECOND, entries };
    records.add_report(&store.view(), &report);
}

#[tokio::test(start_paused = true)]
async fn sums_the_reports_of_all_proxies() {
    let (store, records) = (store().await, TrafficRecords::default());
    for _ in 0..20 {
        advance(SECOND).await;
        report(&records, &store, "a", &[entry("web", 100, 30, 3)]);
        report(&records, &store, "b", &[HttpTraffic { active: 2, ..entry("web", 0, 10, 0) }]);
    }
    let expected = TrafficRate { requests_per_second: 40.0, errors_per_second: 3.0, active: 2 };
    assert_eq!(records.rates()[Id::new("web")], expected);
    advance(MIN_RATE_WINDOW).await;
    assert_eq!(records.rates()[Id::new("web")], TrafficRate::default());
}

#[tokio::test(start_paused = true)]
async fn recent_counts_end_with_time_or_with_a_new_spec() {
    let (store, records) = (store().await, TrafficRecords::default());
    let web = store.view().get::<Service>(Id::new("web")).unwrap().clone();
    let recent = |service: &Service| {
        let counts = records.recent_counts(service);
        (counts.requests, counts.errors)
    };

    // The tasks of a service that was never updated have version 0.
    report(&records, &store, "a", &[entry("web", 100, 5, 4), entry("web", 0, 3, 3)]);
    advance(RECENT_PERIOD / 2).await;
    // Version 101 was rolled back.
    report(&records, &store, "b", &[entry("web", 100, 2, 1), entry("web", 101, 9, 9)]);
    assert_eq!(recent(&web), (10, 8));
    assert_eq!(recent(&Service { spec_version: 101, ..web.clone() }), (0, 0));

    advance(RECENT_PERIOD / 2).await;
    assert_eq!(recent(&web), (2, 1));
}

#[tokio::test(start_paused = true)]
async fn errors_of_a_release_count_only_once_a_task_has_been_ready() {
    let (store, records) = (store().await, TrafficRecords::default());
    let mut web = store.view().get::<Service>(Id::new("web")).unwrap().clone();
    web.update_status.get_or_insert_default().set_state(swarm_api::UpdateState::Updating);
    store.transact::<_, StoreError>(UnixTime::EPOCH, |tx| tx.update(web.clone())).await.unwrap();

    report(&records, &store, "a", &[entry("web", 100, 50, 50), entry("web", 0, 7, 1)]);
    let traffic = records.release(&web);
    assert_eq!((traffic.new.errors, traffic.old.requests, traffic.failing_for), (0, 7, None));

    let ready = swarm_api::Task {
        id: "ready".into(),
        service_id: "web".into(),
        spec_version: 100,
        running_since: Some(UnixTime::EPOCH.into()),
        ..Default::default()
    };
    store.transact::<_, StoreError>(UnixTime::EPOCH, |tx| tx.create(ready.clone())).await.unwrap();
    report(&records, &store, "a", &[entry("web", 100, 5, 5)]);
    assert_eq!(records.release(&web).new, RequestCounts { requests: 5, errors: 5 });
}

#[tokio::test(start_paused = true)]
async fn errors_of_a_release_are_separate_from_its_warm_up_and_end_with_successes() {
    let (store, records) = (store().await, TrafficRecords::default());
    let web = store.view().get::<Service>(Id::new("web")).unwrap().clone();

    report(&records, &store, "a", &[entry("web", 100, 50, 50), entry("web", 0, 7, 1)]);
    advance(SECOND * 9).await;
    let traffic = records.release(&web);
    assert_eq!((traffic.new.errors, traffic.old.requests), (50, 7));
    assert_eq!(traffic.failing_for, Some(SECOND * 9));

    report(&records, &store, "b", &[entry("web", 100, 100, 1)]);
    assert_eq!(records.release(&web).latest, RequestCounts { requests: 100, errors: 1 });

    advance(SECOND * 5).await;
    report(&records, &store, "b", &[entry("web", 100, 20, 0)]);
    let traffic = records.release(&web);
    assert_eq!(traffic.new, RequestCounts { requests: 170, errors: 51 });
    assert_eq!(traffic.failing_for, None);
}

#[tokio::test(start_paused = true)]
async fn canary_step_counts_requests_only_while_they_are_split() {
    let (store, records) = (store().await, TrafficRecords::default());
    let step = StepId::of(store.view().get(Id::new("web")).unwrap()).unwrap();
    report(&records, &store, "a", &[entry("web", 0, 7, 0)]);
    let result = store.transact::<_, StoreError>(UnixTime::EPOCH, |tx| {
        let mut service = tx.view().get::<Service>(Id::new("web")).unwrap().clone();
        service.canary.as_mut().unwrap().percent = 0;
        tx.update(service)
    });
    result.await.unwrap();
    report(&records, &store, "a", &[entry("web", 0, 100, 0)]);
    assert_eq!(records.canary_counts(Id::new("web"), step)[0].stable.requests, 7);
}

#[tokio::test(start_paused = true)]
async fn limits_hostile_reports() {
    let (store, records) = (store().await, TrafficRecords::default());
    report(&records, &store, "other", &[entry("web", 100, 1, 1)]);
    report(&records, &store, "a", &[entry("db", 0, 1, 1), entry("unknown", 0, 1, 1)]);
    assert!(records.rates().is_empty());

    let versions: Vec<_> = (1..100).map(|v| entry("web", v, u64::MAX, u64::MAX)).collect();
    report(&records, &store, "a", &versions);
    let latency_buckets = vec![u64::MAX; 1000];
    report(&records, &store, "a", &[HttpTraffic { latency_buckets, ..entry("web", 100, 5, 9) }]);
    let step = StepId::of(store.view().get(Id::new("web")).unwrap()).unwrap();
    let [VersionCounts { stable, canary }] = records.canary_counts(Id::new("web"), step)[..] else {
        panic!()
    };
    assert_eq!((canary.errors, canary.latency_buckets.iter().sum::<u64>()), (5, 5));
    assert_eq!(stable.requests, 0, "other versions should not count as stable");
}

#[tokio::test(start_paused = true)]
async fn coverage_requires_uninterrupted_reports_of_every_proxy() {
    let (store, records) = (store().await, TrafficRecords::default());
    report(&records, &store, "a", &[]);
    assert_eq!(records.coverage(&store.view()), None);
    advance(SECOND).await;
    let from = Instant::now();
    report(&records, &store, "b", &[]);
    advance(SECOND).await;
    report(&records, &store, "a", &[]);
    assert_eq!(records.coverage(&store.view()), Some(Coverage { from, until: from }));

    let entries = [entry("web", 100, 1000, 0)];
    let reconnected = TrafficReport {
        node_id: Id::new("b"),
        session_id: "second",
        period: SECOND,
        entries: &entries,
    };
    records.add_report(&store.view(), &reconnected);
    let now = Instant::now();
    assert_eq!(records.coverage(&store.view()), Some(Coverage { from: now, until: now }));
    assert_eq!(records.last_active(Id::new("web")), Some(now));
    assert_eq!(records.rates()[Id::new("web")], TrafficRate::default(), "a backlog is not a rate");
}
