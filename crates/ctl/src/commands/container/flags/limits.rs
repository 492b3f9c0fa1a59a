//! Resource limit flags.

use anyhow::{Result, bail};
use clap::Args;
use serde_json::{Value, json};
use swarm_api::resource::parse_cpus;
use swarm_api::size::{SizeError, parse_ram};

use super::{array_or_null, set_non_null};

/// Resource limits. CPUs are in nano-CPUs and memory is in bytes.
#[derive(Args, Debug)]
pub struct LimitFlags {
    /// Number of CPUs
    #[arg(long, value_name = "CPUS", value_parser = parse_cpus)]
    cpus: Option<i64>,
    /// CPU shares (relative weight, default: 1024)
    #[arg(short, long, value_name = "N")]
    cpu_shares: Option<i64>,
    /// Limit the CPU CFS period in microseconds
    #[arg(long, value_name = "N")]
    cpu_period: Option<i64>,
    /// Limit the CPU CFS quota in microseconds
    #[arg(long, value_name = "N")]
    cpu_quota: Option<i64>,
    /// CPUs that the container may use (e.g., 0-3,5)
    #[arg(long, value_name = "CPUS")]
    cpuset_cpus: Option<String>,
    /// NUMA memory nodes that the container may use
    #[arg(long, value_name = "NODES")]
    cpuset_mems: Option<String>,
    /// Memory limit
    #[arg(short, long, value_name = "SIZE", value_parser = parse_ram)]
    memory: Option<i64>,
    /// Memory soft limit
    #[arg(long, value_name = "SIZE", value_parser = parse_ram)]
    memory_reservation: Option<i64>,
    /// Combined memory and swap limit (-1 for unlimited)
    #[arg(long, value_name = "SIZE", allow_hyphen_values = true, value_parser = parse_swap)]
    memory_swap: Option<i64>,
    /// Swappiness of the container's memory (0 to 100)
    #[arg(long, value_name = "N")]
    memory_swappiness: Option<i64>,
    /// Maximum number of processes (-1 for unlimited)
    #[arg(long, value_name = "N", allow_negative_numbers = true)]
    pids_limit: Option<i64>,
    /// Block I/O relative weight (10 to 1000)
    #[arg(long, value_name = "N")]
    blkio_weight: Option<u16>,
    /// Size of /dev/shm
    #[arg(long, value_name = "SIZE", value_parser = parse_ram)]
    shm_size: Option<i64>,
    /// Set a ulimit (repeatable)
    #[arg(long, value_name = "NAME=SOFT[:HARD]")]
    ulimit: Vec<String>,
    /// OOM killer score adjustment (-1000 to 1000)
    #[arg(long, value_name = "N", allow_negative_numbers = true)]
    oom_score_adj: Option<i64>,
}

fn parse_swap(text: &str) -> Result<i64, SizeError> {
    if text == "-1" { Ok(-1) } else { parse_ram(text) }
}

impl LimitFlags {
    /// Sets the limits in the `HostConfig` object. Fails if a ulimit is invalid.
    pub fn apply(&self, host_config: &mut Value) -> Result<()> {
        let ulimits =
            self.ulimit.iter().map(|text| parse_ulimit(text)).collect::<Result<Vec<_>>>()?;
        set_non_null(
            host_config,
            [
                ("NanoCpus", json!(self.cpus)),
                ("CpuShares", json!(self.cpu_shares)),
                ("CpuPeriod", json!(self.cpu_period)),
                ("CpuQuota", json!(self.cpu_quota)),
                ("CpusetCpus", json!(self.cpuset_cpus)),
                ("CpusetMems", json!(self.cpuset_mems)),
                ("Memory", json!(self.memory)),
                ("MemoryReservation", json!(self.memory_reservation)),
                ("MemorySwap", json!(self.memory_swap)),
                ("MemorySwappiness", json!(self.memory_swappiness)),
                ("PidsLimit", json!(self.pids_limit)),
                ("BlkioWeight", json!(self.blkio_weight)),
                ("ShmSize", json!(self.shm_size)),
                ("Ulimits", array_or_null(&ulimits)),
                ("OomScoreAdj", json!(self.oom_score_adj)),
            ],
        );
        Ok(())
    }
}

fn parse_ulimit(text: &str) -> Result<Value> {
    let parsed = text.split_once('=').and_then(|(name, limits)| {
        let (soft, hard) = limits.split_once(':').unwrap_or((limits, limits));
        Some((name, soft.parse::<i64>().ok()?, hard.parse::<i64>().ok()?))
    });
    match parsed {
        Some((name, soft, hard)) if !name.is_empty() => {
            Ok(json!({ "Name": name, "Soft": soft, "Hard": hard }))
        }
        _ => bail!("invalid ulimit \"{text}\": expected NAME=SOFT[:HARD]"),
    }
}
