//! Numbers about the node, and on managers about the cluster, for Prometheus and whatever else understands OpenMetrics. They are
//! put together when somebody asks for them.
//!
//! - [`metric`]: a metric and its format; [`node`] and [`cluster`]: all that there are.
//! - [`port`]: who may ask, and how.

mod cluster;
mod events;
mod metric;
mod node;
mod port;

use std::collections::BTreeMap;
use std::sync::Arc;

use anyhow::{Context, Result};
use swarm_agent::usage::HostUsage;
use swarm_engine::ContainerState;
use swarm_manager::control::figures::Figures;

use self::events::EventCounts;
use self::metric::text;
use self::node::{NetworkFigures, NodeFigures, ProcessUsage};
use self::port::Port;
use crate::host::Host;
use crate::membership::{Member, Membership};

/// Puts the numbers together.
struct Exporter {
    host: Arc<Host>,
    membership: Arc<Membership>,
    events: EventCounts,
}

/// Serves the numbers where the command line says so, until the host is cancelled.
pub async fn serve(host: &Arc<Host>, membership: &Arc<Membership>) -> Result<()> {
    let Some(address) = host.args.metrics_addr else { return Ok(()) };
    let port = Port::open(host, address).await;
    let port = port.with_context(|| format!("--metrics-addr {address}"))?;
    let events = EventCounts::default();
    let counting = events.clone().follow(host.engine.clone());
    tokio::spawn(host.cancel.clone().run_until_cancelled_owned(counting));
    let exporter = Exporter { host: host.clone(), membership: membership.clone(), events };
    tokio::spawn(host.cancel.clone().run_until_cancelled_owned(port.serve(exporter)));
    Ok(())
}

impl Exporter {
    /// All metrics as text.
    async fn page(&self) -> Result<String> {
        let member = self.membership.try_member();
        let manager = match &member {
            Some(member) => member.manager().await,
            None => None,
        };
        let node = self.of_node(member.as_ref()).await?;
        let counted =
            swarm_budget::spawn_blocking(move || manager.map(|manager| manager.figures()));
        let cluster = counted.await.context("count what the cluster has")?;
        Ok(page(&node, cluster.as_ref())?)
    }

    async fn of_node(&self, member: Option<&Member>) -> Result<NodeFigures> {
        let host = &self.host;
        let (images, image_bytes) = host.engine.images().total().await?;
        let folder = host.args.state_dir.clone();
        let reading = move || (HostUsage::read(&folder), ProcessUsage::read());
        let (usage, process) = tokio::task::spawn_blocking(reading).await?;
        let identity = member.map(Member::identity);
        let has_session = host.session.borrow().connection.is_some();
        let networks = match member {
            Some(member) => Some(of_networks(member).await),
            None => None,
        };
        Ok(NodeFigures {
            hostname: host.args.node_name(),
            node_id: identity.as_ref().map(|known| known.node_id.clone()).unwrap_or_default(),
            role: identity.map(|known| known.role).unwrap_or_default(),
            has_session,
            cpus: std::thread::available_parallelism().map_or(0, |cpus| cpus.get()),
            usage,
            process,
            containers: by_state(&host.engine.list()),
            events: self.events.read(),
            images,
            image_bytes,
            calls: host.tally.read(),
            rejections: host.budgets.rejections().read(),
            networks,
        })
    }
}

async fn of_networks(member: &Member) -> NetworkFigures {
    let (agent, net) = (member.agent(), member.net());
    let count = agent.assignments().borrow().as_ref().map_or(0, |set| set.networks.len());
    let questions = agent.networks().questions().await;
    let status = net.tunnel_status().await.ok().flatten().unwrap_or_default();
    let open = status.peers.values().filter(|peer| peer.keys.is_some()).count();
    NetworkFigures {
        count,
        questions,
        tunnels: status.peers.len(),
        open_tunnels: open,
        dropped: status.dropped,
    }
}

fn by_state(containers: &[ContainerState]) -> BTreeMap<&'static str, u64> {
    let mut counts = BTreeMap::new();
    for container in containers {
        let state = if container.is_paused { "paused" } else { container.phase.word() };
        *counts.entry(state).or_default() += 1;
    }
    counts
}

/// Nodes that are no managers know nothing of the cluster.
fn page(node: &NodeFigures, cluster: Option<&Figures>) -> Result<String, std::fmt::Error> {
    let mut metrics = node.metrics();
    metrics.extend(cluster.into_iter().flat_map(cluster::metrics));
    text(metrics)
}

#[cfg(test)]
mod tests;
