//! Resource limit and reservation options.

use clap::Args;
use swarm_api::TaskSpec;
use swarm_api::text::size::parse_ram;
use swarm_spec::resource::parse_cpus;

// Resource options for `service create` and `service update`. CPU values are in nano-CPUs and
// memory values in bytes.
#[derive(Args, Debug, Default, PartialEq)]
pub struct ResourceFlags {
    /// Limit CPUs
    #[arg(long, value_name = "CPUS", value_parser = parse_cpus)]
    limit_cpu: Option<i64>,
    /// Limit memory
    #[arg(long, value_name = "SIZE", value_parser = parse_ram)]
    limit_memory: Option<i64>,
    /// Maximum number of processes (-1 for unlimited, 0 for the default of 4096)
    #[arg(long, value_name = "N", allow_negative_numbers = true)]
    limit_pids: Option<i64>,
    /// Reserve CPUs
    #[arg(long, value_name = "CPUS", value_parser = parse_cpus)]
    reserve_cpu: Option<i64>,
    /// Reserve memory
    #[arg(long, value_name = "SIZE", value_parser = parse_ram)]
    reserve_memory: Option<i64>,
}

impl ResourceFlags {
    /// Applies the specified options to `task`.
    pub fn apply(&self, task: &mut TaskSpec) {
        if self.limit_cpu.or(self.limit_memory).or(self.limit_pids).is_some() {
            let limits = task.resources.get_or_insert_default().limits.get_or_insert_default();
            limits.nano_cpus = self.limit_cpu.unwrap_or(limits.nano_cpus);
            limits.memory_bytes = self.limit_memory.unwrap_or(limits.memory_bytes);
            limits.pids = self.limit_pids.unwrap_or(limits.pids);
        }

        if self.reserve_cpu.or(self.reserve_memory).is_some() {
            let reservations =
                task.resources.get_or_insert_default().reservations.get_or_insert_default();
            reservations.nano_cpus = self.reserve_cpu.unwrap_or(reservations.nano_cpus);
            reservations.memory_bytes = self.reserve_memory.unwrap_or(reservations.memory_bytes);
        }
    }
}
