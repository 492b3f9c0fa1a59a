//! Pairs the nodes of this cluster with those of the Docker Swarm, and connects the leader to both
//! daemons of each host.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use futures::future::join_all;
use futures::{FutureExt, StreamExt, stream};
use swarm_access::error::{PeerCallError, call_peer, status_cause};
use swarm_api::{Node, NodeRole};
use swarm_client::engine::{chunk_reader, chunk_writer};
use swarm_control::ControlContext;
use swarm_docker_source::{Connection, Docker, Snapshot, SourceNode, TargetHost};
use swarm_rpc::node_migration_client::NodeMigrationClient;
use swarm_rpc::{DockerHost, EngineChunk, GetDockerHostRequest};
use tonic::transport::Channel;

use crate::error::{Incomplete, StepResult, sanitized};

/// Timeout for a call to a node that transfers no bulk data.
pub(crate) const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for asking all nodes about Docker. A node that misses it counts as having none.
const DISCOVERY_TIMEOUT: Duration = Duration::from_secs(15);

/// A node of this cluster whose host is also a node of a Docker Swarm.
#[derive(Clone)]
pub(crate) struct Host {
    pub node: Node,
    pub docker: DockerHost,
    channel: Channel,
}

impl Host {
    pub fn name(&self) -> &str {
        self.node.trusted_name()
    }

    pub fn is_manager(&self) -> bool {
        self.node.role() == NodeRole::Manager
    }

    pub fn client(&self) -> NodeMigrationClient<Channel> {
        NodeMigrationClient::new(self.channel.clone())
    }

    /// Returns a client for the host's Docker daemon.
    pub fn dockerd(&self) -> Docker {
        let client = self.client();
        Docker::new(move || connect_docker(client.clone()).boxed())
    }

    /// Returns whether the managers' own knowledge of the node matches Docker's `source`. Otherwise
    /// a worker could get the volumes and tasks of any host by claiming its ID.
    fn is_same_machine(&self, source: &SourceNode) -> bool {
        let has_address =
            source.addr.parse().is_ok_and(|ip| self.node.verified_addrs().contains(&ip));
        self.is_manager() || has_address || self.node.verified_hostname() == Some(&source.hostname)
    }
}

async fn connect_docker(
    mut client: NodeMigrationClient<Channel>,
) -> io::Result<Box<dyn Connection>> {
    let (writer, chunks) = chunk_writer();
    let chunks = stream::iter([EngineChunk::default()]).chain(chunks);

    match client.connect_docker(chunks).await {
        Ok(response) => Ok(Box::new(tokio::io::join(chunk_reader(response.into_inner()), writer))),
        Err(status) => Err(io::Error::other(status_cause(&status))),
    }
}

fn channel(context: &ControlContext, node: &Node) -> StepResult<Channel> {
    let Some(credentials) = &context.credentials else {
        return Err(Incomplete::Unavailable("the manager has no certificate".into()));
    };

    let addr = node.description.as_ref().map_or("", |description| &description.listen_addr);
    credentials
        .peer_channel(addr, &node.id)
        .map_err(|error| Incomplete::from_node(node.trusted_name(), &PeerCallError::from(error)))
}

/// Returns the ready nodes whose hosts are in a Docker Swarm.
///
/// The result is `None` if all managers have answered and none of them is on a manager of Docker. A
/// worker cannot take that place, because it could invent services for the admin to apply.
pub(crate) async fn discover(context: &ControlContext) -> StepResult<Option<Vec<Host>>> {
    let view = context.store.view();
    let nodes: Vec<&Node> = view.all::<Node>().filter(|node| node.is_ready()).collect();
    let results = join_all(nodes.iter().map(|node| describe(context, node))).await;

    let mut hosts = Vec::new();
    let mut manager_error = None;
    for (node, result) in nodes.into_iter().zip(results) {
        match result {
            Ok(host) if host.docker.is_locked && host.is_manager() => {
                manager_error = Some(Incomplete::Unavailable(format!(
                    "Docker on node {} is locked: run 'docker swarm unlock' there",
                    host.name()
                )));
            }
            Ok(host) if host.docker.docker_node_id.is_empty() => {}
            Ok(host) => hosts.push(host),
            Err(error) if node.role() == NodeRole::Manager => manager_error = Some(error),
            Err(_) => {}
        }
    }

    if hosts.iter().any(is_entry) {
        return Ok(Some(hosts));
    }

    let mut managers = view.all::<Node>().filter(|node| node.role() == NodeRole::Manager);
    if let Some(down) = managers.find(|node| !node.is_ready()) {
        let name = down.trusted_name();
        let message =
            format!("manager {name} is down, and no other one can reach the Docker Swarm");
        return Err(Incomplete::Unavailable(message));
    }
    manager_error.map_or(Ok(None), Err)
}

