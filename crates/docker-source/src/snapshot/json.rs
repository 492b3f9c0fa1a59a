//! The parts of Docker's responses that a snapshot keeps. Unlike the types of `swarm-docker-types`,
//! these accept objects with features that this cluster does not have.

use serde::Deserialize;
use serde_json::Value;
use swarm_api::{IpamConfig, NodeAvailability, NodeRole, NodeState, TaskState, UpdateState};
use swarm_docker_types::header::Version;
use swarm_docker_types::spec::endpoint::PortConfig;
use swarm_docker_types::wire::decode::DecodeError;
use swarm_docker_types::wire::name::Name;
use swarm_docker_types::wire::{Mirror, StringMap};

use super::{SourceNode, SourceService, SourceTask};

/// Declares objects whose fields are all optional.
macro_rules! objects {
    ($($name:ident { $($field:ident: $type:ty),* $(,)? })*) => {$(
        #[derive(Default, Deserialize)]
        #[serde(default, rename_all = "PascalCase")]
        pub(super) struct $name {
            $(pub $field: $type,)*
        }
    )*};
}

objects! {
    Cluster { id: String }

    Node { id: String, spec: NodeSpec, description: NodeDescription, status: NodeStatus }
    NodeSpec { labels: StringMap, role: Name<NodeRole>, availability: Name<NodeAvailability> }
    NodeDescription { hostname: String }
    NodeStatus { state: Name<NodeState>, addr: String }

    Service {
        id: String,
        version: Version,
        spec: Value,
        previous_spec: Option<Value>,
        endpoint: Endpoint,
        update_status: UpdateStatus,
        job_status: Option<JobStatus>,
    }
    Endpoint { ports: Vec<PortConfig> }
    UpdateStatus { state: Option<Name<UpdateState>> }
    JobStatus { job_iteration: Version }

    Task {
        id: String,
        service_id: String,
        slot: u64,
        created_at: String,
        node_id: String,
        spec: TaskSpec,
        status: TaskStatus,
        desired_state: Name<TaskState>,
        networks_attachments: Vec<Attachment>,
    }
    TaskSpec { container_spec: ContainerSpec }
    ContainerSpec { image: String }
    TaskStatus { state: Name<TaskState>, err: String, container_status: ContainerStatus }
    ContainerStatus { container_id: String }
    Attachment { network: Network }
    Network { id: String, spec: NetworkSpec }
    NetworkSpec { ipam_options: IpamOptions }
    IpamOptions { configs: Vec<Subnet> }
    Subnet { subnet: String, range: String, gateway: String }
}

impl From<Node> for SourceNode {
    fn from(node: Node) -> Self {
        Self {
            id: node.id,
            hostname: node.description.hostname,
            addr: node.status.addr,
            is_ready: node.status.state.0 == NodeState::NodeReady,
            is_manager: node.spec.role.0 == NodeRole::Manager,
            availability: node.spec.availability.0,
            labels: node.spec.labels,
        }
    }
}

impl TryFrom<Service> for SourceService {
    type Error = DecodeError;

    fn try_from(service: Service) -> Result<Self, DecodeError> {
        let Some(name) = service.spec["Name"].as_str() else {
            return Err(DecodeError::Invalid("a service has no name".into()));
        };

        Ok(Self {
            id: service.id,
            name: name.to_owned(),
            version: service.version.index,
            spec: service.spec,
            previous_spec: service.previous_spec,
            update_state: service.update_status.state.map(|state| state.0),
            ports: service.endpoint.ports.into_api()?,
            job_iteration: service.job_status.map(|status| status.job_iteration.index),
        })
    }
}

impl From<Task> for SourceTask {
    fn from(task: Task) -> Self {
        let requested_ipam = task.networks_attachments.into_iter().map(|attachment| {
            let Network { id, spec } = attachment.network;
            (id, spec.ipam_options.configs.into_iter().map(IpamConfig::from).collect())
        });

        Self {
            id: task.id,
            service_id: task.service_id,
            slot: task.slot,
            created_at: swarm_docker_types::time::parse(&task.created_at).map(Into::into),
            node_id: task.node_id,
            state: task.status.state.0,
            desired_state: task.desired_state.0,
            container_id: task.status.container_status.container_id,
            error: task.status.err,
            image: task.spec.container_spec.image,
            requested_ipam: requested_ipam.collect(),
        }
    }
}

impl From<Subnet> for IpamConfig {
    fn from(Subnet { subnet, range, gateway }: Subnet) -> Self {
        Self { subnet, ip_range: range, gateway, ..Self::default() }
    }
}
