//! Tests that a compromised worker, simulated by a fake agent, affects only itself.

use swarm_access::audit::Recorder;
use swarm_access::managers::Managers;
use swarm_api::id::Id;
use swarm_api::time::UnixTime;
use swarm_api::{
    AuditEvent, ContainerAttachment, ContainerStatus, IpamConfig, Network, Node, NodeDescription,
    NodeRole, Platform, TaskState, TaskStatus, TaskStatusUpdate, TunnelKey, id,
};
use swarm_dispatcher::testing::{Agent, TestDispatcher, clock, request_from, start_dispatcher};
use swarm_orchestrator::testing::{World, as_global, on_network, publish_port, task_template};
use swarm_rpc::audit_server::Audit as _;
use swarm_rpc::dispatcher_server::Dispatcher as _;
use swarm_rpc::services_server::Services as _;
use swarm_rpc::{
    ReportAuditEventsRequest, SessionRequest, SyncAttachmentsRequest, SyncAttachmentsResponse,
    UpdateServiceRequest,
};
use tokio_stream::StreamExt;
use tonic::transport::server::TcpConnectInfo;
use tonic::{Code, Request, Status};

use crate::Control;
use crate::attachments::AttachmentService;
use crate::audit::AuditService;

mod property;

const MANAGER: &str = "manager0id";
const VICTIM: &str = "victim0id";
/// Node ID of the attacker. The node and its tasks sort before all other nodes and tasks.
const ATTACKER: &str = "attacker0id";
/// ID, hostname and address of each node.
const NODES: [(&str, &str, &str); 3] =
    [(ATTACKER, "w2", "192.0.2.3"), (MANAGER, "m1", "192.0.2.1"), (VICTIM, "w1", "192.0.2.2")];

/// Three registered nodes, each with a running task of the global service `web` on the attachable
/// network `app`.
struct Fixture {
    world: World,
    leader: TestDispatcher,
    control: Control,
    attachments: AttachmentService,
    /// The sessions of the nodes, in the order of [`NODES`].
    agents: Vec<Agent>,
}

fn honest_description(hostname: &str, address: &str) -> NodeDescription {
    NodeDescription {
        hostname: hostname.into(),
        data_path_addr: address.into(),
        listen_addr: format!("{address}:2377"),
        platform: Some(Platform::default()),
        tunnel_keys: vec![TunnelKey { public_key: vec![address.as_bytes()[8]; 32], epoch: 1 }],
        ..NodeDescription::default()
    }
}

fn container_id(task_id: &str) -> String {
    format!("{:0<64}", id::container_prefix(task_id))
}

fn running_update(task_id: &str, container_id: String) -> TaskStatusUpdate {
    let container = Some(ContainerStatus { container_id, ..ContainerStatus::default() });
    let status = TaskStatus { state: TaskState::Running.into(), container, ..Default::default() };
    TaskStatusUpdate { task_id: task_id.into(), status: Some(status) }
}

fn container_attachment(number: usize, name: &str, network: &str) -> ContainerAttachment {
    let (container_id, name) = (format!("{number:064x}"), name.into());
    ContainerAttachment {
        container_id,
        name,
        network_id: network.into(),
        ..ContainerAttachment::default()
    }
}

impl Fixture {
    async fn new() -> Self {
        let mut world = World::unversioned(&NODES.map(|node| node.0));
        for (id, hostname, address) in NODES {
            world.edit::<Node>(id, |node| {
                node.set_role(if id == MANAGER { NodeRole::Manager } else { NodeRole::Worker });
                (node.join_hostname, node.description) =
                    (hostname.into(), Some(honest_description(hostname, address)));
            });
        }
        world.create_network("app", |spec| spec.attachable = true);
        world.create_network("fixed", |spec| {
            spec.attachable = true;
            spec.ipam.push(IpamConfig { subnet: "10.9.0.0/27".into(), ..IpamConfig::default() });
        });
        world.create_service("web", 0, |spec| {
            as_global(spec);
            on_network(spec, "app");
            publish_port(spec, 80, 8080);
            task_template(spec).container.as_mut().unwrap().hostname = "{{.Node.Hostname}}".into();
        });
        world.converge();
        let store = world.store.clone();
        let control = Control::new(store.clone(), Managers::Standalone, clock());
        let (leader, attachments) =
            (start_dispatcher(&store), AttachmentService::new(store, clock()));
        let mut fixture = Self { world, leader, control, attachments, agents: Vec::new() };
        for (id, hostname, address) in NODES {
            let agent = fixture.register(id, honest_description(hostname, address)).await.unwrap();
            let task = fixture.first_task_id(id);
            fixture
                .leader
                .send_updates(&agent, vec![running_update(&task, container_id(&task))])
                .await
                .unwrap();
            fixture.agents.push(agent);
        }
        fixture
    }

