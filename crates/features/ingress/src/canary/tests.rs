use swarm_api::id::Id;
use swarm_api::time::UnixTime;
use swarm_api::{
    CanaryConfig, CanaryState, HttpRoute, HttpTraffic, Node, ServiceSpec, UpdateState, UpdateStatus,
};
use swarm_dispatcher::traffic::TrafficReport;
use swarm_problem::Check;
use swarm_raft_store::StoreError;
use tokio::time::advance;

use super::*;

const INTERVAL: Duration = Duration::from_secs(60);

/// Returns a store with one node and the service `web`, whose version 2 receives the share of the
/// first step.
async fn store(state: UpdateState) -> Store {
    let spec = ServiceSpec {
        routes: vec![HttpRoute::default()],
        canary: Some(CanaryConfig::standard()),
        ..ServiceSpec::default()
    };
    let step_started_at = Some(Default::default());
    let canary =
        CanaryState { spec_version: 2, percent: 10, step_started_at, ..Default::default() };
    let service = Service {
        id: "web".into(),
        spec: Some(spec),
        spec_version: 2,
        previous_spec_version: 1,
        canary: Some(canary),
        update_status: Some(UpdateStatus { state: state.into(), ..UpdateStatus::default() }),
        ..Service::default()
    };
    let store = Store::standalone();
    let result = store.transact::<_, StoreError>(UnixTime::EPOCH, |tx| {
        tx.create(Node { id: "a".into(), ..Node::default() })?;
        tx.create(service.clone())
    });
    result.await.unwrap();
    store
}

async fn new_leader(store: &Store) -> CanaryAnalyzer {
    let (traffic, statuses) = (TrafficRecords::default(), CanaryStatuses::default());
    let analyzer = CanaryAnalyzer::new(store.clone(), Clock::system(), traffic, statuses);
    analyzer.run("web", ()).await.unwrap();
    analyzer
}

impl CanaryAnalyzer {
    /// Reports 1000 requests to the new version, of which `errors` fail.
    fn report(&self, errors: u64) {
        self.report_with_latency(errors, 0);
    }

    /// Like [`Self::report`], with the latency bucket of the new version's requests.
    fn report_with_latency(&self, errors: u64, bucket: usize) {
        let entries = [(1, 9000, 0), (2, 1000, errors)].map(|(spec_version, requests, errors)| {
            let mut latency_buckets = vec![0; if spec_version == 2 { bucket } else { 0 }];
            latency_buckets.push(requests);
            let service_id = "web".into();
            HttpTraffic {
                service_id,
                spec_version,
                requests,
                errors,
                latency_buckets,
                ..Default::default()
            }
        });
        let report = TrafficReport {
            node_id: Id::new("a"),
            session_id: "s",
            period: INTERVAL,
            entries: &entries,
        };
        self.traffic.add_report(&self.store.view(), &report);
    }

    async fn verdict_after(&self, time: Duration) -> Option<CanaryVerdict> {
        advance(time).await;
        self.run("web", ()).await.unwrap();
        let state = self.store.view().get::<Service>(Id::new("web"))?.canary.clone()?;
        state.verdict.map(|_| state.verdict())
    }
}

#[tokio::test(start_paused = true)]
async fn new_leader_measures_the_step_again() {
    let store = store(UpdateState::Updating).await;
    let first = new_leader(&store).await;
    first.report(0);
    assert_eq!(first.verdict_after(INTERVAL / 2).await, None);
    let view = store.view();
    let status = first.statuses.get(&view, view.get(Id::new("web")).unwrap()).unwrap();
    assert_eq!((status.canary.unwrap().requests, status.errors()), (1000, CanaryVerdict::Pass));

    let second = new_leader(&store).await;
    assert_eq!(second.verdict_after(INTERVAL).await, None);
    second.report(0);
    assert_eq!(second.verdict_after(Duration::ZERO).await, Some(CanaryVerdict::Pass));
}

#[tokio::test(start_paused = true)]
async fn paused_release_can_only_fail() {
    let store = store(UpdateState::UpdatePaused).await;
    assert_eq!(problems::StalledCanaries.problems(&store.view(), UnixTime::EPOCH).len(), 1);
    let leader = new_leader(&store).await;
    leader.report(0);
    assert_eq!(leader.verdict_after(INTERVAL).await, None);
    leader.report(200);
    assert_eq!(leader.verdict_after(Duration::ZERO).await, Some(CanaryVerdict::Fail));
}

#[tokio::test(start_paused = true)]
async fn higher_latency_fails_only_in_a_second_measurement() {
    const SLOW: usize = 30;
    for (bucket, expected) in [(SLOW, CanaryVerdict::Fail), (0, CanaryVerdict::Pass)] {
        let store = store(UpdateState::Updating).await;
        let leader = new_leader(&store).await;
        leader.report_with_latency(0, SLOW);
        assert_eq!(leader.verdict_after(INTERVAL).await, None);
        leader.report_with_latency(0, bucket);
        assert_eq!(leader.verdict_after(Duration::ZERO).await, None);
        assert_eq!(leader.verdict_after(INTERVAL).await, Some(expected));
    }
}
