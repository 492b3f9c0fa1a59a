//! The messages for one change grow neither with the size of the service nor with the number of
//! nodes that it does not concern. These tests count messages and bytes.

use futures::FutureExt;
use prost::Message;
use swarm_api::assignment::Item;
use swarm_api::id::Id;
use swarm_api::id::IdBuf;
use swarm_orchestrator::testing::{on_network, publish_port};

use super::streaming::AssignmentTable;
use super::*;
use crate::assignments::assignment_set::AssignmentSet;
use crate::assignments::{Scope, to_assignment};

const NODES: [&str; 4] = ["a", "b", "c", "d"];

/// A node with an open assignments stream.
struct Subscriber {
    agent: Agent,
    stream: ReceiverStream<Result<AssignmentsMessage, Status>>,
    table: AssignmentTable,
}

impl Subscriber {
    async fn connect(leader: &TestDispatcher, node: &str, table: AssignmentTable) -> Self {
        let agent = leader.open_session(node).await;
        let stream = leader.resume_assignments(&agent, table.digests()).await;
        Self { agent, stream, table }
    }

    /// Applies the messages until none arrives, and returns the size of their shared items.
    async fn receive(&mut self, world: &World) -> usize {
        let mut bytes = 0;
        let idle = Duration::from_millis(100);
        while let Ok(Some(message)) = tokio::time::timeout(idle, self.stream.next()).await {
            let message = message.unwrap();
            bytes += message.shared_changes.len();
            for change in &message.changes {
                if let Some(Item::HttpService(service)) = &change.assignment.as_ref().unwrap().item
                {
                    bytes += service.encoded_len();
                }
            }
            self.table.apply(message);
        }
        self.table.assert_current(&world.store.view(), &self.agent.node_id);
        bytes
    }
}

fn world_with_replicas(replicas: u64) -> World {
    let mut world = World::unversioned(&NODES);
    world.create_network("app", |_| {});
    world.create_service("web", replicas, |spec| on_network(spec, "app"));
    world.converge();
    world
}

/// Returns the bytes of backends that a node receives while one of `replicas` tasks is replaced.
async fn bytes_per_replacement(replicas: u64) -> usize {
    let mut world = World::unversioned(&NODES);
    world.create_network("app", |_| {});
    world.create_service("web", replicas, |spec| {
        on_network(spec, "app");
        spec.routes = vec![swarm_api::HttpRoute::default()];
    });
    world.converge();

    let leader = start_dispatcher(&world.store);
    let mut node = Subscriber::connect(&leader, "a", AssignmentTable::default()).await;
    node.receive(&world).await;

    world.report_state("t0001", TaskState::Failed);
    let mut bytes = node.receive(&world).await;
    world.converge();
    bytes += node.receive(&world).await;
    bytes
}

#[tokio::test(start_paused = true)]
async fn replacement_costs_the_same_in_a_large_service() {
    let small = bytes_per_replacement(8).await;
    let large = bytes_per_replacement(200).await;
    assert!(small > 0 && large < small + small / 10, "{small} and {large} bytes");
}

#[test]
fn nodes_share_the_encoding_of_a_change() {
    let world = world_with_replicas(8);
    let mut cache = AssignmentCache::default();
    let key = AssignmentKey::Endpoint(IdBuf::new("web"), IdBuf::new("app"));
    let mut endpoints = |world: &World| {
        let view = world.store.view();
        NODES.map(|node| cache.desired(&view, Id::new(node), &Scope::all()).shared[&key].clone())
    };

    let before = endpoints(&world);
    world.report_state("t0001", TaskState::Failed);
    let after = endpoints(&world);

    let first = after[0].change_from(Some(&before[0]));
    for (old, new) in before.iter().zip(&after) {
        assert_eq!(new.change_from(Some(old)).as_ptr(), first.as_ptr());
    }
}

#[tokio::test(start_paused = true)]
async fn node_that_joins_a_network_is_announced_only_on_that_network() {
    let mut world = World::unversioned(&NODES);
    world.create_network("app", |_| {});
    world.create_service("web", 1, |spec| on_network(spec, "app"));
    world.converge();

    let leader = start_dispatcher(&world.store);
    let mut nodes = Vec::new();
    for name in NODES {
        let mut node = Subscriber::connect(&leader, name, AssignmentTable::default()).await;
        node.receive(&world).await;
        nodes.push(node);
    }

    world.create_service("db", 1, |spec| on_network(spec, "app"));
    world.converge();

    let mut informed = 0;
    for node in &mut nodes {
        let has_task = world.store.view().tasks_by_node(Id::new(&node.agent.node_id)).count() > 0;
        assert_eq!(node.receive(&world).await > 0, has_task, "{}", node.agent.node_id);
        informed += usize::from(has_task);
    }
    assert_eq!(informed, 2);
}

