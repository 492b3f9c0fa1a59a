//! The steps that turn one host into a node, and their cleanup in the cluster.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail};
use swarm_api::{Node, NodeRole, Reachability};
use swarm_ca::JoinToken;
use swarm_client::ssh::Destination;
use swarm_provision::{
    DESTINATION_LABEL, Facts, Host, JoinOptions, MANAGEMENT_PORT, Membership, Packages, Ports,
};
use swarm_rpc::{ListNodesRequest, RemoveNodeRequest, RevokeJoinTokenRequest};
use swarm_spec::data_path;
use tokio_util::sync::CancellationToken;

use super::hostnames::Hostnames;
use super::network_check::NetworkCheck;
use crate::client::{Client, call};
use crate::commands::cluster::{self, Availability, Role};
use crate::commands::node::destination::check_destination;
use crate::commands::node::{find, role, update_spec};
use crate::error::is_not_found;
use crate::provision::progress::{Progress, Status};
use crate::provision::roll_back;

/// Lifetime of a host's token, which is created immediately before the host joins.
const TOKEN_TTL: Duration = Duration::from_secs(600);

/// Settings of the new nodes.
pub struct NodeOptions {
    pub role: Role,
    pub availability: Availability,
    pub advertise_addr: Option<String>,
    pub data_path_addr: Option<String>,
}

/// State shared by all hosts.
pub struct Installer {
    client: Client,
    packages: Packages,
    options: NodeOptions,
    cluster_id: String,
    ports: Ports,
    manager_addrs: Vec<String>,
    hostnames: Hostnames,
    network: NetworkCheck,
    progress: Progress,
}

impl Installer {
    /// Reads the cluster's settings. Fails if the client may not add nodes.
    pub async fn new(client: &Client, packages: Packages, options: NodeOptions) -> Result<Self> {
        let cluster = cluster::get_cluster(client).await?;
        // Only admins receive the join tokens.
        cluster::join_token(&cluster, Role::Worker)?;

        let nodes = call!(client, list_nodes, ListNodesRequest::default())?.nodes;

        let manager_addrs = nodes
            .iter()
            .filter_map(|node| node.manager_status.as_ref())
            .filter(|manager| manager.reachability() != Reachability::Unreachable)
            .map(|manager| manager.addr.clone())
            .collect();
        let data_path = data_path::resolve_port(cluster.data_path_port)?;

        Ok(Self {
            client: client.clone(),
            packages,
            options,
            cluster_id: cluster.id,
            ports: Ports { management: None, data_path },
            manager_addrs,
            hostnames: Hostnames::new(&nodes),
            network: NetworkCheck::new(client, &nodes).await?,
            progress: Progress::new(),
        })
    }

    /// Adds the host, or rolls back all changes to it and to the cluster.
    pub async fn add(&self, mut host: Host, cancel: &CancellationToken) -> Result<()> {
        let status = self.progress.status(&host.destination);
        let mut token = None;
        let steps = self.prepare(&mut host, &mut token, &status);
        let result = cancel.run_until_cancelled(steps).await;
        let (node, facts) = match result.unwrap_or_else(|| Err(anyhow!("interrupted"))) {
            Ok(prepared) => prepared,
            Err(error) => {
                status.set("failed; cleaning up");
                let error = roll_back(host, error).await;
                return match self.remove_joined_node(token.as_ref()).await {
                    Ok(()) => Err(error),
                    Err(cause) => bail!("{error:#}; failed to remove the node: {cause:#}"),
                };
            }
        };

        host.commit().await?;
        status.warn_without_systemd(&facts);

        let is_promoted = self.options.role == Role::Manager && node.role() == NodeRole::Worker;
        if is_promoted {
            status.set("promoting the node");
            let promotion = role::change_and_wait(&self.client, &node.id, NodeRole::Manager);
            promotion.await.context("the host joined as a worker, but was not promoted")?;
        }

        let is_manager = is_promoted || node.role() == NodeRole::Manager;
        let role = if is_manager { Role::Manager } else { Role::Worker }.name();
        let verb = if token.is_some() || is_promoted { "now" } else { "already" };
        status.print(format_args!("{} ({}) is {verb} a {role}", node.hostname(), node.id));
        Ok(())
    }

