//! Forms a cluster from a lab's hosts by running `init` on the first manager and `join` on the
//! rest.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use futures::future::try_join_all;
use swarm_api::{Cluster, Node, NodeRole, NodeState, Reachability};
use swarm_client::{Client, call};
use swarm_rpc::{
    ErrorReason, GetClusterRequest, InfoRequest, InfoResponse, InitRequest, JoinRequest,
    ListNodesRequest, LocalState,
};
use tokio::time::{Instant, sleep, timeout_at};
use tonic::Code;

use crate::client::into_local_response;
use crate::commands::cluster::{Role, join_token};
use crate::output;

/// Timeout for a join, which takes one or two round trips plus a snapshot transfer for a manager.
const JOIN_TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout for a call to a cluster that has no leader.
const LEADER_TIMEOUT: Duration = Duration::from_secs(60);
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
    /// Connection to the control socket.
    pub client: Client,
}

impl Member {
    async fn info(&self) -> Result<InfoResponse> {
        let result = self.client.node().info(InfoRequest {}).await;
        into_local_response(result).with_context(|| self.name.clone())
    }
}

/// Fails unless a lab with this number of managers can form a cluster.
pub fn check_managers(managers: u8) -> Result<()> {
    ensure!(managers > 0, "--managers must be at least 1 to form a cluster");
    Ok(())
}

/// Creates the cluster or adds missing members, and waits until all are ready. Returns a connection
/// to a manager.
pub async fn form_cluster(members: &[Member]) -> Result<Client> {
    let manager = match find_manager(members).await? {
        Some(manager) => manager,
        None => init_cluster(members).await?,
    };

    let manager_client = manager.client.clone().with_retry_timeout(LEADER_TIMEOUT);
    let response = call!(manager_client, get_cluster, GetClusterRequest {})?;
    let cluster = response.cluster.context("manager response contains no cluster object")?;
    let addr = manager.info().await?.addr;

    // Managers join sequentially, because each join changes the quorum.
    let (managers, workers): (Vec<_>, Vec<_>) =
        members.iter().partition(|member| member.is_manager);
    for member in managers {
        join_member(member, &cluster, &addr).await?;
    }
    try_join_all(workers.iter().map(|member| join_member(member, &cluster, &addr))).await?;

    wait_until_ready(&manager_client, members).await?;
    Ok(manager_client)
}

/// Returns the first member that serves the control API, waiting for managers that are still
/// starting. Returns `None` if no member is a manager yet.
async fn find_manager(members: &[Member]) -> Result<Option<&Member>> {
    let deadline = Instant::now() + READY_TIMEOUT;
    loop {
        let mut has_manager = false;
        for member in members {
            let info = member.info().await?;
            if info.control_available {
                return Ok(Some(member));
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

/// Initializes the cluster on the first manager and returns that member.
async fn init_cluster(members: &[Member]) -> Result<&Member> {
    let member =
        members.iter().find(|member| member.is_manager).context("the lab has no manager")?;

    let request =
        InitRequest { advertise_addr: member.advertise_addr.clone(), ..InitRequest::default() };
    into_local_response(member.client.node().init(request).await)
        .with_context(|| member.name.clone())?;

    let deadline = Instant::now() + READY_TIMEOUT;
    while !member.info().await?.control_available {
        if Instant::now() >= deadline {
            bail!("{}: the first manager did not become ready", member.name);
        }
        sleep(POLL_INTERVAL).await;
    }

    output::diagnostic(format_args!("{} initialized the cluster", member.name));
    Ok(member)
}

/// Joins the member unless it has already joined. Retries while the cluster is unavailable, which
/// happens on a busy machine.
async fn join_member(member: &Member, cluster: &Cluster, manager_addr: &str) -> Result<()> {
    let role = if member.is_manager { Role::Manager } else { Role::Worker };
    let request = JoinRequest {
        advertise_addr: member.advertise_addr.clone(),
        remote_addrs: vec![manager_addr.to_owned()],
        token: join_token(cluster, role)?.to_owned(),
        ..JoinRequest::default()
    };

    let deadline = Instant::now() + JOIN_TIMEOUT;
    while member.info().await?.state() == LocalState::Inactive {
        let mut node = member.client.node();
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
        if result.is_err() && member.info().await?.state() != LocalState::Inactive {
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
