use swarm_api::id::Id;
use swarm_api::service_spec::Mode;
use swarm_api::time::{UnixTime, to_proto};
use swarm_api::{
    Autoscale, HttpRoute, HttpTraffic, Node, NodeState, ReplicatedMode, ServiceSpec, UpdateState,
};
use swarm_dispatcher::traffic::TrafficReport;

use super::*;

const SECOND: Duration = Duration::from_secs(1);

/// A leader with the nodes `a` and `b`, and a service with one running task and an idle period of
/// five seconds.
struct Leader {
    store: Store,
    traffic: TrafficRecords,
    tracker: IdleTracker,
}

impl Leader {
    async fn new(edit: fn(&mut Service)) -> Self {
        let store = Store::standalone();
        let idle = Some(to_proto(5 * SECOND));
        let spec = Some(ServiceSpec {
            mode: Some(Mode::Replicated(ReplicatedMode { replicas: 1 })),
            autoscale: Some(Autoscale { max: 1, idle, ..Autoscale::default() }),
            routes: vec![HttpRoute::default()],
            ..ServiceSpec::default()
        });
        let mut service = Service { id: "web".into(), spec, ..Service::default() };
        edit(&mut service);
        let result = store.transact(UnixTime::EPOCH, |tx| {
            for id in ["a", "b"] {
                let mut node = Node { id: id.into(), ..Node::default() };
                node.status.get_or_insert_default().set_state(NodeState::NodeReady);
                tx.create(node)?;
            }
            let (service_id, node_id) = ("web".into(), "b".into());
            let mut task = Task { id: "t".into(), service_id, node_id, ..Task::default() };
            task.set_desired_state(TaskState::Running);
            task.status.get_or_insert_default().set_state(TaskState::Running);
            tx.create(task)?;
            tx.create(service.clone())
        });
        result.await.unwrap();
        Self { store, traffic: TrafficRecords::default(), tracker: IdleTracker::default() }
    }

    /// Runs for `seconds`, in which each of `nodes` reports `active` requests in progress. Returns
    /// the replica count.
    async fn run(&mut self, seconds: u32, nodes: &[&str], active: u64) -> u64 {
        let entries = [HttpTraffic { service_id: "web".into(), active, ..HttpTraffic::default() }];
        for _ in 0..seconds {
            tokio::time::advance(SECOND).await;
            for node_id in nodes {
                let report = TrafficReport {
                    node_id: Id::new(node_id),
                    session_id: "s",
                    period: SECOND,
                    entries: &entries,
                };
                self.traffic.add_report(&self.store.view(), &report);
            }
            self.tracker.check(&self.store, &self.traffic, UnixTime::EPOCH).await.unwrap();
        }
        self.service().replicas().unwrap()
    }

    fn service(&self) -> Service {
        self.store.view().get::<Service>(Id::new("web")).cloned().unwrap()
    }
}

#[tokio::test(start_paused = true)]
async fn sleeps_after_the_last_stream_closes() {
    let mut leader = Leader::new(|_| {}).await;
    assert_eq!(leader.run(20, &["a", "b"], 1).await, 1);
    assert_eq!(leader.run(4, &["a", "b"], 0).await, 1);
    assert_eq!(leader.run(1, &["a", "b"], 0).await, 0);
    assert_eq!(leader.service().scale_events[0].node_ids, ["b"]);
    assert_eq!(leader.run(3, &["a", "b"], 0).await, 0);
    assert_eq!(leader.run(1, &["a"], 1).await, 1, "a waiting request wakes the service");
}

#[tokio::test(start_paused = true)]
async fn request_between_the_last_report_and_the_check_keeps_the_service_awake() {
    let mut leader = Leader::new(|_| {}).await;
    assert_eq!(leader.run(5, &["a", "b"], 0).await, 1);
    leader.traffic.mark_active(&leader.service());
    assert_eq!(leader.run(4, &["a", "b"], 0).await, 1);
    assert_eq!(leader.run(1, &["a", "b"], 0).await, 0);
}

#[tokio::test(start_paused = true)]
async fn missing_reports_are_not_idle_time() {
    let mut leader = Leader::new(|_| {}).await;
    assert_eq!(leader.run(20, &[], 0).await, 1);
    assert_eq!(leader.run(20, &["a"], 0).await, 1);
    assert_eq!(leader.run(3, &["a", "b"], 0).await, 1);
    assert_eq!(leader.run(20, &["a"], 0).await, 1);
}

#[tokio::test(start_paused = true)]
async fn stays_awake_during_an_update_or_without_a_route() {
    let edits: [fn(&mut Service); 2] = [
        |s| s.update_status.get_or_insert_default().set_state(UpdateState::UpdatePaused),
        |s| s.spec.get_or_insert_default().routes.clear(),
    ];
    for edit in edits {
        assert_eq!(Leader::new(edit).await.run(20, &["a", "b"], 0).await, 1);
    }
}

#[tokio::test(start_paused = true)]
async fn repeated_wake_commits_once() {
    let mut leader = Leader::new(|_| {}).await;
    assert_eq!(leader.run(10, &["a", "b"], 0).await, 0);
    let (service, version) = (leader.service(), leader.store.view().version());
    for _ in 0..3 {
        wake(&leader.store, &service, UnixTime::EPOCH).await.unwrap();
    }
    assert_eq!(leader.service().replicas(), Some(1));
    assert_eq!(leader.store.view().version(), version + 1);
}
