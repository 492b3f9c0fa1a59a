//! No sequence of worker messages changes the state of another node.

use std::collections::BTreeMap;
use std::time::Duration;

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;
use swarm_api::assignment::Item;
use swarm_api::id::Id;
use swarm_api::{Assignment, Resources, Task};
use swarm_dispatcher::testing::sleep_secs;
use swarm_dispatcher::{AssignmentKey, node_assignments};
use swarm_rpc::{HeartbeatRequest, NetworksAppliedRequest, TaskUsage, UsageSample};

use super::*;

/// Names that belong to other objects, resemble them, or are unused.
const NAMES: &[&str] = &["w2", "w1", "M1", "m1", "victim0", VICTIM, "web", "db", "a.example.com"];
const ADDRESSES: &[&str] = &["192.0.2.3", "192.0.2.3", "192.0.2.1", "192.0.2.2", "192.0.2.9"];
const PORTS: &[u32] = &[8080, 8081, 2377];
const NETWORKS: &[&str] = &["app", "app", "fixed", "ingress"];

/// A message sent by the attacker. Indexes refer to [`NODES`].
#[derive(Debug, Clone)]
enum Message {
    Register(NodeDescription),
    /// A heartbeat with a new description and the resource usage of the task on the indexed node.
    Heartbeat(NodeDescription, usize),
    /// A task status. The first index selects the node whose task is reported; the second selects
    /// the node whose container ID the status claims.
    Status(usize, usize, TaskState),
    Attach(Vec<ContainerAttachment>),
    NetworksApplied(u64),
}

fn description() -> impl Strategy<Value = NodeDescription> {
    let addresses = (select(ADDRESSES), select(ADDRESSES), select(ADDRESSES));
    (select(NAMES), addresses, vec(select(PORTS), 1..3), any::<u32>()).prop_map(
        |(hostname, (data_path, listen, key_addr), ports, number)| NodeDescription {
            listen_addr: format!("{listen}:{}", ports[0]),
            tunnel_keys: honest_description("", key_addr).tunnel_keys,
            client_ports: ports.clone(),
            port_owners: ports
                .into_iter()
                .map(|port| swarm_api::PortOwner { port, ..Default::default() })
                .collect(),
            host_routes: vec!["10.0.0.0/9".into()],
            data_path_mtu: number,
            resources: Some(Resources { nano_cpus: number.into(), ..Resources::default() }),
            ..honest_description(hostname, data_path)
        },
    )
}

fn attachments() -> impl Strategy<Value = Vec<ContainerAttachment>> {
    let attachment =
        (select(NAMES), vec(select(NAMES), 0..2), select(NETWORKS), 0..30u8, 0..40usize);
    let attachment =
        attachment.prop_map(|(name, aliases, network, host, number)| ContainerAttachment {
            aliases: aliases.into_iter().map(str::to_owned).collect(),
            address: if host < 12 { format!("10.0.1.{host}") } else { String::new() },
            ..container_attachment(number, name, network)
        });
    vec(attachment, 0..40)
}

fn message() -> impl Strategy<Value = Message> {
    let states =
        vec![TaskState::Running, TaskState::Running, TaskState::Failed, TaskState::Orphaned];
    prop_oneof![
        description().prop_map(Message::Register),
        (description(), 0..3usize).prop_map(|(new, task)| Message::Heartbeat(new, task)),
        (0..3usize, 0..3usize, select(states)).prop_map(|(t, c, s)| Message::Status(t, c, s)),
        attachments().prop_map(Message::Attach),
        any::<u64>().prop_map(Message::NetworksApplied),
    ]
}

/// State that the attacker must not be able to change.
#[derive(Debug, PartialEq)]
struct ProtectedState {
    nodes: Vec<Node>,
    tasks: Vec<Task>,
    assignments: Vec<BTreeMap<AssignmentKey, Assignment>>,
    /// The node that each name or ID refers to.
    resolved: Vec<Result<String, String>>,
}

impl Fixture {
    /// Sends a message, which the managers may reject.
    async fn send(&mut self, message: Message) {
        let (session_id, dispatcher) = (self.agents[0].session_id.clone(), &self.leader.dispatcher);
        match message {
            Message::Register(description) => {
                // After a rejection, the attacker needs a valid session to continue.
                self.agents[0] = match self.register(ATTACKER, description).await {
                    Ok(agent) => agent,
                    Err(_) => self
                        .register(ATTACKER, honest_description("w2", "192.0.2.3"))
                        .await
                        .unwrap(),
                };
            }
            Message::Heartbeat(description, node) => {
                let task_id = self.first_task_id(NODES[node].0);
                let heartbeat = HeartbeatRequest {
                    session_id,
                    tunnel_keys: description.tunnel_keys.clone(),
                    description: Some(description),
                    tasks: vec![TaskUsage { task_id, nano_cpus: u64::MAX, ..Default::default() }],
                    usage: Some(UsageSample::default()),
                    ..HeartbeatRequest::default()
                };
                let _ = dispatcher.heartbeat(request_from(ATTACKER, heartbeat)).await;
            }
            Message::Status(task, container, state) => {
                let [task, container] =
                    [task, container].map(|node| self.first_task_id(NODES[node].0));
                let mut update = running_update(&task, container_id(&container));
                update.status.as_mut().unwrap().set_state(state);
                self.leader.send_updates(&self.agents[0], vec![update]).await.unwrap();
            }
            Message::Attach(attachments) => drop(self.attach(ATTACKER, attachments).await),
            Message::NetworksApplied(version) => {
                let request = NetworksAppliedRequest { session_id, version, ..Default::default() };
                let request = request_from(ATTACKER, request);
                dispatcher.networks_applied(request).await.unwrap();
            }
        }
    }