    /// Runs the steps that can be rolled back. Sets `token` before the host can use it.
    async fn prepare(
        &self,
        host: &mut Host,
        token: &mut Option<JoinToken>,
        status: &Status<'_>,
    ) -> Result<(Node, Facts)> {
        let facts = host.inspect(|event| status.report(event)).await?;
        let node_id = match &facts.membership {
            Some(membership) => self.check_member(membership, &host.destination).await?,
            None => {
                self.hostnames.reserve(&facts.hostname, &host.destination)?;
                host.install(&facts, &self.packages, self.ports, |event| status.report(event))
                    .await?;

                status.set("joining the cluster");
                let created =
                    cluster::create_token(&self.client, Role::Worker, TOKEN_TTL, true).await?;
                let node_id = self.join(host, token.insert(created)).await?;

                status.set("verifying the network");
                let port = cluster_port(&find(&self.client, &node_id).await?);
                if let Some(note) = cluster::port_note(port) {
                    status.print(format_args!("{note}"));
                }
                for warning in self.network.verify(&node_id, port, self.options.role).await? {
                    status.print(format_args!("warning: {warning}"));
                }
                node_id
            }
        };

        let destination = host.destination.to_string();
        let is_new = facts.membership.is_none();
        let node = update_spec(&self.client, &node_id, |spec| {
            let labels = &mut spec.annotations.get_or_insert_default().labels;
            labels.insert(DESTINATION_LABEL.to_owned(), destination.clone());
            if is_new {
                spec.set_availability(self.options.availability.into());
            }
            Ok(())
        })
        .await?;

        Ok((node, facts))
    }

    /// Returns the node ID of a host that is already a member of this cluster.
    async fn check_member(
        &self,
        membership: &Membership,
        destination: &Destination,
    ) -> Result<String> {
        let Membership { cluster_id, node_id, .. } = membership;
        if *cluster_id != self.cluster_id {
            bail!(
                "the host is a member of another cluster ({cluster_id}): \
                 run 'swarmctl cluster leave' on \
                 it first"
            );
        }

        let node = match find(&self.client, node_id).await {
            Err(error) if is_not_found(&error) => bail!(
                "the host was removed from this cluster: \
                 run 'swarmctl cluster leave --force' on it first"
            ),
            node => node?,
        };

        let nodes = call!(self.client, list_nodes, ListNodesRequest::default())?.nodes;
        check_destination(&node, destination, &nodes)?;
        Ok(node.id)
    }

    /// Joins the host and returns its node ID, as recorded by the managers.
    async fn join(&self, host: &mut Host, token: &JoinToken) -> Result<String> {
        let options = JoinOptions {
            token: &token.to_string(),
            managers: &self.manager_addrs,
            advertise_addr: self.options.advertise_addr.as_deref(),
            data_path_addr: self.options.data_path_addr.as_deref(),
        };
        host.join(options).await?;

        let digest = token.digest();
        let root_ca = cluster::get_cluster(&self.client).await?.root_ca.unwrap_or_default();
        let mut records = root_ca.temporary_tokens.into_iter();
        let record = records.find(|record| record.digest == digest && !record.used_by.is_empty());
        Ok(record.context("the managers have no record that the host used its token")?.used_by)
    }

    /// Revokes the token and removes the node that joined with it, if any.
    async fn remove_joined_node(&self, token: Option<&JoinToken>) -> Result<()> {
        let Some(token) = token else { return Ok(()) };
        let request = RevokeJoinTokenRequest { digest: token.digest() };
        let node = call!(self.client, revoke_join_token, request)?.used_by;
        if node.is_empty() {
            return Ok(());
        }
        call!(self.client, remove_node, RemoveNodeRequest { node, force: true }).map(drop)
    }
}

/// Returns the TCP port that the node has chosen for cluster management.
fn cluster_port(node: &Node) -> u16 {
    let address = node.description.as_ref().map_or("", |description| &description.listen_addr);
    address.parse::<SocketAddr>().map_or(MANAGEMENT_PORT, |address| address.port())
}
