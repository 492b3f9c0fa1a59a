//! The objects of a Docker Swarm at one time.
//!
//! Specs stay in Docker's JSON, so that an option that this cluster does not support fails the
//! assessment of one stack instead of the whole snapshot. The `Source` types deserialize from
//! Docker's responses.

mod json;

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;
use serde_json::Value;
use swarm_api::time::UnixTime;
use swarm_api::{IpamConfig, NodeAvailability, PortConfig, TaskState, UpdateState};
use swarm_client::engine::api_path;
use swarm_docker_types::network::NetworkInspect;

use crate::docker::{Docker, DockerError, list_path};

/// The objects of a Docker Swarm. The `Debug` output can contain credentials.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Snapshot {
    pub cluster_id: String,
    pub nodes: Vec<SourceNode>,
    pub services: Vec<SourceService>,
    pub tasks: Vec<SourceTask>,
    /// The networks with swarm scope. `host` and `bridge` are included only if a service uses them.
    pub networks: Vec<NetworkInspect>,
    /// Without their data.
    pub secrets: Vec<SourceFile>,
    pub configs: Vec<SourceFile>,
}

/// A node of the Docker Swarm.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(from = "json::Node")]
pub struct SourceNode {
    pub id: String,
    pub hostname: String,
    /// The IP address from which the node has connected to Docker's managers.
    pub addr: String,
    pub is_ready: bool,
    pub is_manager: bool,
    pub availability: NodeAvailability,
    pub labels: BTreeMap<String, String>,
}

/// A service of the Docker Swarm.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(try_from = "json::Service")]
pub struct SourceService {
    pub id: String,
    pub name: String,
    pub version: u64,
    /// As Docker returned it, without defaults.
    pub spec: Value,
    pub previous_spec: Option<Value>,
    /// `None` if Docker reports no update.
    pub update_state: Option<UpdateState>,
    /// The published ports, including those that Docker has assigned.
    pub ports: Vec<PortConfig>,
    /// The current run of a job.
    pub job_iteration: Option<u64>,
}

impl SourceService {
    /// Returns the value of a label of the service.
    pub fn label(&self, key: &str) -> Option<&str> {
        self.spec["Labels"][key].as_str()
    }

    /// Returns the name of the stack. A service without one counts as a stack with its name.
    pub fn stack(&self) -> &str {
        let namespace = self.label(swarm_api::stack::NAMESPACE_LABEL);
        namespace.filter(|name| !name.is_empty()).unwrap_or(&self.name)
    }

    /// Returns the IDs of the service's networks.
    pub fn network_ids(&self) -> impl Iterator<Item = &str> {
        // Before API 1.44, the networks can be outside the task template.
        let lists = [&self.spec["TaskTemplate"]["Networks"], &self.spec["Networks"]];
        let attachments = lists.into_iter().filter_map(Value::as_array).flatten();
        attachments.filter_map(|attachment| attachment["Target"].as_str())
    }
}

/// A task of the Docker Swarm.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(from = "json::Task")]
pub struct SourceTask {
    pub id: String,
    pub service_id: String,
    /// 0 in a global service.
    pub slot: u64,
    /// Empty until the task is assigned.
    pub node_id: String,
    pub created_at: Option<UnixTime>,
    pub state: TaskState,
    pub desired_state: TaskState,
    /// Empty if the task has had no container.
    pub container_id: String,
    pub error: String,
    pub image: String,
    /// For the ID of each attached network, the subnets that its creator specified. Docker's
    /// network objects do not distinguish them from allocated ones.
    pub requested_ipam: BTreeMap<String, Vec<IpamConfig>>,
}

/// A secret or config of the Docker Swarm.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
pub struct SourceFile {
    pub id: String,
    /// As Docker returned it.
    pub spec: Value,
}

impl Snapshot {
    /// Reads the swarm from one of its managers. Changes nothing.
    pub async fn read(docker: &Docker) -> Result<Self, DockerError> {
        if !docker.info().await?.swarm.control_available {
            return Err(DockerError::NotManager);
        }
        Self::read_from_manager(docker).await
    }

    /// Like [`Self::read`], for a daemon that is known to be a manager of Docker. That check is
    /// slow, because Docker runs several programs to describe itself.
    pub async fn read_from_manager(docker: &Docker) -> Result<Self, DockerError> {
        // An object is read after those that refer to it, so that references resolve.
        let cluster: json::Cluster = docker.get("/swarm").await?;
        let mut snapshot = Self {
            cluster_id: cluster.id,
            services: docker.list_services().await?,
            tasks: docker.get("/tasks").await?,
            nodes: docker.get("/nodes").await?,
            networks: docker.get(list_path(&["networks"], &[("scope", "swarm")])).await?,
            secrets: docker.get("/secrets").await?,
            configs: docker.get("/configs").await?,
        };
        snapshot.read_predefined_networks(docker).await?;
        Ok(snapshot)
    }

    /// Adds the swarm's counterparts of `host` and `bridge`, which Docker does not list.
    async fn read_predefined_networks(&mut self, docker: &Docker) -> Result<(), DockerError> {
        let mut ids: BTreeSet<&str> =
            self.services.iter().flat_map(SourceService::network_ids).collect();
        for network in &self.networks {
            ids.remove(network.id.as_str());
        }

        for id in ids {
            match docker.get(api_path(&["networks", id], &[("scope", "swarm")])).await {
                Ok(network) => self.networks.push(network),
                // The assessment reports the service that refers to it.
                Err(error) if error.is_not_found() => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Returns the node with Docker's ID `id`.
    pub fn node(&self, id: &str) -> Option<&SourceNode> {
        self.nodes.iter().find(|node| node.id == id)
    }

    /// Returns the hostname of a node, or its ID if it has been removed.
    pub fn hostname<'a>(&'a self, id: &'a str) -> &'a str {
        self.node(id).map_or(id, |node| &node.hostname)
    }
}
