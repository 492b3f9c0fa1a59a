//! Resource limit flags.

use anyhow::{Result, bail};
use clap::Args;
use swarm_api::text::size::{SizeError, parse_ram};
use swarm_docker_types::container::{HostConfig, Resources, Ulimit};
use swarm_spec::resource::parse_cpus;

use crate::input::block_io::BlockIoFlags;

// Resource limits that can be updated. CPUs are in nano-CPUs and memory is in bytes.
#[derive(Args, Debug, Default, PartialEq)]
pub struct ResourceFlags {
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
}

// Resource limits of a new container.
#[derive(Args, Debug)]
pub struct LimitFlags {
    #[command(flatten)]
    resources: ResourceFlags,
    #[command(flatten)]
    block_io: BlockIoFlags,
    /// Parent cgroup of the container
    #[arg(long, value_name = "CGROUP")]
    cgroup_parent: Option<String>,
    /// Block processes at the memory limit instead of killing them (cgroup v1 only)
    #[arg(long)]
    oom_kill_disable: bool,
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

impl ResourceFlags {
    /// Converts the flags. Unspecified limits are zero.
    pub fn to_resources(&self) -> Resources {
        Resources {
            nano_cpus: self.cpus.unwrap_or(0),
            cpu_shares: self.cpu_shares.unwrap_or(0),
            cpu_period: self.cpu_period.unwrap_or(0),
            cpu_quota: self.cpu_quota.unwrap_or(0),
            cpuset_cpus: self.cpuset_cpus.clone().unwrap_or_default(),
            cpuset_mems: self.cpuset_mems.clone().unwrap_or_default(),
            memory: self.memory.unwrap_or(0),
            memory_reservation: self.memory_reservation.unwrap_or(0),
            memory_swap: self.memory_swap.unwrap_or(0),
            memory_swappiness: self.memory_swappiness,
            pids_limit: self.pids_limit,
            blkio_weight: self.blkio_weight.unwrap_or(0),
            ..Resources::default()
        }
    }
}

impl LimitFlags {
    /// Sets the limits in `host_config`. Fails if a ulimit is invalid.
    pub fn apply(&self, host_config: &mut HostConfig) -> Result<()> {
        host_config.resources = self.resources.to_resources();
        host_config.block_io = self.block_io.to_block_io();
        host_config.cgroup_parent = self.cgroup_parent.clone().unwrap_or_default();
        host_config.oom_kill_disable = self.oom_kill_disable.then_some(true);
        host_config.shm_size = self.shm_size.unwrap_or(0);
        host_config.ulimits =
            self.ulimit.iter().map(|text| parse_ulimit(text)).collect::<Result<_>>()?;
        host_config.oom_score_adj = self.oom_score_adj.unwrap_or(0);
        Ok(())
    }
}

fn parse_ulimit(text: &str) -> Result<Ulimit> {
    let Some(ulimit) = swarm_spec::kernel::parse_ulimit(text) else {
        bail!("invalid ulimit \"{text}\": expected NAME=SOFT[:HARD]");
    };
    Ok(Ulimit { name: ulimit.name, soft: ulimit.soft, hard: ulimit.hard })
}