    /// Opens a session from the node's real address.
    async fn register(&self, node: &str, description: NodeDescription) -> Result<Agent, Status> {
        let (.., address) = NODES.iter().find(|entry| entry.0 == node).unwrap();
        let mut request = request_from(
            node,
            SessionRequest { description: Some(description), ..SessionRequest::default() },
        );
        let remote_addr = Some(format!("{address}:40000").parse().unwrap());
        request.extensions_mut().insert(TcpConnectInfo { local_addr: None, remote_addr });
        let mut messages = self.leader.dispatcher.session(request).await?.into_inner();
        let first_message = messages.next().await.unwrap()?;
        Ok(Agent {
            node_id: node.into(),
            session_id: first_message.session_id.clone(),
            first_message,
            messages,
        })
    }

    /// Returns the ID of the node's first task.
    fn first_task_id(&self, node: &str) -> String {
        self.world.store.view().tasks_by_node(Id::new(node)).next().unwrap().id.clone()
    }

    async fn attach(
        &self,
        node: &str,
        attachments: Vec<ContainerAttachment>,
    ) -> SyncAttachmentsResponse {
        let base_version = self.world.get_node(node).attachments_version;
        self.attachments
            .sync(Id::new(node), SyncAttachmentsRequest { base_version, attachments })
            .await
            .unwrap()
    }

    /// Returns the node that `exec` into `reference` is sent to.
    fn exec_target(&self, reference: &str) -> Result<String, String> {
        let view = self.world.store.view();
        let task = crate::node_proxy::resolve_task(&view, reference);
        task.map(|task| task.node_id.clone()).map_err(|error| error.to_string())
    }

    /// Updates `web` as an admin so that it also publishes `port`. Returns the warnings.
    async fn publish_port(&self, port: u32) -> Result<Vec<String>, Status> {
        let service = self.world.get_service("web");
        let mut spec = service.spec.unwrap();
        spec.endpoint.as_mut().unwrap().ports.truncate(1);
        publish_port(&mut spec, 81, port);
        let (service_id, version) = (service.id, service.meta.unwrap().version);
        let update =
            UpdateServiceRequest { service_id, version, spec: Some(spec), ..Default::default() };
        Ok(self.control.update_service(Request::new(update)).await?.into_inner().warnings)
    }
}

