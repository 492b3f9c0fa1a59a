//! The assignments stream: incremental updates must add up to the complete set and reach only
//! affected nodes.

use std::collections::BTreeMap;

use futures::FutureExt;
use proptest::prelude::*;
use swarm_api::assignment::Item;
use swarm_api::assignment_change::Action;
use swarm_api::id::{Id, IdBuf};
use swarm_api::{Assignment, AssignmentPatch, HttpRoute, PeerAssignment, UpdateConfig};
use swarm_orchestrator::testing::events::{Event, NODES, apply_event, config_with_cases, event};
use swarm_orchestrator::testing::{on_network, publish_port, set_update_config};
use swarm_raft_store::View;
use swarm_rpc::assignments_message::Type;
use swarm_rpc::patch;

use super::*;
use crate::assignments::Scope;
use crate::assignments::affected::Affected;
use crate::assignments::assignment_set::AssignmentSet;
use crate::assignments::http::HttpCache;
use crate::assignments::shared_item::KnownDigests;

fn assignment_key(assignment: &Assignment) -> AssignmentKey {
    match assignment.item.as_ref().unwrap() {
        Item::Secret(s) => AssignmentKey::Secret(s.id().to_owned()),
        Item::Config(c) => AssignmentKey::Config(c.id().to_owned()),
        Item::RegistryAuth(a) => AssignmentKey::RegistryAuth(a.service_id().to_owned()),
        Item::NetworkPolicy(p) => AssignmentKey::NetworkPolicy(IdBuf::new(&p.service_id)),
        Item::Floating(_) => AssignmentKey::Floating,
        Item::PortHandovers(_) => AssignmentKey::PortHandovers,
        Item::Tunnel(_) => AssignmentKey::Tunnel,
        Item::Network(n) => AssignmentKey::Network(n.id().to_owned()),
        Item::NetworkNodes(n) => AssignmentKey::NetworkNodes(n.id().to_owned()),
        Item::Peer(p) => panic!("{} has no key", p.id),
        Item::Endpoint(e) => {
            AssignmentKey::Endpoint(e.service_id().to_owned(), e.network_id().to_owned())
        }
        Item::Volume(v) => AssignmentKey::Volume(v.volume_id().to_owned()),
        Item::Task(t) => AssignmentKey::Task(t.id().to_owned()),
        Item::HttpSettings(_) => AssignmentKey::HttpSettings,
        Item::HttpService(s) => AssignmentKey::HttpService(s.service_id().to_owned()),
        Item::Certificate(c) => AssignmentKey::Certificate(c.id().to_owned()),
        Item::Challenge(c) => AssignmentKey::Challenge(IdBuf::new(&c.id)),
    }
}

fn shared_digest(assignment: &Assignment) -> Option<u64> {
    match assignment.item.as_ref()? {
        Item::Endpoint(endpoint) => Some(endpoint.digest),
        Item::HttpService(service) => Some(service.digest),
        Item::NetworkNodes(nodes) => Some(nodes.digest),
        _ => None,
    }
}

fn apply_patch(base: &Assignment, partial: Assignment, change: &AssignmentPatch) -> Assignment {
    let item = match (base.item.as_ref().unwrap(), partial.item.unwrap()) {
        (Item::Endpoint(old), Item::Endpoint(new)) => {
            Item::Endpoint(patch::apply(old, new, change).unwrap())
        }
        (Item::HttpService(old), Item::HttpService(new)) => {
            Item::HttpService(patch::apply(old, new, change).unwrap())
        }
        (Item::NetworkNodes(old), Item::NetworkNodes(new)) => {
            Item::NetworkNodes(patch::apply(old, new, change).unwrap())
        }
        other => panic!("unexpected patch: {other:?}"),
    };
    Assignment { item: Some(item) }
}

/// Opens a stream without a dispatcher, and brings `table` up to date with its first message.
fn open_stream(
    view: &View,
    cache: &mut AssignmentCache,
    node: &str,
    table: &mut AssignmentTable,
) -> AssignmentSet {
    let mut desired = cache.desired(view, Id::new(node), &Scope::all());
    let mut http = HttpCache::default();
    http.advance(view);
    http.add_assignments(Id::new(node), &Scope::all(), &mut desired);

    let mut assignment_set = AssignmentSet::new(0, Id::new(node));
    let known = KnownDigests::new(table.digests());
    table.apply(assignment_set.complete_message(desired, &cache.peers, &known));
    assert!(!table.peers.contains_key(node), "node should not be its own peer");
    assignment_set
}

/// Agent-side assignment table that verifies the version chain.
#[derive(Default)]
pub(super) struct AssignmentTable {
    version: u64,
    pub(super) items: BTreeMap<AssignmentKey, Assignment>,
    peers: BTreeMap<String, PeerAssignment>,
}

