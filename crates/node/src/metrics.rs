//! OpenMetrics (Prometheus) exporter for node metrics and, on managers, cluster metrics. Metrics
//! are collected on each scrape.
//!
//! - [`metric`]: the metric type and its text encoding.
//! - [`node`], [`http_proxy`] and [`cluster`]: metric definitions.
//! - [`server`]: the HTTP endpoint and its authentication.

mod cluster;
mod controller;
mod events;
mod http_proxy;
mod node;
mod problems;
mod server;

use std::collections::BTreeMap;
use std::sync::Arc;

use anyhow::{Context, Result};
use swarm_agent::usage::HostUsage;
use swarm_control::metrics::Metrics;
use swarm_engine::ContainerState;
use swarm_metrics::{Metric, encode_text};

pub use self::server::check_token;

use self::events::EventCounts;
use self::http_proxy::ProxyMetrics;
use self::node::{NetworkMetrics, NodeMetrics, ProcessUsage};
use self::server::MetricsServer;
use crate::host::Host;
use crate::membership::{Member, Membership};

/// Collects metrics for a scrape.
struct Exporter {
    host: Arc<Host>,
    membership: Arc<Membership>,
    events: EventCounts,
}

/// Serves metrics on `--metrics-addr`, if specified, until the host is canceled.
pub async fn serve(host: &Arc<Host>, membership: &Arc<Membership>) -> Result<()> {
    let Some(address) = host.args.metrics_addr else { return Ok(()) };
    let server = MetricsServer::bind(host, address)
        .await
        .with_context(|| format!("--metrics-addr {address}"))?;

    let events = EventCounts::default();
    let counter = events.clone().run(host.engine.clone());
    tokio::spawn(host.cancel.clone().run_until_cancelled_owned(counter));

    let exporter = Exporter { host: host.clone(), membership: membership.clone(), events };
    tokio::spawn(host.cancel.clone().run_until_cancelled_owned(server.serve(exporter)));
    Ok(())
}

/// Collects the current metrics without an endpoint. Container events are counted only for the
/// endpoint.
pub async fn snapshot(membership: &Arc<Membership>) -> Result<String> {
    let exporter = Exporter {
        host: membership.host.clone(),
        membership: membership.clone(),
        events: EventCounts::default(),
    };
    exporter.scrape().await
}

impl Exporter {
    /// Collects all metrics and encodes them as text.
    async fn scrape(&self) -> Result<String> {
        let member = self.membership.try_member();
        let manager = match &member {
            Some(member) => member.manager().await,
            None => None,
        };

        let node = self.node_metrics(member.as_ref()).await?;

        let problems = match &manager {
            Some(manager) => manager.problems().await.unwrap_or_default(),
            None => Vec::new(),
        };
        let collection = swarm_budget::spawn_blocking(move || {
            let Some(manager) = manager else { return Vec::new() };
            let mut metrics = cluster::metrics(&Metrics { problems, ..manager.metrics() });
            metrics.extend(manager.feature_metrics());
            metrics
        });
        let cluster = collection.await.context("failed to collect cluster metrics")?;

        Ok(render(&node, cluster)?)
    }

    async fn node_metrics(&self, member: Option<&Member>) -> Result<NodeMetrics> {
        let host = &self.host;
        let (images, image_bytes) = host.engine.images().count_and_size().await?;

        let dir = host.args.state_dir.clone();
        let (usage, process) =
            tokio::task::spawn_blocking(move || (HostUsage::read(&dir), ProcessUsage::read()))
                .await?;

        let identity = member.map(Member::identity);
        let has_session = host.session.borrow().connection.is_some();
        let networks = match member {
            Some(member) => Some(network_metrics(member).await),
            None => None,
        };
        let http_proxy = match member {
            Some(member) => proxy_metrics(member).await,
            None => ProxyMetrics::default(),
        };

        Ok(NodeMetrics {
            http_proxy,
            hostname: host.args.node_name(),
            node_id: identity.as_ref().map(|identity| identity.node_id.clone()).unwrap_or_default(),
            role: identity.map(|identity| identity.role).unwrap_or_default(),
            has_session,
            cpus: std::thread::available_parallelism().map_or(0, |cpus| cpus.get()),
            usage,
            process,
            containers: count_by_state(&host.engine.list()),
            events: self.events.snapshot(),
            images,
            image_bytes,
            rejected_images: host.engine.images().rejection_count(),
            rpc_stats: host.rpc_metrics.snapshot(),
            rejections: host.budgets.rejections().snapshot(),
            networks,
            logs: host.logs.stats(),
            reloads: host.config.stats(),
        })
    }
}

async fn network_metrics(member: &Member) -> NetworkMetrics {
    let agent = member.agent();
    let network_count =
        agent.assignments().borrow().as_ref().map_or(0, |assignments| assignments.networks.len());
    let dns_queries = agent.networks().sandboxes().dns().query_count().await.ok();

    let status = member.net().tunnel_status().await.ok().flatten().unwrap_or_default();
    let open_tunnels = status.peers.values().filter(|peer| peer.keys.is_some()).count();
    let mut dropped_frames = status.dropped;
    dropped_frames.extend(member.net().inline_drops().await);

    NetworkMetrics {
        network_count,
        dns_queries,
        tunnels: status.peers.len(),
        open_tunnels,
        dropped_frames,
    }
}

async fn proxy_metrics(member: &Member) -> ProxyMetrics {
    let proxy = member.agent().http_proxy();
    let report = proxy.state().borrow().report.clone();
    let is_in_use = report.process_count > 0 || !report.errors.is_empty();

    ProxyMetrics { report: is_in_use.then_some(report), process: proxy.metrics().await }
}

fn count_by_state(containers: &[ContainerState]) -> BTreeMap<&'static str, u64> {
    let mut counts = BTreeMap::new();
    for container in containers {
        let state = if container.is_paused { "paused" } else { container.phase.as_str() };
        *counts.entry(state).or_default() += 1;
    }
    counts
}

/// Encodes the metrics. `cluster` is empty on workers.
fn render(node: &NodeMetrics, cluster: Vec<Metric>) -> Result<String, std::fmt::Error> {
    let mut metrics = node.metrics();
    metrics.extend(cluster);
    encode_text(metrics)
}

#[cfg(test)]
mod tests;
