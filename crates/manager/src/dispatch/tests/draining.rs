//! A stopping task waits until no node routes new connections to it.

use futures::FutureExt;
use swarm_api::{AwaitDrainedRequest, NetworksAppliedRequest};

use super::*;
use crate::reconcile::tests::publish;

/// Creates a service with a published port and one task on `a`.
fn world() -> World {
    let mut world = World::new(&["a"]);
    world.service("web", 1, |spec| publish(spec, 80, 8080));
    world.converge();
    world.node("b");
    world.run_passes();
    world
}

impl Term {
    async fn apply(&self, agent: &Agent, version: u64) {
        let session_id = agent.session.clone();
        let request = request_from(&agent.node, NetworksAppliedRequest { session_id, version });
        self.dispatcher.networks_applied(request).await.unwrap();
    }

    async fn await_drained(&self, agent: &Agent, network: &str) -> Result<(), Status> {
        let request = AwaitDrainedRequest {
            session_id: agent.session.clone(),
            service_id: "web".into(),
            network_ids: vec![network.into()],
        };
        self.dispatcher.await_drained(request_from(&agent.node, request)).await.map(drop)
    }
}

/// Drains the stream and returns the latest version.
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
    let world = world();
    let term = start_term(&world.store);
    let (a, b) = (term.open("a").await, term.open("b").await);
    let (mut to_a, mut to_b) = (term.assignments(&a).await, term.assignments(&b).await);
    term.apply(&a, latest_version(&mut to_a).await).await;
    term.apply(&b, latest_version(&mut to_b).await).await;
    // With no pending changes, draining needs no message.
    term.await_drained(&a, "ingress").await.unwrap();
    let task = world.store.view().tasks_by_service("web").next().unwrap().id.clone();
    world.edit::<Task>(&task, |t| t.set_desired_state(TaskState::Shutdown));
    let start = tokio::time::Instant::now();
    let waiting = async {
        term.await_drained(&a, "ingress").await.unwrap();
        start.elapsed()
    };
    let applying = async {
        term.apply(&a, latest_version(&mut to_a).await).await;
        let version = latest_version(&mut to_b).await;
        sleep_secs(1.0).await;
        // Acknowledging an earlier version does not cover this change.
        term.apply(&b, version - 1).await;
        sleep_secs(1.0).await;
        term.apply(&b, version).await;
    };
    let (waited, ()) = tokio::join!(waiting, applying);
    assert!(waited >= Duration::from_secs(2), "{waited:?}");
}

#[tokio::test(start_paused = true)]
async fn drain_skips_down_and_unrelated_nodes() {
    let world = world();
    let term = start_term(&world.store);
    let (a, b) = (term.open("a").await, term.open("b").await);
    let (mut to_a, _to_b) = (term.assignments(&a).await, term.assignments(&b).await);
    term.apply(&a, latest_version(&mut to_a).await).await;
    // No node is on that network.
    term.await_drained(&a, "unused").await.unwrap();
    let heartbeat_loop = async |other: Option<&Agent>| loop {
        term.apply(&a, u64::MAX).await;
        term.heartbeat(&a).await.unwrap();
        if let Some(other) = other {
            term.heartbeat(other).await.unwrap();
        }
        sleep_secs(1.0).await;
    };
    tokio::select! {
        drained = term.await_drained(&a, "ingress") => drained.unwrap(),
        () = heartbeat_loop(None) => {}
    }
    // After reconnecting, the node must apply the change.
    let silent = term.open("b").await;
    let _never_applied = term.assignments(&silent).await;
    let heartbeats = async {
        sleep_secs(1.0).await;
        let reconnected = term.open("b").await;
        let _never_applied = term.assignments(&reconnected).await;
        heartbeat_loop(Some(&reconnected)).await;
    };
    tokio::select! {
        result = term.await_drained(&a, "ingress") => {
            let status = result.unwrap_err();
            assert_eq!(status.code(), Code::DeadlineExceeded, "{status}");
        }
        () = heartbeats => {}
    }
}

#[tokio::test(start_paused = true)]
async fn drain_waits_for_sessionless_node_until_down() {
    let world = world();
    let term = start_term(&world.store);
    let a = term.open("a").await;
    let mut to_a = term.assignments(&a).await;
    term.apply(&a, latest_version(&mut to_a).await).await;
    let start = tokio::time::Instant::now();
    let connecting = async {
        sleep_secs(2.0).await;
        let b = term.open("b").await;
        let mut to_b = term.assignments(&b).await;
        term.apply(&b, latest_version(&mut to_b).await).await;
    };
    let (drained, ()) = tokio::join!(term.await_drained(&a, "ingress"), connecting);
    drained.unwrap();
    assert!(start.elapsed() >= Duration::from_secs(2), "{:?}", start.elapsed());
    world.set_state("b", NodeState::NodeDown);
    let term = start_term(&world.store);
    let a = term.open("a").await;
    let mut to_a = term.assignments(&a).await;
    term.apply(&a, latest_version(&mut to_a).await).await;
    let start = tokio::time::Instant::now();
    term.await_drained(&a, "ingress").await.unwrap();
    assert!(start.elapsed() < Duration::from_secs(1), "{:?}", start.elapsed());
}