#[tokio::test(start_paused = true)]
async fn worker_ports_do_not_block_service_updates() {
    let fixture = Fixture::new().await;
    let description = NodeDescription {
        client_ports: vec![8080, 443],
        listen_addr: "192.0.2.3:5000".into(),
        ..honest_description("w2", "192.0.2.3")
    };
    let _session = fixture.register(ATTACKER, description).await.unwrap();
    for port in [443, 5000] {
        let warnings = fixture.publish_port(port).await.unwrap();
        assert!(warnings.iter().any(|text| text.contains("node w2 uses port")), "{warnings:?}");
    }
    // A port that a manager uses is rejected only if the update adds it; 8080 is already published.
    let description =
        NodeDescription { client_ports: vec![8080, 443], ..honest_description("m1", "192.0.2.1") };
    let _session = fixture.register(MANAGER, description).await.unwrap();
    fixture.publish_port(9000).await.unwrap();
    let error = fixture.publish_port(443).await.unwrap_err();
    assert!(error.message().contains("node m1 uses it"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn worker_cannot_claim_foreign_container_id() {
    let fixture = Fixture::new().await;
    let (task_id, victim_container_id) =
        (fixture.first_task_id(ATTACKER), container_id(&fixture.first_task_id(VICTIM)));
    assert_eq!(fixture.exec_target(&container_id(&task_id)).unwrap(), ATTACKER);
    for claim in [victim_container_id.clone(), format!("{:f<64}", id::short(&victim_container_id))]
    {
        fixture
            .leader
            .send_updates(&fixture.agents[0], vec![running_update(&task_id, claim)])
            .await
            .unwrap();
        assert_eq!(fixture.exec_target(&victim_container_id).unwrap(), VICTIM);
        assert_eq!(fixture.exec_target(id::short(&victim_container_id)).unwrap(), VICTIM);
    }
}

#[tokio::test(start_paused = true)]
async fn worker_cannot_claim_node_name_or_id() {
    let fixture = Fixture::new().await;
    for name in ["m1", "manager0"] {
        let _session =
            fixture.register(ATTACKER, honest_description(name, "192.0.2.3")).await.unwrap();
        assert_eq!(fixture.world.store.view().resolve::<Node>(name).unwrap().id, MANAGER);
        assert_eq!(fixture.exec_target("web.m1").unwrap(), MANAGER);
    }
}

#[tokio::test(start_paused = true)]
async fn worker_cannot_exhaust_or_expand_network() {
    let fixture = Fixture::new().await;
    // `fixed` has 29 usable addresses, including one for the node. `app` has 254 and can be
    // expanded.
    for (network, limit) in [("fixed", 14), ("app", 127)] {
        let many_attachments =
            || (0..600).map(|number| container_attachment(number, "c", network)).collect();
        for _ in 0..2 {
            let response = fixture.attach(ATTACKER, many_attachments()).await;
            assert_eq!(response.attachments.len(), limit, "{network}");
            assert!(response.rejected[0].reason.contains("at most half"));
        }
        assert_eq!(
            fixture.attach(VICTIM, vec![container_attachment(0, "db", network)]).await.rejected,
            []
        );
        assert!(
            fixture
                .world
                .store
                .view()
                .get::<Network>(Id::new(network))
                .unwrap()
                .extra_subnets
                .is_empty()
        );
    }
}

#[tokio::test(start_paused = true)]
async fn worker_cannot_backdate_names_or_use_dotted_aliases() {
    let fixture = Fixture::new().await;
    fixture.attach(ATTACKER, vec![container_attachment(1, "early", "app")]).await;
    let victim =
        fixture.attach(VICTIM, vec![container_attachment(2, "db", "app")]).await.attachments;
    let renamed = ContainerAttachment { claimed_at: 1, ..container_attachment(1, "db", "app") };
    let attacker = fixture.attach(ATTACKER, vec![renamed]).await.attachments;
    assert!(attacker[0].claimed_at > victim[0].claimed_at);
    assert_eq!(
        fixture.attach(VICTIM, vec![container_attachment(2, "db", "app")]).await.attachments,
        victim
    );
    let dotted = vec![ContainerAttachment {
        aliases: vec!["api.example.com".into()],
        ..container_attachment(3, "c", "app")
    }];
    let rejected = fixture.attach(ATTACKER, dotted.clone()).await.rejected;
    assert_eq!(Code::from(rejected[0].code), Code::PermissionDenied);
    assert_eq!(fixture.attach(MANAGER, dotted).await.rejected, []);
}

#[tokio::test(start_paused = true)]
async fn worker_audit_events_are_attributed_and_bounded() {
    let fixture = Fixture::new().await;
    let _session = fixture.register(ATTACKER, honest_description("m1", "192.0.2.3")).await.unwrap();
    let (store, recorder) = (fixture.world.store.clone(), Recorder::default());
    let managers = Managers::Standalone;
    let service = AuditService { store, managers, recorder: recorder.clone(), clock: clock() };
    let forged_event = |number: usize| AuditEvent {
        timestamp: Some(UnixTime::MAX.into()),
        user: "root@m1".into(),
        node: "m1".into(),
        reported_by: VICTIM.into(),
        object: number.to_string(),
        outcome: "x".repeat(10_000),
        ..AuditEvent::default()
    };
    let report = async |node: &str, count: usize| {
        let report = ReportAuditEventsRequest {
            events: (0..count).map(forged_event).collect(),
            dropped: u64::MAX,
        };
        service
            .report_audit_events(request_from(node, report))
            .await
            .map(drop)
            .map_err(|status| status.code())
    };
    assert_eq!(report(ATTACKER, 257).await, Err(Code::InvalidArgument));
    assert_eq!(report(ATTACKER, 200).await, Ok(()));
    assert_eq!(report(ATTACKER, 200).await, Err(Code::ResourceExhausted));
    assert_eq!(report(VICTIM, 1).await, Ok(()));
    let (events, dropped) = recorder.take_batch();
    assert_eq!((events.len(), dropped), (203, 0));
    for event in &events[..201] {
        assert_eq!([&*event.node, &*event.reported_by], [ATTACKER; 2]);
        assert_eq!(event.user, format!("root@{ATTACKER}"));
        assert!(event.outcome.len() <= 400 && event.timestamp.unwrap().seconds < 2000);
    }
    assert_eq!(events[201].node, "w1");
}
