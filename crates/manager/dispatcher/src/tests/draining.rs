//! A stopping task waits until no node routes new connections to it.

use futures::FutureExt;
use swarm_api::id::Id;
use swarm_orchestrator::testing::publish_port;
use swarm_rpc::{AwaitDrainedRequest, AwaitDrainedResponse, NetworksAppliedRequest};

use super::*;

/// Creates a service with a published port and one task on `a`.
fn world_with_published_port() -> World {
    let mut world = World::unversioned(&["a"]);
    world.create_service("web", 1, |spec| publish_port(spec, 80, 8080));
    world.converge();
    world.add_node("b");
    world.run_passes();
    world
}

impl TestDispatcher {
    async fn ack_networks_applied(&self, agent: &Agent, version: u64) {
        let session_id = agent.session_id.clone();
        let request = NetworksAppliedRequest { session_id, version, ..Default::default() };
        let request = request_from(&agent.node_id, request);
        self.dispatcher.networks_applied(request).await.unwrap();
    }

    async fn await_drained(
        &self,
        agent: &Agent,
        network: &str,
    ) -> Result<AwaitDrainedResponse, Status> {
        let request = AwaitDrainedRequest {
            session_id: agent.session_id.clone(),
            service_id: "web".into(),
            network_ids: vec![network.into()],
            task_id: String::new(),
        };
        let response = self.dispatcher.await_drained(request_from(&agent.node_id, request)).await?;
        Ok(response.into_inner())
    }
}

/// Reads all pending messages from the stream and returns the latest version.
async fn latest_version(stream: &mut ReceiverStream<Result<AssignmentsMessage, Status>>) -> u64 {
    let mut version = stream.next().await.unwrap().unwrap().results_in;
    sleep_secs(0.1).await;
    while let Some(Some(Ok(message))) = stream.next().now_or_never() {
        version = message.results_in;
    }
    version
}

#[tokio::test(start_paused = true)]
async fn drain_waits_for_all_nodes_to_apply() {
    let world = world_with_published_port();
    let leader = start_dispatcher(&world.store);
    let (a, b) = (leader.open_session("a").await, leader.open_session("b").await);
    let (mut stream_a, mut stream_b) = (leader.assignments(&a).await, leader.assignments(&b).await);
    leader.ack_networks_applied(&a, latest_version(&mut stream_a).await).await;
    leader.ack_networks_applied(&b, latest_version(&mut stream_b).await).await;
    // No change is pending, so the call returns without waiting for an acknowledgment.
    leader.await_drained(&a, "ingress").await.unwrap();
    let task = world.store.view().tasks_by_service(Id::new("web")).next().unwrap().id.clone();
    world.edit::<Task>(&task, |t| t.set_desired_state(TaskState::Shutdown));
    let start = tokio::time::Instant::now();
    let waiting = async {
        leader.await_drained(&a, "ingress").await.unwrap();
        start.elapsed()
    };
    let applying = async {
        leader.ack_networks_applied(&a, latest_version(&mut stream_a).await).await;
        let version = latest_version(&mut stream_b).await;
        sleep_secs(1.0).await;
        // Acknowledging an earlier version does not cover this change.
        leader.ack_networks_applied(&b, version - 1).await;
        sleep_secs(1.0).await;
        leader.ack_networks_applied(&b, version).await;
    };
    let (waited, ()) = tokio::join!(waiting, applying);
    assert!(waited >= Duration::from_secs(2), "{waited:?}");
}

