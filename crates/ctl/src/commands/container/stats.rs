//! `swarmctl stats`: displays live resource usage of containers.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Result, bail};
use clap::Args;
use futures::{StreamExt, stream};
use swarm_api::text::size::{format_binary, format_decimal};
use swarm_docker_types::container::stats::{CpuStats, Stats};
use tokio::time::sleep;

use super::resolve::NodeFlag;
use crate::client::Client;
use crate::output;
use crate::output::listing::{Column, ListFlags, Listing};
use crate::output::record::Record;

const COLUMNS: &[Column] = &[
    ("CONTAINER ID", "ID"),
    ("NAME", "Name"),
    ("CPU %", "CPUPerc"),
    ("MEM USAGE / LIMIT", "MemUsage"),
    ("MEM %", "MemPerc"),
    ("NET I/O", "NetIO"),
    ("BLOCK I/O", "BlockIO"),
    ("PIDS", "PIDs"),
];
/// Maximum number of containers sampled concurrently.
const MAX_CONCURRENCY: usize = 32;
/// Interval between samples, over which CPU usage is calculated.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// Escape sequence that moves the cursor to the top left and clears the screen.
const CLEAR_SCREEN: &str = "\x1b[H\x1b[J";

/// Stats responses by container ID.
type Samples = BTreeMap<String, Stats>;

#[derive(Args, Debug)]
pub struct StatsFlags {
    /// Include containers that are not running
    #[arg(short, long)]
    all: bool,
    /// Print a single sample and exit
    #[arg(long)]
    no_stream: bool,
    /// Do not truncate output
    #[arg(long)]
    no_trunc: bool,
    #[command(flatten)]
    node: NodeFlag,
    #[command(flatten)]
    list: ListFlags,
    /// Containers or tasks, such as web.1 (default: all running containers on the node)
    #[arg(value_name = "CONTAINER")]
    containers: Vec<String>,
}

impl StatsFlags {
    /// Prints resource usage once, or repeatedly until interrupted.
    pub async fn run(self, client: &Client) -> Result<()> {
        if !self.no_stream && self.list.table.output.is_some() {
            bail!("--output requires --no-stream");
        }

        let prefix =
            if !self.no_stream && output::stdout_is_terminal() { CLEAR_SCREEN } else { "" };
        let mut previous = self.collect_samples(client).await?;
        loop {
            sleep(SAMPLE_INTERVAL).await;
            let current = self.collect_samples(client).await?;

            let mut rows = Vec::new();
            for (id, sample) in &current {
                let baseline = previous.get(id).map(|stats| stats.cpu_stats.clone());
                rows.push(self.row(id, sample, &baseline.unwrap_or_default()));
            }
            let listing = Listing { columns: COLUMNS, rows, quiet_field: "ID" };

            output::write_bytes(format!("{prefix}{}", listing.render(&self.list)?).as_bytes())?;
            if self.no_stream {
                return Ok(());
            }
            previous = current;
        }
    }

    async fn collect_samples(&self, client: &Client) -> Result<Samples> {
        let mut targets = Vec::new();
        if self.containers.is_empty() {
            let engine = self.node.engine(client);
            let all = super::bool_param(self.all);
            let containers = engine.list_containers(&[("all", all)]).await?;
            targets.extend(containers.into_iter().map(|container| (engine.clone(), container.id)));
        }
        for name in &self.containers {
            let container = self.node.find_container(client, name).await?;
            targets.push((container.engine, container.id));
        }

        let requests = targets.into_iter().map(|(engine, id)| async move {
            // Skip containers that have been removed since they were listed.
            let sample = engine.container_stats(&id).await.ok()?;
            Some((id, sample))
        });
        let samples = stream::iter(requests).buffer_unordered(MAX_CONCURRENCY);
        Ok(samples.filter_map(std::future::ready).collect().await)
    }

    fn row(&self, id: &str, current: &Stats, baseline: &CpuStats) -> Record {
        let name = current.name.trim_start_matches('/');

        // The inactive page cache does not count as used. Its key depends on the cgroup version.
        let memory = &current.memory_stats;
        let cache = ["inactive_file", "total_inactive_file"]
            .iter()
            .filter_map(|key| memory.stats.get(*key).copied())
            .max()
            .unwrap_or(0);
        let used = memory.usage.saturating_sub(cache);
        let limit = memory.limit;

        let received = current.networks.values().map(|network| network.rx_bytes).sum();
        let sent = current.networks.values().map(|network| network.tx_bytes).sum();
        let read = block_io_bytes(current, "read");
        let written = block_io_bytes(current, "write");

        Record::new()
            .set("ID", if self.no_trunc { id } else { swarm_api::id::short(id) })
            .set("Container", id)
            .set("Name", name)
            .set("CPUPerc", format!("{:.2}%", cpu_percent(&current.cpu_stats, baseline)))
            .set("MemUsage", format!("{} / {}", format_binary(used), format_binary(limit)))
            .set("MemPerc", format!("{:.2}%", percent(used, limit)))
            .set("NetIO", format!("{} / {}", format_decimal(received), format_decimal(sent)))
            .set("BlockIO", format!("{} / {}", format_decimal(read), format_decimal(written)))
            .set("PIDs", current.pids_stats.current)
    }
}

/// Returns the total of one operation, `read` or `write`, over all devices.
fn block_io_bytes(stats: &Stats, op: &str) -> u64 {
    let entries = stats.blkio_stats.io_service_bytes_recursive.iter().flatten();
    entries.filter(|entry| entry.op == op).map(|entry| entry.value).sum()
}

fn percent(part: u64, total: u64) -> f64 {
    if total == 0 { 0.0 } else { part as f64 * 100.0 / total as f64 }
}

/// Returns the CPU usage between two samples in percent of one CPU, so two busy CPUs yield 200.
fn cpu_percent(current: &CpuStats, previous: &CpuStats) -> f64 {
    let used = current.cpu_usage.total_usage.saturating_sub(previous.cpu_usage.total_usage);
    let system = current.system_cpu_usage.saturating_sub(previous.system_cpu_usage);
    percent(used, system) * current.online_cpus as f64
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn cpu_percent_scales_with_cpu_count() {
        let sample = |used: u64, system: u64| {
            serde_json::from_value(json!({
                "cpu_usage": {"total_usage": used}, "system_cpu_usage": system, "online_cpus": 4,
            }))
            .unwrap()
        };
        assert_eq!(cpu_percent(&sample(30, 140), &sample(10, 100)), 200.0);
        assert_eq!(cpu_percent(&sample(30, 140), &sample(30, 140)), 0.0);
    }
}
