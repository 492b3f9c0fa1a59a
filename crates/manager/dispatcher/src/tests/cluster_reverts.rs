//! Reverts of all managers, which only the other nodes can notice.

use swarm_api::volume::CLUSTER_REVERTED_LABEL;
use swarm_problem::node::CLUSTER_REVERTED;
use swarm_rpc::StateVersion;

use super::*;

/// Registers node `a`, and returns the version in the response to its first heartbeat.
async fn connect(leader: &TestDispatcher, seen: Option<StateVersion>) -> Option<StateVersion> {
    let request = SessionRequest { seen_version: seen, ..SessionRequest::default() };
    let response = leader.dispatcher.session(request_from("a", request)).await.unwrap();
    let mut messages = response.into_inner();
    let session_id = messages.next().await.unwrap().unwrap().session_id;

    let heartbeat = HeartbeatRequest { session_id, ..HeartbeatRequest::default() };
    leader.dispatcher.heartbeat(request_from("a", heartbeat)).await.unwrap().into_inner().version
}

fn is_reported(leader: &TestDispatcher, world: &World) -> bool {
    let report = leader.dispatcher.node_problems(&world.store.view());
    report.problems.iter().any(|problem| problem.code == CLUSTER_REVERTED.code)
}

#[tokio::test(start_paused = true)]
async fn new_sessions_and_leaders_are_no_revert() {
    let world = World::unversioned(&["a"]);
    let mut seen = None;

    for term in 0..2 {
        let leader = start_dispatcher(&world.store);
        for session in 0..2 {
            world.set_node_label("a", "step", &format!("{term}.{session}"));
            seen = connect(&leader, seen).await;
        }
        assert!(seen.is_some() && !is_reported(&leader, &world));
    }
}

#[tokio::test(start_paused = true)]
async fn version_in_assignments_neither_causes_nor_hides_a_report() {
    let world = World::unversioned(&["a"]);
    let leader = start_dispatcher(&world.store);
    let register = async |seen_version| {
        let request = SessionRequest { seen_version, ..SessionRequest::default() };
        leader.dispatcher.session(request_from("a", request)).await.unwrap().into_inner()
    };

    let mut messages = register(None).await;
    let session_id = messages.next().await.unwrap().unwrap().session_id;
    world.set_node_label("a", "step", "1");
    let changed_at = world.store.view().version();

    let request = swarm_rpc::AssignmentsRequest { session_id, ..Default::default() };
    let response = leader.dispatcher.assignments(request_from("a", request)).await.unwrap();
    let assigned = response.into_inner().next().await.unwrap().unwrap().state_version.unwrap();
    assert!(assigned.index >= changed_at);
    let _second = register(Some(assigned)).await;
    assert!(!is_reported(&leader, &world));

    // Only a former self of this leader can have sent that index in a heartbeat response.
    let _third = register(Some(StateVersion { heartbeat_index: assigned.index, ..assigned })).await;
    assert!(is_reported(&leader, &world));
}

#[tokio::test(start_paused = true)]
async fn revert_is_reported_until_it_is_acknowledged() {
    let world = World::unversioned(&["a"]);
    let leader = start_dispatcher(&world.store);
    let at_snapshot = connect(&leader, None).await.unwrap();
    let lost = StateVersion { index: at_snapshot.index + 1, ..at_snapshot };

    // The reverted managers overtake the lost state before the node connects.
    for step in 0..5 {
        world.set_node_label("a", "step", &step.to_string());
    }
    let seen = connect(&leader, Some(lost)).await;
    drop(leader);

    let leader = start_dispatcher(&world.store);
    assert!(is_reported(&leader, &world));

    world.edit::<Node>("a", |node| {
        let annotations = node.spec.as_mut().unwrap().annotations.as_mut().unwrap();
        annotations.labels.remove(CLUSTER_REVERTED_LABEL);
    });
    connect(&leader, seen).await;
    assert!(!is_reported(&leader, &world));
}