impl AssignmentTable {
    /// Applies a message, and returns the keys that it has updated.
    pub(super) fn apply(&mut self, message: AssignmentsMessage) -> Vec<AssignmentKey> {
        if message.r#type() == Type::Complete {
            let is_retained = |digest: u64| message.retained_digests.contains(&digest);
            self.items.retain(|_, item| shared_digest(item).is_some_and(is_retained));
            self.peers.retain(|_, peer| is_retained(peer.digest));
        } else {
            assert_eq!(message.applies_to, self.version);
        }
        self.version = message.results_in;

        let mut updated = Vec::new();
        for change in message.merge_shared_changes().unwrap().changes {
            let action = change.action();
            let mut assignment = change.assignment.unwrap();
            if let Some(Item::Peer(peer)) = assignment.item {
                match action {
                    Action::Update => self.peers.insert(peer.id.clone(), peer),
                    Action::Remove => self.peers.remove(&peer.id),
                };
                continue;
            }

            let key = assignment_key(&assignment);
            if action == Action::Remove {
                self.items.remove(&key).expect("removed assignment should exist");
                continue;
            }
            if let Some(patch) = &change.patch {
                assignment = apply_patch(&self.items[&key], assignment, patch);
            }
            self.items.insert(key.clone(), assignment);
            updated.push(key);
        }
        updated
    }

    pub(super) fn digests(&self) -> Vec<u64> {
        let peers = self.peers.values().map(|peer| peer.digest);
        self.items.values().filter_map(shared_digest).chain(peers).collect()
    }

    /// Builds the table of a node that has just received the complete set.
    fn from_complete_set(view: &View, node: &str) -> AssignmentTable {
        let mut table = AssignmentTable::default();
        open_stream(view, &mut AssignmentCache::default(), node, &mut table);
        table
    }

    /// Checks that the table is equal to the node's complete set.
    pub(super) fn assert_current(&self, view: &View, node: &str) {
        let expected = Self::normalize(&node_assignments(view, Id::new(node)));
        assert_eq!(Self::normalize(&self.items), expected, "{node}");
        assert_eq!(self.peers, Self::from_complete_set(view, node).peers, "{node}");
    }

    /// Strips agent-reported and manager-only fields.
    fn normalize(
        items: &BTreeMap<AssignmentKey, Assignment>,
    ) -> BTreeMap<AssignmentKey, Assignment> {
        let assigned = items;
        let mut items = items.clone();
        for item in items.values_mut() {
            if let Some(Item::Task(task)) = &mut item.item {
                // The removal of a service without a policy does not send its tasks again.
                let policy = AssignmentKey::NetworkPolicy(task.service_id().to_owned());
                task.needs_network_policy &= assigned.contains_key(&policy);
                (task.meta, task.status) = (None, None);
                (task.start_after, task.running_since) = (None, None);
                (task.spec_version, task.restart_count, task.consecutive_failures) = (0, 0, 0);
                task.earlier_crashes.clear();
            }
        }
        items
    }
}

async fn next_message(
    stream: &mut ReceiverStream<Result<AssignmentsMessage, Status>>,
) -> AssignmentsMessage {
    let message = tokio::time::timeout(Duration::from_secs(1), stream.next()).await;
    message.expect("message should arrive").unwrap().unwrap()
}