    fn protected_state(&self) -> ProtectedState {
        let (view, ids) = (self.world.store.view(), [MANAGER, VICTIM]);
        let tasks: Vec<Task> =
            ids.iter().flat_map(|id| view.tasks_by_node(Id::new(id))).cloned().collect();
        let node =
            |name| view.resolve::<Node>(name).map(|n| n.id.clone()).map_err(|e| e.to_string());
        let containers = tasks.iter().map(|task| container_id(&task.id));
        let containers = containers.flat_map(|id| [id::short(&id).to_owned(), id]);
        let references = containers.chain(["web.m1".into(), "web.w1".into()]);
        let resolved = references.map(|reference| self.exec_target(&reference));
        let resolved = resolved.chain(["m1", "w1", "victim0", VICTIM].map(node)).collect();
        let assignments =
            ids.map(|id| without_attacker(node_assignments(&view, Id::new(id)))).into();
        ProtectedState {
            nodes: ids.map(|id| self.world.get_node(id)).into(),
            tasks,
            assignments,
            resolved,
        }
    }

    /// Checks the DNS names that the victim receives for the attacker's containers.
    fn check_attacker_names(&self) {
        let view = self.world.store.view();
        let victim_claim = self.world.get_node(VICTIM).container_attachments[0].claimed_at;
        let mut allowed: Vec<String> = vec!["w2".into(), ATTACKER.into()];
        allowed.extend(
            view.tasks_by_node(Id::new(ATTACKER)).map(|t| id::short(&container_id(&t.id)).into()),
        );
        for assignment in node_assignments(&view, Id::new(VICTIM)).into_values() {
            let Some(Item::Endpoint(endpoint)) = assignment.item else { continue };
            for backend in endpoint.backends.iter().filter(|backend| backend.node_id == ATTACKER) {
                let is_harmless = |name: &String| match endpoint.service_name.as_str() {
                    "" => !name.contains('.') && backend.claimed_at > victim_claim,
                    _ => allowed.contains(name),
                };
                assert!(backend.names.iter().all(is_harmless), "{backend:?}");
            }
        }
    }
}

fn without_attacker(
    mut assignments: BTreeMap<AssignmentKey, Assignment>,
) -> BTreeMap<AssignmentKey, Assignment> {
    assignments.retain(
        |key, _| !matches!(key, AssignmentKey::Endpoint(owner, _) if owner.as_str() == ATTACKER),
    );
    for assignment in assignments.values_mut() {
        // A digest also covers the entries of the attacker.
        match &mut assignment.item {
            Some(Item::Endpoint(endpoint)) => {
                endpoint.backends.retain(|backend| backend.node_id != ATTACKER);
                endpoint.digest = 0;
            }
            Some(Item::NetworkNodes(network)) => {
                network.nodes.retain(|node| node.node_id != ATTACKER);
                network.digest = 0;
            }
            _ => {}
        }
    }
    assignments
}

async fn check_containment(messages: Vec<Message>) {
    let mut fixture = Fixture::new().await;
    fixture.attach(VICTIM, vec![container_attachment(99, "db", "app")]).await;
    fixture.world.run_passes();
    let before = fixture.protected_state();
    assert!(before.resolved.iter().all(Result::is_ok), "{:?}", before.resolved);
    for message in messages {
        fixture.send(message).await;
        // Descriptions in heartbeats are stored at most once a second.
        sleep_secs(1.0).await;
        for agent in &fixture.agents {
            fixture.leader.heartbeat(agent).await.unwrap();
        }
        fixture.world.now += Duration::from_secs(1);
        fixture.world.run_passes();
        assert_eq!(fixture.protected_state(), before);
        fixture.check_attacker_names();
    }
    fixture.publish_port(8081).await.unwrap();
    let response = fixture.attach(MANAGER, vec![container_attachment(98, "late", "fixed")]).await;
    assert_eq!(response.rejected, []);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn worker_messages_cannot_change_other_nodes(messages in vec(message(), 1..12)) {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        let runtime = builder.enable_time().start_paused(true).build().unwrap();
        runtime.block_on(check_containment(messages));
    }
}
