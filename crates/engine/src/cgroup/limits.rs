//! Converts container resource limits to the format of the OCI runtime specification.

use serde_json::{Value, json};

use super::{supports_pids_limit, supports_swap_limit};
use crate::plan::Plan;
use crate::profile;
use crate::spec::Resources;

/// Length of a CPU scheduling period in microseconds.
const CPU_PERIOD: u64 = 100_000;
/// Minimum CPU quota accepted by the kernel, in microseconds.
const MIN_CPU_QUOTA: u64 = 1_000;

/// Returns the OCI resources object for `plan`.
pub fn oci_resources(plan: &Plan) -> Value {
    let limits = &plan.resources;
    let mut value = json!({});
    // Always set an explicitly requested limit so that a failure to apply it is reported.
    if limits.pids.is_some() || supports_pids_limit(&plan.cgroup) {
        value["pids"] = json!({ "limit": limits.pids.unwrap_or(profile::DEFAULT_PIDS_LIMIT) });
    }
    if let Some(memory) = memory_limits(limits, &plan.cgroup) {
        value["memory"] = memory;
    }
    let mut cpu = serde_json::Map::new();
    if let Some(nano_cpus) = limits.nano_cpus {
        let quota = u128::from(nano_cpus) * u128::from(CPU_PERIOD) / 1_000_000_000;
        let quota = u64::try_from(quota).unwrap_or(u64::MAX).max(MIN_CPU_QUOTA);
        cpu.insert("quota".to_owned(), json!(quota));
        cpu.insert("period".to_owned(), json!(CPU_PERIOD));
    }
    if let Some(shares) = limits.cpu_shares {
        cpu.insert("shares".to_owned(), json!(shares));
    }
    if let Some(cpus) = &limits.cpuset_cpus {
        cpu.insert("cpus".to_owned(), json!(cpus));
    }
    if let Some(mems) = &limits.cpuset_mems {
        cpu.insert("mems".to_owned(), json!(mems));
    }
    // An unlimited quota does not override `nano_cpus`.
    if let Some(quota) = limits.cpu_quota.filter(|_| limits.nano_cpus.is_none()) {
        cpu.insert("quota".to_owned(), json!(quota));
    }
    if let Some(period) = limits.cpu_period {
        cpu.insert("period".to_owned(), json!(period));
    }
    if let Some(runtime) = limits.cpu_rt_runtime {
        cpu.insert("realtimeRuntime".to_owned(), json!(runtime));
    }
    if let Some(period) = limits.cpu_rt_period {
        cpu.insert("realtimePeriod".to_owned(), json!(period));
    }
    if !cpu.is_empty() {
        value["cpu"] = Value::Object(cpu);
    }
    if let Some(weight) = limits.blkio_weight {
        value["blockIO"] = json!({ "weight": weight });
    }
    value
}

/// Returns the OCI memory object. As in Docker, the limit for memory plus swap defaults to twice the memory limit.
fn memory_limits(limits: &Resources, cgroup: &str) -> Option<Value> {
    let mut memory = serde_json::Map::new();
    if let Some(limit) = limits.memory {
        memory.insert("limit".to_owned(), json!(limit));
        if supports_swap_limit(cgroup) {
            let swap = limits.memory_swap.unwrap_or(i64::try_from(limit * 2).unwrap_or(-1));
            memory.insert("swap".to_owned(), json!(swap));
        }
    }
    if let Some(reservation) = limits.memory_reservation {
        memory.insert("reservation".to_owned(), json!(reservation));
    }
    if let Some(swappiness) = limits.swappiness.filter(|_| super::supports_swappiness()) {
        memory.insert("swappiness".to_owned(), json!(swappiness));
    }
    if limits.oom_kill_disable {
        memory.insert("disableOOMKiller".to_owned(), json!(true));
    }
    (!memory.is_empty()).then_some(Value::Object(memory))
}