#[tokio::test(start_paused = true)]
async fn sends_complete_set_then_incremental_updates() {
    let mut world = World::unversioned(&["a", "b"]);
    world.run_passes();
    let leader = start_dispatcher(&world.store);
    let agent = leader.open_session("a").await;
    let mut stream = leader.assignments(&agent).await;
    let mut table = AssignmentTable::default();
    let complete = next_message(&mut stream).await;
    assert_eq!(complete.r#type(), Type::Complete);
    table.apply(complete);
    world.create_network("app", |_| {});
    world.create_service("web", 2, |s| on_network(s, "app"));
    world.run_passes();
    let change = next_message(&mut stream).await;
    assert_eq!((change.r#type(), change.applies_to), (Type::Incremental, 1));
    let last = change.changes.last().unwrap().assignment.clone().unwrap();
    assert!(
        matches!(assignment_key(&last), AssignmentKey::Task(_)),
        "task should follow its dependencies"
    );
    table.apply(change);
    let expected = node_assignments(&world.store.view(), Id::new("a"));
    assert_eq!(AssignmentTable::normalize(&table.items), AssignmentTable::normalize(&expected));
}

#[tokio::test(start_paused = true)]
async fn status_reports_are_not_echoed_to_agent() {
    let mut world = World::unversioned(&["a"]);
    world.create_service("web", 1, |_| {});
    world.run_passes();
    let leader = start_dispatcher(&world.store);
    let agent = leader.open_session("a").await;
    let mut stream = leader.assignments(&agent).await;
    next_message(&mut stream).await;
    leader.report_states(&agent, &[("t0001", TaskState::Running)]).await.unwrap();
    sleep_secs(0.5).await;
    assert!(stream.next().now_or_never().is_none());
}

#[tokio::test(start_paused = true)]
async fn node_receives_no_updates_for_unrelated_networks() {
    let mut world = World::unversioned(&["a"]);
    world.create_network("app", |_| {});
    world.create_service("web", 1, |s| on_network(s, "app"));
    world.run_passes();
    world.add_node("b");
    world.run_passes();
    let leader = start_dispatcher(&world.store);
    let (a, b) = (leader.open_session("a").await, leader.open_session("b").await);
    let (mut stream_a, mut stream_b) = (leader.assignments(&a).await, leader.assignments(&b).await);
    next_message(&mut stream_a).await;
    next_message(&mut stream_b).await;
    leader.report_states(&a, &[("t0001", TaskState::Running)]).await.unwrap();
    let changes = next_message(&mut stream_a).await.merge_shared_changes().unwrap().changes;
    assert_eq!(changes.len(), 1, "only the backend readiness should change");
    sleep_secs(0.5).await;
    assert!(stream_b.next().now_or_never().is_none());
}

#[tokio::test(start_paused = true)]
async fn network_policy_reaches_every_node_and_is_lifted_only_explicitly() {
    let mut world = World::unversioned(&["a"]);
    world.create_service("db", 1, |_| {});
    world.converge();
    world.add_node("b");
    let leader = start_dispatcher(&world.store);

    let mut nodes = Vec::new();
    for name in ["a", "b"] {
        let agent = leader.open_session(name).await;
        nodes.push((leader.assignments(&agent).await, AssignmentTable::default(), agent));
    }

    // Returns which nodes have the policy, and whether the task states that it needs one.
    let key = AssignmentKey::NetworkPolicy(world.get_service("db").id().to_owned());
    let mut observe = async || {
        for (stream, table, _) in &mut nodes {
            let idle = Duration::from_millis(100);
            while let Ok(Some(message)) = tokio::time::timeout(idle, stream.next()).await {
                table.apply(message.unwrap());
            }
        }
        let is_needed = nodes[0].1.items.values().any(|assignment| {
            matches!(&assignment.item, Some(Item::Task(task)) if task.needs_network_policy)
        });
        ([0, 1].map(|node| nodes[node].1.items.contains_key(&key)), is_needed)
    };
    let set_policy = |is_closed: bool| {
        let closed = swarm_api::NetworkPolicy { ingress: Some(Default::default()), egress: None };
        world.update_service("db", |spec| spec.network_policy = is_closed.then(|| closed.clone()));
    };

    assert_eq!(observe().await, ([false; 2], false));
    set_policy(true);
    assert_eq!(observe().await, ([true; 2], true));
    set_policy(false);
    assert_eq!(observe().await, ([false; 2], false));

    set_policy(true);
    world.remove::<swarm_api::Service>(&world.get_service("db").id);
    assert_eq!(observe().await, ([false; 2], true));
}

#[tokio::test(start_paused = true)]
async fn port_handovers_reach_a_node_without_tasks() {
    use swarm_api::PortHandover::{Overriding, Withheld};

    let world = World::unversioned(&["a"]);
    let leader = start_dispatcher(&world.store);
    let agent = leader.open_session("a").await;
    let mut stream = leader.assignments(&agent).await;
    let mut table = AssignmentTable::default();
    let cluster_id = world.store.view().cluster().unwrap().id.clone();

    for state in [Some(Withheld), Some(Overriding), None] {
        world.edit::<swarm_api::Cluster>(&cluster_id, |cluster| {
            cluster.port_handovers = state.iter().map(|s| ("web".into(), i32::from(*s))).collect();
        });

        let idle = Duration::from_millis(100);
        while let Ok(Some(message)) = tokio::time::timeout(idle, stream.next()).await {
            table.apply(message.unwrap());
        }
        let received = table.items.values().find_map(|assignment| match &assignment.item {
            Some(Item::PortHandovers(item)) => Some(item.handovers["web"]),
            _ => None,
        });
        assert_eq!(received, state.map(i32::from));
    }
}

#[tokio::test(start_paused = true)]
async fn slow_agent_converges_with_fewer_messages() {
    let mut world = World::unversioned(&["a"]);
    world.create_network("app", |_| {});
    world.run_passes();
    let leader = start_dispatcher(&world.store);
    let agent = leader.open_session("a").await;
    let mut stream = leader.assignments(&agent).await;
    for i in 0..40 {
        world.create_service(&format!("web{i}"), 1, |s| on_network(s, "app"));
        world.run_passes();
        sleep_secs(0.01).await;
    }
    let mut table = AssignmentTable::default();
    let mut messages = 0;
    while let Ok(Some(message)) =
        tokio::time::timeout(Duration::from_millis(100), stream.next()).await
    {
        table.apply(message.unwrap());
        messages += 1;
    }
    assert!(messages < 20, "{messages} messages");
    let expected = node_assignments(&world.store.view(), Id::new("a"));
    assert_eq!(AssignmentTable::normalize(&table.items), AssignmentTable::normalize(&expected));
}

/// Simulates the assignments streams of all nodes: applies each store commit to the nodes' tables,
/// as the dispatcher does.
struct SimulatedAgents {
    events: Subscription,
    cache: AssignmentCache,
    http: HttpCache,
    nodes: BTreeMap<&'static str, (AssignmentSet, AssignmentTable)>,
}

impl SimulatedAgents {
    fn new(world: &World) -> SimulatedAgents {
        let (mut nodes, mut cache) = (BTreeMap::new(), AssignmentCache::default());
        for node in NODES {
            let mut table = AssignmentTable::default();
            let assignment_set = open_stream(&world.store.view(), &mut cache, node, &mut table);
            nodes.insert(node, (assignment_set, table));
        }
        SimulatedAgents {
            events: world.store.subscribe(),
            cache,
            http: HttpCache::default(),
            nodes,
        }
    }

    /// Replaces the leader before it has sent the pending changes. The nodes keep their tables.
    fn change_leader(&mut self) {
        let view = self.events.resync();
        self.cache = AssignmentCache::default();
        for (node, (assignment_set, table)) in &mut self.nodes {
            *assignment_set = open_stream(&view, &mut self.cache, node, table);
            table.assert_current(&view, node);
        }
    }

    /// Sends the pending changes to each node and checks that its table equals its complete set.
    fn sync_and_verify(&mut self, world: &World) {
        let view = world.store.view();
        let mut affected = Affected::default();
        while let Some(commit) = self.events.next().now_or_never() {
            commit.unwrap().changes.iter().for_each(|change| affected.record(&view, change));
        }
        self.http.advance(&view);
        affected.http = self.http.take_changes();
        for (node, (assignment_set, table)) in &mut self.nodes {
            let mut scope = affected.scope_for(&view, Id::new(node));
            let is_notified =
                affected.nodes().is_none_or(|nodes| nodes.iter().any(|id| id.as_str() == *node));
            assert!(is_notified || scope.is_empty(), "{node} was not notified of {scope:?}");
            let mut desired = self.cache.desired(&view, Id::new(node), &scope);
            if scope.node_assignments && !scope.all && assignment_set.networks_differ(&desired.own)
            {
                scope = Scope::all();
                desired = self.cache.desired(&view, Id::new(node), &scope);
            }
            self.http.add_assignments(Id::new(node), &scope, &mut desired);
            for message in
                assignment_set.incremental_messages(&scope, desired, &mut self.cache.peers)
            {
                table.apply(message);
            }
            table.assert_current(&view, node);

            let all = node_assignments(&view, Id::new(node));
            let mut cached = self.cache.desired(&view, Id::new(node), &Scope::all());
            self.http.add_assignments(Id::new(node), &Scope::all(), &mut cached);
            assert_eq!(cached.into_assignments(), all, "{node}: cached endpoints should match");
        }
    }
}

fn random_events() -> impl Strategy<Value = Vec<Event>> {
    prop::collection::vec(event(), 1..60)
}

proptest! {
    #![proptest_config(config_with_cases(32))]
    #[test]
    fn incremental_updates_match_complete_set(events in random_events(), is_routed: bool) {
        let mut world = World::unversioned(&NODES);
        world.create_network("app", |_| {});
        world.create_service("web", 3, |s| {
            on_network(s, "app");
            publish_port(s, 80, 0);
            s.routes.extend(is_routed.then(HttpRoute::default));
            set_update_config(s, UpdateConfig { order: 1, parallelism: 1, ..Default::default() });
        });
        let mut agents = SimulatedAgents::new(&world);
        for (number, event) in events.iter().enumerate() {
            apply_event(&mut world, event);
            if number % 7 == 6 {
                agents.change_leader();
            }
            agents.sync_and_verify(&world);
        }
        world.remove::<swarm_api::Service>("web");
        agents.sync_and_verify(&world);
        world.advance_secs(100);
        agents.sync_and_verify(&world);
    }
}
