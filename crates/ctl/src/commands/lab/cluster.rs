//! Forms a cluster from a lab's hosts by running `init` on the first manager and `join` on the
//! rest.

use std::time::Duration;

use anyhow::{Context, Result, bail};
use futures::future::try_join_all;
use swarm_api::{Cluster, Node, NodeRole, NodeState, Reachability};
use swarm_rpc::{ErrorReason, InitRequest, JoinRequest, ListNodesRequest, LocalState};
use tokio::time::{Instant, sleep, timeout_at};
use tonic::Code;

use crate::client::target::DaemonTarget;
use crate::client::{Client, call, into_local_response};
use crate::commands::cluster::{Role, get_cluster, join_token};
use crate::output;

/// Timeout for a join, which takes one or two round trips plus a snapshot transfer for a manager.
const JOIN_TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout for all nodes to become ready after the last join.
const READY_TIMEOUT: Duration = Duration::from_secs(120);
/// Time to wait before printing the nodes that are not ready yet.
const REPORT_DELAY: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Lab host that joins the cluster.
pub struct Member {
    /// Host name.
    pub name: String,
    /// Public address of a manager behind a router. Empty for other hosts, which detect theirs.
    pub advertise_addr: String,
    /// Whether the host joins as a manager.
    pub is_manager: bool,
    /// Control socket, in `SWARM_HOST` format.
    pub socket: String,
}

/// Creates the cluster or adds missing members, and waits until all are ready.
pub async fn form_cluster(members: &[Member]) -> Result<()> {
    let mut clients = Vec::new();
    for member in members {
        clients.push(
            Client::connect(&DaemonTarget::from_host(&member.socket)).await?.with_leader_wait(None),
        );
    }

    let manager_index = match find_manager(&clients).await? {
        Some(index) => index,
        None => init_cluster(members, &clients).await?,
    };

    let manager_client = clients.get(manager_index).context("no manager available")?;
    let cluster = get_cluster(manager_client).await?;
    let addr = manager_client.info().await?.addr;

    // Managers join sequentially, because each join changes the quorum.
    let (managers, workers): (Vec<_>, Vec<_>) =
        members.iter().zip(&clients).partition(|(member, _)| member.is_manager);
    for (member, client) in managers {
        join_member(member, client, &cluster, &addr).await?;
    }
    try_join_all(
        workers.iter().map(|(member, client)| join_member(member, client, &cluster, &addr)),
    )
    .await?;

    wait_until_ready(manager_client, members).await
}

/// Returns the index of the first member that serves the control API, waiting for managers that are
/// still starting. Returns `None` if no member is a manager yet.
async fn find_manager(clients: &[Client]) -> Result<Option<usize>> {
    let deadline = Instant::now() + READY_TIMEOUT;
    loop {
        let mut has_manager = false;
        for (index, client) in clients.iter().enumerate() {
            let info = client.info().await?;
            if info.control_available {
                return Ok(Some(index));
            }
            has_manager |= info.state() != LocalState::Inactive && info.role() == NodeRole::Manager;
        }

        if !has_manager {
            return Ok(None);
        }
        if Instant::now() >= deadline {
            bail!("the lab's managers did not become ready: see 'swarmctl lab ls'");
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Initializes the cluster on the first manager and returns the index of that member.
async fn init_cluster(members: &[Member], clients: &[Client]) -> Result<usize> {
    let index =
        members.iter().position(|member| member.is_manager).context("the lab has no manager")?;
    let member = &members[index];
    let client = &clients[index];

    let request =
        InitRequest { advertise_addr: member.advertise_addr.clone(), ..InitRequest::default() };
    into_local_response(client.node().init(request).await).with_context(|| member.name.clone())?;

    let deadline = Instant::now() + READY_TIMEOUT;
    while !client.info().await?.control_available {
        if Instant::now() >= deadline {
            bail!("{}: the first manager did not become ready", member.name);
        }
        sleep(POLL_INTERVAL).await;
    }

    output::diagnostic(format_args!("{} initialized the cluster", member.name));
    Ok(index)
}

/// Joins the member unless it has already joined. Retries while the cluster is unavailable, which
/// happens on a busy machine.
async fn join_member(
    member: &Member,
    client: &Client,
    cluster: &Cluster,
    manager_addr: &str,
) -> Result<()> {
    let role = if member.is_manager { Role::Manager } else { Role::Worker };
    let request = JoinRequest {
        advertise_addr: member.advertise_addr.clone(),
        remote_addrs: vec![manager_addr.to_owned()],
        token: join_token(cluster, role)?.to_owned(),
        ..JoinRequest::default()
    };

    let deadline = Instant::now() + JOIN_TIMEOUT;
    while client.info().await?.state() == LocalState::Inactive {
        let mut node = client.node();
        let Ok(result) = timeout_at(deadline, node.join(request.clone())).await else {
            bail!("{} did not join within {} s", member.name, JOIN_TIMEOUT.as_secs());
        };

        let is_unavailable = result.as_ref().is_err_and(|status| {
            status.code() == Code::Unavailable
                || ErrorReason::from_status(status) == ErrorReason::NoLeader
        });
        if is_unavailable && Instant::now() < deadline {
            sleep(POLL_INTERVAL).await;
            continue;
        }

        // An admitted node finishes joining in the background; `wait_until_ready` waits for it.
        if result.is_err() && client.info().await?.state() != LocalState::Inactive {
            output::diagnostic(format_args!("{} is joining", member.name));
            break;
        }

        let response = into_local_response(result).with_context(|| member.name.clone())?;
        let role = match response.role() {
            NodeRole::Manager => "manager",
            NodeRole::Worker => "worker",
        };
        output::diagnostic(format_args!("{} joined as a {role}", member.name));
        break;
    }
    Ok(())
}

async fn wait_until_ready(manager_client: &Client, members: &[Member]) -> Result<()> {
    let start = Instant::now();
    let mut reported = false;

    loop {
        let nodes = call!(manager_client, list_nodes, ListNodesRequest::default())?.nodes;
        let not_ready: Vec<&str> = members
            .iter()
            .filter(|member| !nodes.iter().any(|node| is_ready_member(node, member)))
            .map(|member| member.name.as_str())
            .collect();
        if not_ready.is_empty() {
            return Ok(());
        }

        if start.elapsed() >= READY_TIMEOUT {
            bail!("not ready after {} s: {}", READY_TIMEOUT.as_secs(), not_ready.join(", "));
        }
        if !reported && start.elapsed() >= REPORT_DELAY {
            output::diagnostic(format_args!(
                "waiting for nodes to become ready: {}",
                not_ready.join(", ")
            ));
            reported = true;
        }

        sleep(POLL_INTERVAL).await;
    }
}

fn is_ready_member(node: &Node, member: &Member) -> bool {
    let is_ready =
        node.status.as_ref().is_some_and(|status| status.state() == NodeState::NodeReady);
    let is_reachable = node
        .manager_status
        .as_ref()
        .is_some_and(|status| status.reachability() == Reachability::Reachable);

    node.hostname() == member.name && is_ready && (is_reachable || !member.is_manager)
}
