//! Cluster metrics, exported by each manager from its local state. Queries should use the maximum
//! across managers.

use swarm_api::stack::quota::{Resource, UNLIMITED};
use swarm_api::{StackQuotaStatus, UpdateState};
use swarm_control::metrics::{Metrics, ServiceMetrics, VolumeMetrics};
use swarm_docker_types::node::{availability, role, state};
use swarm_docker_types::service::update_state;
use swarm_docker_types::task;
use swarm_metrics::Metric;
use swarm_rpc::UsageSample;

/// Number of nano-CPUs in one CPU.
const NANO_CPUS_PER_CPU: f64 = 1e9;

/// Returns all cluster metrics, including metrics that currently have no samples.
pub fn metrics(stats: &Metrics) -> Vec<Metric> {
    let mut metrics = object_metrics(stats);
    metrics.extend(service_metrics(&stats.services));
    metrics.extend(volume_metrics(&stats.volumes));
    metrics.extend(quota_metrics(&stats.quotas));
    metrics.extend(super::controller::metrics(&stats.controllers));
    metrics.push(super::problems::metric(&stats.problems));
    metrics.extend(raft_metrics(stats));
    metrics
}

fn object_metrics(stats: &Metrics) -> Vec<Metric> {
    let nodes = stats.nodes.iter().map(|((node_state, node_availability, node_role), count)| {
        ([state(*node_state), availability(*node_availability), role(*node_role)], *count as f64)
    });
    let tasks = stats.tasks.iter().map(|(value, count)| ([task::state(*value)], *count as f64));
    let updates = stats.updates.iter().map(|(value, count)| {
        let label = if *value == UpdateState::UpdateNone { "none" } else { update_state(*value) };
        ([label], *count as f64)
    });
    let objects = stats.objects.iter().map(|(kind, count)| ([*kind], *count as f64));

    vec![
        Metric::gauge("swarm_nodes", "Number of nodes by state, availability and role.")
            .with_labels(["state", "availability", "role"], nodes),
        Metric::gauge(
            "swarm_tasks",
            "Number of tasks by state, including tasks retained for their logs.",
        )
        .with_labels(["state"], tasks),
        Metric::gauge(
            "swarm_service_updates",
            "Number of services by the state of their last update.",
        )
        .with_labels(["state"], updates),
        Metric::gauge("swarm_store_objects", "Number of objects in the store by kind.")
            .with_labels(["kind"], objects),
    ]
}

fn service_metrics(services: &[ServiceMetrics]) -> Vec<Metric> {
    let long_running = services.iter().filter(|service| !service.is_job);
    let desired = long_running.map(|service| ([&service.name], service.counts.desired as f64));
    let running = services.iter().map(|service| ([&service.name], service.counts.running as f64));

    vec![
        Metric::gauge(
            "swarm_service_replicas_desired",
            "Desired number of tasks per service, excluding jobs.",
        )
        .with_labels(["service"], desired),
        Metric::gauge("swarm_service_replicas_running", "Number of running tasks per service.")
            .with_labels(["service"], running),
        Metric::gauge(
            "swarm_service_cpus",
            "CPU usage of the service's tasks in cores. Exported by the leader only.",
        )
        .with_labels(
            ["service"],
            usage_samples(services, |usage| usage.nano_cpus as f64 / NANO_CPUS_PER_CPU),
        ),
        Metric::gauge(
            "swarm_service_memory_bytes",
            "Memory usage of the service's tasks in bytes. Exported by the leader only.",
        )
        .with_labels(["service"], usage_samples(services, |usage| usage.memory_bytes as f64)),
        Metric::gauge(
            "swarm_service_received_bytes_per_second",
            "Network receive rate of the service's tasks. Exported by the leader only.",
        )
        .with_labels(["service"], usage_samples(services, |usage| usage.rx_rate as f64)),
        Metric::gauge(
            "swarm_service_sent_bytes_per_second",
            "Network transmit rate of the service's tasks. Exported by the leader only.",
        )
        .with_labels(["service"], usage_samples(services, |usage| usage.tx_rate as f64)),
    ]
}

