//! The conditions and the steps of a reboot, on a store without nodes behind it.

use swarm_api::id::Id;
use swarm_api::time::UnixTime;
use swarm_control::ControlContext;
use swarm_control::testing::{create_service, spec, test_context};
use swarm_rpc::prelude::*;

use super::conditions::{Obstacle, check};
use super::controller::{Step, apply};
use super::{control, stored_reboot};
use crate::plan::{self, Member, PlanError, Role};

struct Fixture {
    context: ControlContext,
    members: Vec<Member>,
}

impl Fixture {
    /// Returns a cluster with the leader `a`, the follower `b` and the worker `c`.
    async fn new() -> Self {
        let mut fixture = Self { context: test_context().await, members: Vec::new() };
        for (id, role) in [("a", Role::Leader), ("b", Role::Follower), ("c", Role::Worker)] {
            let status = NodeStatus { state: NodeState::NodeReady.into(), ..Default::default() };
            let node = Node { id: id.into(), status: Some(status), ..Node::default() };
            let store = &fixture.context.store;
            store.transact(UnixTime::EPOCH, |tx| tx.create(node.clone())).await.unwrap();

            let version = Some("0.2.0".parse().unwrap());
            let member = Member { id: id.into(), name: id.into(), role, version, is_healthy: true };
            fixture.members.push(member);
        }
        fixture
    }

    fn plan(&self, request: &RebootRequest) -> Result<ClusterReboot, String> {
        let planned = control::new_reboot(&self.context.store.view(), &self.members, request);
        planned.map_err(|error| error.to_string())
    }

    /// Returns the stored reboot after `step`.
    async fn take(&self, reboot: &ClusterReboot, step: Step) -> ClusterReboot {
        let write =
            self.context.write(|tx| apply(tx, reboot.clone(), step.clone(), UnixTime::EPOCH));
        write.await.unwrap();
        stored_reboot(&self.context.store.view()).unwrap().clone()
    }

    /// Starts a reboot of all nodes, and drains the first one.
    async fn drain(&self) -> ClusterReboot {
        self.take(&self.plan(&RebootRequest::default()).unwrap(), Step::Drain).await
    }

    fn check(&self, reboot: &ClusterReboot) -> Result<(), Obstacle> {
        check(&self.context.store.view(), &self.members, reboot)
    }

    fn worker(&self) -> Node {
        self.context.store.view().get::<Node>(Id::new("c")).unwrap().clone()
    }

    async fn edit_worker(&self, edit: impl FnOnce(&mut Node)) {
        let mut node = self.worker();
        edit(&mut node);
        self.context.store.transact(UnixTime::EPOCH, |tx| tx.update(node.clone())).await.unwrap();
    }

    async fn set_availability(&self, availability: NodeAvailability) {
        self.edit_worker(|node| node.spec.get_or_insert_default().set_availability(availability))
            .await;
    }
}

#[tokio::test]
async fn workers_are_first_and_the_leader_is_last() {
    let fixture = Fixture::new().await;
    assert_eq!(fixture.plan(&RebootRequest::default()).unwrap().node_ids, ["c", "b", "a"]);

    let request = RebootRequest { nodes: vec!["a".into(), "c".into()], ..Default::default() };
    assert_eq!(fixture.plan(&request).unwrap().node_ids, ["c", "a"]);
}

#[tokio::test]
async fn needs_all_nodes_and_all_services_that_are_not_ignored() {
    let mut fixture = Fixture::new().await;
    let mut reboot = fixture.plan(&RebootRequest::default()).unwrap();
    create_service(&fixture.context, spec("web")).await.unwrap();

    let error = fixture.plan(&RebootRequest::default()).unwrap_err();
    assert!(error.contains("(web)") && error.contains("--ignore-service"), "{error}");
    assert!(matches!(fixture.check(&reboot), Err(Obstacle::Pending(_))));

    let request = RebootRequest { ignored_services: vec!["web".into()], ..Default::default() };
    reboot = fixture.plan(&request).unwrap();
    assert_eq!(fixture.check(&reboot), Ok(()));

    // The quorum must still be complete when the drain has ended.
    reboot = fixture.take(&reboot, Step::Drain).await;
    fixture.members[1].is_healthy = false;
    let reason = "not all nodes are ready and reachable (b)".to_owned();
    assert_eq!(fixture.check(&reboot), Err(Obstacle::Pending(reason)));
}

#[tokio::test]
async fn node_gets_its_availability_back() {
    use NodeAvailability::{Active, Drain, Pause};
    for availability in [Active, Pause, Drain] {
        let fixture = Fixture::new().await;
        fixture.set_availability(availability).await;

        let mut reboot = fixture.drain().await;
        assert_eq!(fixture.worker().is_in_maintenance(), availability != Drain);
        let view = fixture.context.store.view();
        assert_eq!(plan::check_idle(view.cluster().unwrap()), Err(PlanError::Rebooting));

        for step in [Step::Reboot("boot".into()), Step::Activate] {
            reboot = fixture.take(&reboot, step).await;
        }
        assert_eq!(fixture.worker().availability(), availability);
        assert!(!fixture.worker().is_in_maintenance());
        assert_eq!(reboot.remaining_ids(), ["b", "a"]);
    }
}

#[tokio::test]
async fn failure_keeps_only_an_absent_node_in_maintenance() {
    for (state, stays) in [(NodeState::NodeReady, false), (NodeState::NodeDown, true)] {
        let fixture = Fixture::new().await;
        let reboot = fixture.drain().await;
        fixture.edit_worker(|node| node.status.get_or_insert_default().set_state(state)).await;

        let failed = fixture.take(&reboot, Step::Fail("timed out".into())).await;
        assert_eq!(failed.state(), UpgradeState::Failed);
        assert_eq!(fixture.worker().is_in_maintenance(), stays);
        assert_eq!(failed.error.contains("stays drained"), stays);
    }
}

#[tokio::test]
async fn stops_after_an_activation_or_a_recovery() {
    let fixture = Fixture::new().await;
    let reboot = fixture.drain().await;
    assert_eq!(fixture.check(&reboot), Ok(()));

    let recovered = ClusterReboot { recovery_id: 1, ..reboot.clone() };
    assert!(matches!(fixture.check(&recovered), Err(Obstacle::Fatal(_))));
    fixture.set_availability(NodeAvailability::Active).await;
    assert!(matches!(fixture.check(&reboot), Err(Obstacle::Fatal(_))));
}

#[tokio::test]
async fn cancel_ends_the_drain_of_the_current_node() {
    let fixture = Fixture::new().await;
    assert!(control::cancel(&fixture.context, CancelRebootRequest {}).await.is_err());

    fixture.drain().await;
    control::cancel(&fixture.context, CancelRebootRequest {}).await.unwrap();
    let canceled = stored_reboot(&fixture.context.store.view()).unwrap().clone();
    assert_eq!(canceled.node_ids, ["c"]);

    fixture.take(&canceled, Step::Complete).await;
    assert_eq!(fixture.worker().availability(), NodeAvailability::Active);
}