#[tokio::test(start_paused = true)]
async fn drain_skips_down_and_unrelated_nodes() {
    let world = world_with_published_port();
    let leader = start_dispatcher(&world.store);
    let (a, b) = (leader.open_session("a").await, leader.open_session("b").await);
    let (mut stream_a, _stream_b) = (leader.assignments(&a).await, leader.assignments(&b).await);
    leader.ack_networks_applied(&a, latest_version(&mut stream_a).await).await;
    // No node is on that network.
    leader.await_drained(&a, "unused").await.unwrap();
    let heartbeat_loop = async |other: Option<&Agent>| loop {
        leader.ack_networks_applied(&a, u64::MAX).await;
        leader.heartbeat(&a).await.unwrap();
        if let Some(other) = other {
            leader.heartbeat(other).await.unwrap();
        }
        sleep_secs(1.0).await;
    };
    tokio::select! {
        drained = leader.await_drained(&a, "ingress") => assert!(!drained.unwrap().has_requests),
        () = heartbeat_loop(None) => {}
    }
    // After reconnecting, the node must apply the change.
    let silent = leader.open_session("b").await;
    let _never_applied = leader.assignments(&silent).await;
    let heartbeats = async {
        sleep_secs(1.0).await;
        let reconnected = leader.open_session("b").await;
        let _never_applied = leader.assignments(&reconnected).await;
        heartbeat_loop(Some(&reconnected)).await;
    };
    tokio::select! {
        result = leader.await_drained(&a, "ingress") => {
            let status = result.unwrap_err();
            assert_eq!(status.code(), Code::DeadlineExceeded, "{status}");
        }
        () = heartbeats => {}
    }
}

#[tokio::test(start_paused = true)]
async fn drain_waits_for_sessionless_node_until_down() {
    let world = world_with_published_port();
    let leader = start_dispatcher(&world.store);
    let a = leader.open_session("a").await;
    let mut stream_a = leader.assignments(&a).await;
    leader.ack_networks_applied(&a, latest_version(&mut stream_a).await).await;
    let start = tokio::time::Instant::now();
    let connecting = async {
        sleep_secs(2.0).await;
        let b = leader.open_session("b").await;
        let mut stream_b = leader.assignments(&b).await;
        leader.ack_networks_applied(&b, latest_version(&mut stream_b).await).await;
    };
    let (drained, ()) = tokio::join!(leader.await_drained(&a, "ingress"), connecting);
    assert!(!drained.unwrap().has_requests);
    assert!(start.elapsed() >= Duration::from_secs(2), "{:?}", start.elapsed());
    world.set_node_state("b", NodeState::NodeDown);
    let leader = start_dispatcher(&world.store);
    let a = leader.open_session("a").await;
    let mut stream_a = leader.assignments(&a).await;
    leader.ack_networks_applied(&a, latest_version(&mut stream_a).await).await;
    let start = tokio::time::Instant::now();
    leader.await_drained(&a, "ingress").await.unwrap();
    assert!(start.elapsed() < Duration::from_secs(1), "{:?}", start.elapsed());
}

#[tokio::test(start_paused = true)]
async fn drain_reports_the_requests_of_a_proxy_to_the_task() {
    let world = world_with_published_port();
    let leader = start_dispatcher(&world.store);
    let (a, b) = (leader.open_session("a").await, leader.open_session("b").await);
    let (mut stream_a, mut stream_b) = (leader.assignments(&a).await, leader.assignments(&b).await);
    leader.ack_networks_applied(&a, latest_version(&mut stream_a).await).await;
    let version = latest_version(&mut stream_b).await;
    for (draining, expected) in [("task", true), ("other", false)] {
        let (session_id, draining_task_ids) = (b.session_id.clone(), vec![draining.to_owned()]);
        let report = NetworksAppliedRequest { session_id, version, draining_task_ids };
        leader.dispatcher.networks_applied(request_from("b", report)).await.unwrap();
        let request = AwaitDrainedRequest {
            session_id: a.session_id.clone(),
            service_id: "web".into(),
            network_ids: vec!["ingress".into()],
            task_id: "task".into(),
        };
        let response = leader.dispatcher.await_drained(request_from("a", request)).await.unwrap();
        assert_eq!(response.into_inner().has_requests, expected, "{draining}");
    }
}