/// Returns one sample for each service whose usage is known.
fn usage_samples(
    services: &[ServiceMetrics],
    value: fn(&UsageSample) -> f64,
) -> impl Iterator<Item = ([&str; 1], f64)> {
    services.iter().filter_map(move |service| {
        let usage = service.usage.as_ref()?;
        Some(([service.name.as_str()], value(usage)))
    })
}

fn volume_metrics(volumes: &[VolumeMetrics]) -> Vec<Metric> {
    let sizes = volumes.iter().map(|volume| ([&volume.name], volume.size_bytes as f64));
    let available = volumes.iter().map(|volume| ([&volume.name], f64::from(volume.is_available)));
    let operations =
        volumes.iter().filter_map(|volume| Some(([volume.name.as_str(), volume.operation?], 1.0)));

    let standbys = volumes.iter().filter_map(|volume| Some(([&volume.name], volume.standby?)));
    let times = standbys.clone().map(|(labels, standby)| (labels, standby.captured_at as f64));
    let limits = standbys.map(|(labels, standby)| (labels, standby.max_loss as f64));

    vec![
        Metric::gauge("swarm_volume_size_bytes", "Disk usage of a managed volume in bytes.")
            .with_labels(["volume"], sizes),
        Metric::gauge("swarm_volume_available", "Whether tasks can use a managed volume.")
            .with_labels(["volume"], available),
        Metric::gauge("swarm_volume_operation", "Operation in progress on a managed volume.")
            .with_labels(["volume", "operation"], operations),
        Metric::gauge(
            "swarm_volume_standby_timestamp_seconds",
            "Time up to which the standby copy of a volume has all writes.",
        )
        .with_labels(["volume"], times),
        Metric::gauge(
            "swarm_volume_standby_max_loss_seconds",
            "Age above which the standby copy of a volume is outdated.",
        )
        .with_labels(["volume"], limits),
    ]
}

fn quota_metrics(quotas: &[StackQuotaStatus]) -> Vec<Metric> {
    vec![
        Metric::gauge("swarm_stack_quota_limit", "Limits of a stack's quota, unless unlimited.")
            .with_labels(["stack", "resource"], quota_samples(quotas, StackQuotaStatus::limit)),
        Metric::gauge("swarm_stack_quota_used", "Usage that counts against a stack's quota.")
            .with_labels(["stack", "resource"], quota_samples(quotas, StackQuotaStatus::usage)),
    ]
}

/// Returns one sample for each stack and resource, unless its amount is unlimited.
fn quota_samples(
    quotas: &[StackQuotaStatus],
    amount_of: fn(&StackQuotaStatus, Resource) -> u64,
) -> Vec<([&str; 2], f64)> {
    let mut samples = Vec::new();
    for quota in quotas {
        for resource in Resource::ALL {
            let amount = amount_of(quota, resource);
            if amount != UNLIMITED {
                let labels = [quota.stack.as_str(), resource.name()];
                samples.push((labels, resource.in_base_unit(amount)));
            }
        }
    }
    samples
}

fn raft_metrics(stats: &Metrics) -> Vec<Metric> {
    let raft = &stats.raft;
    let replica = &raft.replica;

    vec![
        Metric::gauge("swarm_raft_leader", "Whether this manager is the Raft leader.")
            .with_value(f64::from(u8::from(raft.is_leader))),
        Metric::gauge("swarm_raft_term", "Current Raft term of this manager.")
            .with_value(replica.term as f64),
        Metric::gauge(
            "swarm_raft_applied_index",
            "Index of the last log entry applied by this manager.",
        )
        .with_value(replica.applied_index as f64),
        Metric::gauge("swarm_raft_members", "Number of managers.").with_value(raft.members as f64),
        Metric::gauge(
            "swarm_raft_members_reachable",
            "Number of reachable managers. Exported by the leader only.",
        )
        .with_optional_value(raft.reachable.map(|reachable| reachable as f64)),
        Metric::gauge("swarm_raft_log_bytes", "Size of this manager's Raft log in bytes.")
            .with_value(replica.log_bytes as f64),
        Metric::gauge(
            "swarm_raft_snapshot_bytes",
            "Size of this manager's Raft snapshot in bytes.",
        )
        .with_value(replica.snapshot_bytes as f64),
    ]
}