#[tokio::test(start_paused = true)]
async fn new_leader_sends_only_what_the_node_lacks() {
    let mut world = world_with_replicas(200);
    world.create_service("db", 1, |spec| on_network(spec, "app"));
    world.converge();

    let leader = start_dispatcher(&world.store);
    let mut node = Subscriber::connect(&leader, "a", AssignmentTable::default()).await;
    let complete = node.receive(&world).await;
    drop(leader);

    // The node misses this change.
    world.report_state(&world.tasks("db")[0].id, TaskState::Failed);

    let leader = start_dispatcher(&world.store);
    let mut node = Subscriber::connect(&leader, "a", node.table).await;
    let resumed = node.receive(&world).await;
    assert!(resumed < complete / 10, "{resumed} of {complete} bytes");
}

#[test]
fn split_update_sends_policies_before_endpoints_and_tasks_last() {
    let world = world_with_replicas(4);
    let mut cache = AssignmentCache::default();
    let mut desired = cache.desired(&world.store.view(), Id::new("a"), &Scope::all());

    // This policy is too large to share a message.
    let service_id = "x".repeat(3 << 20);
    let policy = swarm_api::NetworkPolicyAssignment { service_id, ..Default::default() };
    let key = AssignmentKey::NetworkPolicy(IdBuf::new("web"));
    desired.own.insert(key, to_assignment(Item::NetworkPolicy(policy)));

    let mut set = AssignmentSet::new(0, Id::new("a"));
    let mut order = String::new();
    for message in set.incremental_messages(&Scope::all(), desired, &mut cache.peers) {
        assert!(message.encoded_len() <= 2 << 20 || message.changes.len() == 1);
        for change in message.merge_shared_changes().unwrap().changes {
            match change.assignment.unwrap().item.unwrap() {
                Item::NetworkPolicy(_) => order.push_str("policy "),
                Item::Endpoint(_) => order.push_str("endpoint "),
                Item::Task(_) => order.push_str("task "),
                _ => {}
            }
        }
    }
    assert_eq!(order, "policy endpoint task ");
}

#[test]
fn large_update_is_sent_in_small_messages() {
    let mut desired = crate::assignments::cache::Desired::default();
    for number in 0..500 {
        let service_id = format!("{number:01000}");
        let key = AssignmentKey::NetworkPolicy(IdBuf::new(&service_id));
        let policy = swarm_api::NetworkPolicyAssignment { service_id, ..Default::default() };
        desired.own.insert(key, to_assignment(Item::NetworkPolicy(policy)));
    }

    let mut set = AssignmentSet::new(0, Id::new("a"));
    let messages: Vec<_> =
        set.incremental_messages(&Scope::all(), desired, &mut Default::default()).collect();

    assert!(messages.iter().all(|message| message.encoded_len() < 40_000));
    assert_eq!(messages.iter().map(|message| message.changes.len()).sum::<usize>(), 500);
}

#[tokio::test(start_paused = true)]
async fn burst_of_changes_for_many_nodes_is_sent_in_few_rounds() {
    let names: Vec<String> = (0..100).map(|number| format!("n{number}")).collect();
    let mut world = World::unversioned(&names.iter().map(String::as_str).collect::<Vec<_>>());
    world.run_passes();

    let leader = start_dispatcher(&world.store);
    let mut nodes = Vec::new();
    for name in &names {
        nodes.push(Subscriber::connect(&leader, name, AssignmentTable::default()).await);
    }
    let node = &mut nodes[0];
    node.receive(&world).await;

    // A published port concerns every node. A round lasts as long as 20 of these steps.
    let mut messages = 0;
    for number in 0..30 {
        world.create_service(&format!("web{number}"), 0, |spec| publish_port(spec, 80, 0));
        world.run_passes();
        sleep_secs(0.002).await;

        while let Some(Some(message)) = node.stream.next().now_or_never() {
            node.table.apply(message.unwrap());
            messages += 1;
        }
    }

    assert!((1..=3).contains(&messages), "{messages} messages");
    node.receive(&world).await;
}
