//! Options that tune the cgroup of each task. A value of 0 or an empty list restores the default.

use anyhow::Result;
use clap::Args;
use swarm_api::TaskSpec;
use swarm_api::container::cgroup::quota_to_nano_cpus;
use swarm_api::text::size::parse_ram;

use crate::input::block_io::BlockIoFlags;

/// Value of `--memory-swap`. `None` is the default amount.
#[derive(Debug, Clone, Copy, PartialEq)]
struct Swap(Option<i64>);

// Cgroup options for `service create` and `service update`.
#[derive(Args, Debug, Default, PartialEq)]
pub struct CgroupFlags {
    /// Swap that a task may use in addition to its memory limit (-1 for unlimited; "default" equals
    /// the memory limit)
    #[arg(long, value_name = "SIZE", allow_hyphen_values = true, value_parser = parse_swap)]
    memory_swap: Option<Swap>,
    /// Swappiness of the task's memory (0 to 100, -1 for the default; cgroup v1 only)
    #[arg(long, value_name = "N", allow_negative_numbers = true,
          value_parser = clap::value_parser!(i32).range(-1..=100))]
    memory_swappiness: Option<i32>,
    /// Block processes at the memory limit instead of killing them (cgroup v1 only)
    #[arg(long, num_args = 0..=1, default_missing_value = "true", require_equals = true)]
    #[arg(value_name = "true|false")]
    oom_kill_disable: Option<bool>,
    /// CPU shares (relative weight, default: 1024)
    #[arg(long, value_name = "N")]
    cpu_shares: Option<u64>,
    /// CPU CFS period in microseconds (default: 100000)
    #[arg(long, value_name = "N")]
    cpu_period: Option<u64>,
    /// CPU CFS quota in microseconds, which is converted to a CPU limit
    #[arg(long, value_name = "N", conflicts_with = "limit_cpu")]
    cpu_quota: Option<u64>,
    /// CPU real-time period in microseconds
    #[arg(long, value_name = "N")]
    cpu_rt_period: Option<u64>,
    /// CPU real-time runtime in microseconds
    #[arg(long, value_name = "N")]
    cpu_rt_runtime: Option<u64>,
    /// CPUs that a task may use (e.g., 0-3,5)
    #[arg(long, value_name = "CPUS")]
    cpuset_cpus: Option<String>,
    /// NUMA memory nodes that a task may use
    #[arg(long, value_name = "NODES")]
    cpuset_mems: Option<String>,
    /// Block I/O relative weight (10 to 1000)
    #[arg(long, value_name = "N")]
    blkio_weight: Option<u32>,
    #[command(flatten)]
    block_io: BlockIoFlags,
}

fn parse_swap(text: &str) -> Result<Swap> {
    Ok(Swap(match text {
        "default" => None,
        "-1" => Some(-1),
        size => Some(parse_ram(size)?),
    }))
}

impl CgroupFlags {
    /// Applies the specified options to `task`.
    pub fn apply(&self, task: &mut TaskSpec) {
        let container = task.container.get_or_insert_default();
        container.edit_cgroup(|options| {
            options.swap_bytes = self.memory_swap.map_or(options.swap_bytes, |swap| swap.0);

            if let Some(swappiness) = self.memory_swappiness {
                options.memory_swappiness = u32::try_from(swappiness).ok();
            }
            options.oom_kill_disable = self.oom_kill_disable.unwrap_or(options.oom_kill_disable);

            options.cpu_shares = self.cpu_shares.unwrap_or(options.cpu_shares);
            options.cpu_period = self.cpu_period.unwrap_or(options.cpu_period);
            options.cpu_rt_period = self.cpu_rt_period.unwrap_or(options.cpu_rt_period);
            options.cpu_rt_runtime = self.cpu_rt_runtime.unwrap_or(options.cpu_rt_runtime);
            if let Some(cpus) = &self.cpuset_cpus {
                options.cpuset_cpus.clone_from(cpus);
            }
            if let Some(nodes) = &self.cpuset_mems {
                options.cpuset_mems.clone_from(nodes);
            }

            options.blkio_weight = self.blkio_weight.unwrap_or(options.blkio_weight);
            self.block_io.apply(options);
        });

        if let Some(quota) = self.cpu_quota {
            let period = container.cgroup.as_ref().map_or(0, |options| options.cpu_period);
            let limits = task.resources.get_or_insert_default().limits.get_or_insert_default();
            limits.nano_cpus = quota_to_nano_cpus(quota, period);
        }
    }
}