/// Returns whether the leader may read the Docker Swarm through `host`.
fn is_entry(host: &Host) -> bool {
    host.is_manager() && host.docker.is_docker_manager
}

async fn describe(context: &ControlContext, node: &Node) -> StepResult<Host> {
    let channel = channel(context, node)?;
    let mut client = NodeMigrationClient::new(channel.clone());

    match call_peer(DISCOVERY_TIMEOUT, client.get_docker_host(GetDockerHostRequest {})).await {
        Ok(docker) => Ok(Host { node: node.clone(), docker, channel }),
        Err(error) => Err(Incomplete::from_node(node.trusted_name(), &error)),
    }
}

/// The Docker Swarm at one moment, and the hosts that it shares with this cluster.
pub(crate) struct Source {
    /// A manager of the Docker Swarm.
    pub docker: Docker,
    pub snapshot: Snapshot,
    /// Keyed by Docker's node ID.
    pub hosts: BTreeMap<String, Host>,
}

impl Source {
    /// Finds and reads the Docker Swarm.
    pub async fn connect(context: &ControlContext) -> StepResult<Self> {
        let hosts = discover(context).await?.ok_or_else(no_docker_manager)?;
        Self::read(&hosts).await
    }

    /// Reads the Docker Swarm through the first of the [discovered](discover) `hosts` that works.
    pub async fn read(hosts: &[Host]) -> StepResult<Self> {
        let mut last_error = no_docker_manager();
        for entry in hosts.iter().filter(|host| is_entry(host)) {
            let docker = entry.dockerd();
            match Snapshot::read_from_manager(&docker).await {
                Ok(snapshot) => {
                    let hosts = pair(hosts, &snapshot);
                    return Ok(Self { docker, snapshot, hosts });
                }
                Err(error) => last_error = error.into(),
            }
        }
        Err(last_error)
    }

    /// Returns the host of one of Docker's nodes.
    pub fn host(&self, docker_node_id: &str) -> StepResult<&Host> {
        self.hosts.get(docker_node_id).ok_or_else(|| {
            let name = self.node_name(docker_node_id);
            Incomplete::Unavailable(format!("node {name}: swarmd or Docker is not responding"))
        })
    }

    /// Returns the host of one of this cluster's nodes.
    pub fn host_of_node(&self, node_id: &str) -> Option<&Host> {
        self.hosts.values().find(|host| host.node.id == node_id)
    }

    /// Returns the hostname of one of Docker's nodes, or its ID if it was removed.
    pub fn node_name(&self, docker_node_id: &str) -> String {
        sanitized(self.snapshot.hostname(docker_node_id))
    }

    /// Returns the hosts in the form that the assessment takes.
    pub fn target_hosts(&self) -> BTreeMap<String, TargetHost> {
        let mut targets = BTreeMap::new();
        for (docker_node_id, host) in &self.hosts {
            let target = TargetHost {
                node_id: host.node.id.clone(),
                hostname: host.node.hostname().to_owned(),
            };
            targets.insert(docker_node_id.clone(), target);
        }
        targets
    }
}

pub(crate) fn no_docker_manager() -> Incomplete {
    Incomplete::Unavailable(
        "no manager of this cluster is on the host of a running Docker Swarm manager: start Docker, \
         promote such a node, or set its 'swarmd --dockerd-socket'"
            .into(),
    )
}

/// Finds the host of each of Docker's nodes. A node that several hosts claim gets none.
fn pair(hosts: &[Host], snapshot: &Snapshot) -> BTreeMap<String, Host> {
    let mut pairs = BTreeMap::new();
    for source in &snapshot.nodes {
        let mut claimants = hosts
            .iter()
            .filter(|host| host.docker.docker_node_id == source.id && host.is_same_machine(source));

        if let (Some(host), None) = (claimants.next(), claimants.next()) {
            pairs.insert(source.id.clone(), host.clone());
        }
    }
    pairs
}
