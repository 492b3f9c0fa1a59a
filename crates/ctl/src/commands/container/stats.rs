//! `swarmctl stats`: displays live resource usage of containers.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Result, bail};
use clap::Args;
use futures::{StreamExt, stream};
use serde_json::{Value, json};
use swarm_api::size::{format_binary, format_decimal};
use tokio::time::sleep;

use super::resolve::NodeFlag;
use crate::client::Client;
use crate::engine::api_path;
use crate::listing::{Column, ListFlags, Listing};
use crate::output;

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
/// Length of truncated IDs in characters.
const SHORT_ID_LEN: usize = 12;
/// Maximum number of containers sampled concurrently.
const MAX_CONCURRENCY: usize = 32;
/// Interval between samples, over which CPU usage is calculated.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// Escape sequence that moves the cursor to the top left and clears the screen.
const CLEAR_SCREEN: &str = "\x1b[H\x1b[J";

/// Stats responses by container ID.
type Samples = BTreeMap<String, Value>;

/// Options for `stats`.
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
            let row = |(id, sample): (&String, &Value)| {
                self.row(id, sample, previous.get(id).unwrap_or(&Value::Null))
            };
            let listing = Listing {
                columns: COLUMNS,
                rows: current.iter().map(row).collect(),
                quiet_field: "ID",
            };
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
            let all = if self.all { "1" } else { "0" };
            let containers = engine.get(api_path(&["containers", "json"], &[("all", all)])).await?;
            let ids = containers
                .as_array()
                .into_iter()
                .flatten()
                .filter_map(|container| container["Id"].as_str());
            targets.extend(ids.map(|id| (engine.clone(), id.to_owned())));
        }
        for name in &self.containers {
            let container = self.node.find_container(client, name).await?;
            targets.push((container.engine, container.id));
        }
        let requests = targets.into_iter().map(|(engine, id)| async move {
            let query = [("stream", "0"), ("one-shot", "1")];
            // Skip containers that have been removed since they were listed.
            let sample = engine.get(api_path(&["containers", &id, "stats"], &query)).await.ok()?;
            Some((id, sample))
        });
        let samples = stream::iter(requests).buffer_unordered(MAX_CONCURRENCY);
        Ok(samples.filter_map(std::future::ready).collect().await)
    }

    fn row(&self, id: &str, current: &Value, previous: &Value) -> Value {
        let name = current["name"].as_str().unwrap_or_default().trim_start_matches('/');
        let memory = &current["memory_stats"];
        let (used, limit) = (u64_or_zero(&memory["usage"]), u64_or_zero(&memory["limit"]));
        let cache = u64_or_zero(&memory["stats"]["inactive_file"]);
        let used =
            used.saturating_sub(cache.max(u64_or_zero(&memory["stats"]["total_inactive_file"])));
        let networks =
            current["networks"].as_object().into_iter().flat_map(|networks| networks.values());
        let (received, sent) = networks.fold((0, 0), |(received, sent), network| {
            (received + u64_or_zero(&network["rx_bytes"]), sent + u64_or_zero(&network["tx_bytes"]))
        });
        let io_entries = current["blkio_stats"]["io_service_bytes_recursive"].as_array();
        let format_io_bytes = |op: &str| {
            let entries = io_entries.into_iter().flatten();
            let entries = entries
                .filter(|entry| entry["op"].as_str().is_some_and(|o| o.eq_ignore_ascii_case(op)));
            format_decimal(entries.map(|entry| u64_or_zero(&entry["value"])).sum())
        };
        json!({
            "ID": if self.no_trunc { id } else { &id[..id.len().min(SHORT_ID_LEN)] },
            "Container": id,
            "Name": name,
            "CPUPerc": format!("{:.2}%", cpu_percent(current, previous)),
            "MemUsage": format!("{} / {}", format_binary(used), format_binary(limit)),
            "MemPerc": format!("{:.2}%", percent(used, limit)),
            "NetIO": format!("{} / {}", format_decimal(received), format_decimal(sent)),
            "BlockIO": format!("{} / {}", format_io_bytes("read"), format_io_bytes("write")),
            "PIDs": u64_or_zero(&current["pids_stats"]["current"]),
        })
    }
}

fn u64_or_zero(value: &Value) -> u64 {
    value.as_u64().unwrap_or(0)
}

fn percent(part: u64, total: u64) -> f64 {
    if total == 0 { 0.0 } else { part as f64 * 100.0 / total as f64 }
}

/// Returns the CPU usage between two samples in percent of one CPU, so two busy CPUs yield 200.
fn cpu_percent(current: &Value, previous: &Value) -> f64 {
    let delta = |key: fn(&Value) -> &Value| {
        u64_or_zero(key(&current["cpu_stats"]))
            .saturating_sub(u64_or_zero(key(&previous["cpu_stats"])))
    };
    let used = delta(|cpu| &cpu["cpu_usage"]["total_usage"]);
    let system = delta(|cpu| &cpu["system_cpu_usage"]);
    percent(used, system) * u64_or_zero(&current["cpu_stats"]["online_cpus"]) as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_percent_scales_with_cpu_count() {
        let sample = |used: u64, system: u64| {
            json!({"cpu_stats": {
                "cpu_usage": {"total_usage": used}, "system_cpu_usage": system, "online_cpus": 4,
            }})
        };
        assert_eq!(cpu_percent(&sample(30, 140), &sample(10, 100)), 200.0);
        assert_eq!(cpu_percent(&sample(30, 140), &sample(30, 140)), 0.0);
    }
}
