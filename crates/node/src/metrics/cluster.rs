//! Cluster metrics, exported by each manager from its local state. Queries should use the maximum across managers.

use swarm_api::object::Stored;
use swarm_api::quota::{Resource, UNLIMITED};
use swarm_api::{NotificationTarget, StackQuotaStatus, SyncState, UpdateState, UsageSample};
use swarm_docker_types::node::{availability, role, state};
use swarm_docker_types::service::update_state;
use swarm_docker_types::task;
use swarm_manager::control::metrics::{
    AdmissionMetrics, CertificateMetrics, FollowMetrics, Health, Metrics, ServiceMetrics,
    VolumeMetrics,
};
use swarm_metrics::Metric;

/// Number of nano-CPUs in one CPU.
const NANO_CPUS_PER_CPU: f64 = 1e9;

/// Returns all cluster metrics, including metrics that currently have no samples.
pub fn metrics(stats: &Metrics) -> Vec<Metric> {
    let mut metrics = object_metrics(stats);
    metrics.extend(service_metrics(&stats.services));
    metrics.extend(volume_metrics(&stats.volumes));
    metrics.extend(backup_metrics(stats));
    metrics.extend(quota_metrics(&stats.quotas));
    metrics.extend(notification_metrics(&stats.notification_targets));
    metrics.push(super::registry::certificate_expiry(stats.registry_certificate_expiry));
    metrics.extend(super::registry::metrics(stats.registry_collection.as_ref()));
    metrics.extend(follow_metrics(&stats.followed));
    metrics.extend(certificate_metrics(&stats.certificates));
    metrics.extend(admission_metrics(&stats.admission));
    metrics.extend(super::vulnerability::metrics(stats));
    metrics.extend(super::controller::metrics(&stats.controllers));
    metrics.push(super::problems::metric(&stats.problems));
    metrics.extend(raft_metrics(stats));
    metrics
}

fn admission_metrics(admission: &AdmissionMetrics) -> Vec<Metric> {
    let services = admission.violating_services.iter().map(|(mode, n)| ([mode.name()], *n as f64));
    let violations = admission.violations.iter();
    let violations = violations.map(|((mode, reason), n)| ([mode.name(), *reason], *n as f64));
    vec![
        Metric::gauge(
            "swarm_trust_violating_services",
            "Number of services with an image that violates the trust policy.",
        )
        .with_labels(["mode"], services),
        Metric::counter(
            "swarm_trust_admission_violations_total",
            "Number of trust policy violations in changes of services.",
        )
        .with_labels(["mode", "reason"], violations),
    ]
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
    let running = services.iter().map(|s| ([&s.name], s.counts.running as f64));
    let checks =
        services.iter().filter_map(|s| Some(([&s.name], f64::from(s.auto_update_failed?))));
    let canaries = || services.iter().filter_map(|s| Some((s, s.canary_percent?)));
    let shares = canaries().map(|(s, percent)| ([&s.name], f64::from(percent) / 100.0));
    let paused = canaries().map(|(s, _)| ([&s.name], f64::from(s.is_canary_paused)));
    let usage_samples = |select: fn(&UsageSample) -> f64| {
        let usages = services.iter().filter_map(|s| Some((s.name.as_str(), s.usage.as_ref()?)));
        usages.map(move |(name, usage)| ([name], select(usage)))
    };
    vec![
        Metric::gauge(
            "swarm_service_replicas_desired",
            "Desired number of tasks per service, excluding jobs.",
        )
        .with_labels(["service"], desired),
        Metric::gauge("swarm_service_replicas_running", "Number of running tasks per service.")
            .with_labels(["service"], running),
        Metric::gauge(
            "swarm_service_auto_update_failed",
            "Whether the last check for a new image failed.",
        )
        .with_labels(["service"], checks),
        Metric::gauge(
            "swarm_service_canary_traffic_ratio",
            "Share of requests that the new version receives during a canary release.",
        )
        .with_labels(["service"], shares),
        Metric::gauge(
            "swarm_service_canary_paused",
            "Whether a canary release waits for a promotion or rollback.",
        )
        .with_labels(["service"], paused),
        Metric::gauge(
            "swarm_service_cpus",
            "CPU usage of the service's tasks in cores. Exported by the leader only.",
        )
        .with_labels(
            ["service"],
            usage_samples(|usage| usage.nano_cpus as f64 / NANO_CPUS_PER_CPU),
        ),
        Metric::gauge(
            "swarm_service_memory_bytes",
            "Memory usage of the service's tasks in bytes. Exported by the leader only.",
        )
        .with_labels(["service"], usage_samples(|usage| usage.memory_bytes as f64)),
        Metric::gauge(
            "swarm_service_received_bytes_per_second",
            "Network receive rate of the service's tasks. Exported by the leader only.",
        )
        .with_labels(["service"], usage_samples(|usage| usage.rx_rate as f64)),
        Metric::gauge(
            "swarm_service_sent_bytes_per_second",
            "Network transmit rate of the service's tasks. Exported by the leader only.",
        )
        .with_labels(["service"], usage_samples(|usage| usage.tx_rate as f64)),
    ]
}

fn volume_metrics(volumes: &[VolumeMetrics]) -> Vec<Metric> {
    let sizes = volumes.iter().map(|v| ([&v.name], v.size_bytes as f64));
    let available = volumes.iter().map(|v| ([&v.name], f64::from(v.is_available)));
    let operations = volumes.iter().filter_map(|v| Some(([v.name.as_str(), v.operation?], 1.0)));
    vec![
        Metric::gauge("swarm_volume_size_bytes", "Disk usage of a managed volume in bytes.")
            .with_labels(["volume"], sizes),
        Metric::gauge("swarm_volume_available", "Whether tasks can use a managed volume.")
            .with_labels(["volume"], available),
        Metric::gauge("swarm_volume_operation", "Operation in progress on a managed volume.")
            .with_labels(["volume", "operation"], operations),
    ]
}

fn backup_metrics(stats: &Metrics) -> Vec<Metric> {
    let samples = |select: fn(&Health) -> Option<f64>| {
        let all = stats.volumes.iter().flat_map(|volume| {
            let name = volume.name.as_str();
            [([name, "backup"], &volume.backup), ([name, "verification"], &volume.verification)]
        });
        all.filter_map(move |(labels, health)| Some((labels, select(health)?)))
    };
    let labels = ["volume", "operation"];
    let uploads = stats.snapshot_targets.iter().map(|t| ([&t.name], f64::from(t.has_failed)));
    vec![
        Metric::gauge(
            "swarm_volume_last_success_timestamp_seconds",
            "Time of a volume's last successful backup or verification.",
        )
        .with_labels(labels, samples(|health| Some(health.succeeded_at?.seconds as f64))),
        Metric::gauge("swarm_volume_failed", "Whether the last backup or verification failed.")
            .with_labels(labels, samples(|health| Some(f64::from(health.error.is_some())))),
        Metric::gauge("swarm_volume_overdue", "Whether a backup or verification is overdue.")
            .with_labels(labels, samples(|health| Some(f64::from(health.overdue_by.is_some())))),
        Metric::gauge(
            "swarm_snapshot_upload_failed",
            "Whether the last upload of a cluster snapshot to a backup target failed.",
        )
        .with_labels(["target"], uploads),
    ]
}

fn notification_metrics(targets: &[NotificationTarget]) -> Vec<Metric> {
    let samples = |count: fn(&NotificationTarget) -> u64| {
        targets.iter().map(move |target| ([target.name()], count(target) as f64))
    };
    vec![
        Metric::gauge("swarm_notifications_pending", "Number of undelivered notifications.")
            .with_labels(["target"], samples(|target| target.pending.len() as u64)),
        Metric::counter(
            "swarm_notifications_delivered_total",
            "Number of delivered notifications.",
        )
        .with_labels(["target"], samples(|target| target.delivered)),
        Metric::counter("swarm_notifications_dropped_total", "Number of discarded notifications.")
            .with_labels(["target"], samples(|target| target.dropped)),
    ]
}

fn certificate_metrics(certificates: &[CertificateMetrics]) -> Vec<Metric> {
    let expiry = certificates.iter().filter_map(|certificate| {
        let labels = [certificate.name.as_str(), certificate.status.issuer().label()];
        Some((labels, certificate.status.not_after?.seconds as f64))
    });
    let failures = certificates.iter().map(|c| ([c.name.as_str()], f64::from(c.failures)));
    vec![
        Metric::gauge(
            "swarm_certificate_expiry_timestamp_seconds",
            "Time at which the certificate that is served for a host expires.",
        )
        .with_labels(["host", "issuer"], expiry),
        Metric::gauge(
            "swarm_certificate_failures",
            "Number of consecutive failed attempts to obtain the certificate of a host.",
        )
        .with_labels(["host"], failures),
    ]
}

fn quota_metrics(quotas: &[StackQuotaStatus]) -> Vec<Metric> {
    let samples = |amount: fn(&StackQuotaStatus, Resource) -> u64| {
        let all = quotas.iter().flat_map(|quota| Resource::ALL.map(|resource| (quota, resource)));
        all.filter_map(move |(quota, resource)| {
            let amount = Some(amount(quota, resource)).filter(|amount| *amount != UNLIMITED)?;
            Some(([quota.stack.as_str(), resource.name()], resource.in_base_unit(amount)))
        })
    };
    vec![
        Metric::gauge("swarm_stack_quota_limit", "Limits of a stack's quota, unless unlimited.")
            .with_labels(["stack", "resource"], samples(StackQuotaStatus::limit)),
        Metric::gauge("swarm_stack_quota_used", "Usage that counts against a stack's quota.")
            .with_labels(["stack", "resource"], samples(StackQuotaStatus::usage)),
    ]
}

fn follow_metrics(stacks: &[FollowMetrics]) -> Vec<Metric> {
    let states = stacks.iter().flat_map(|stack| {
        SyncState::ALL.map(|state| {
            ([stack.name.as_str(), state.as_str()], f64::from(stack.status.state() == state))
        })
    });
    let drifted = stacks.iter().map(|stack| ([&stack.name], f64::from(stack.has_drifted)));
    let applied =
        stacks.iter().filter_map(|s| Some(([&s.name], s.status.applied_at?.seconds as f64)));
    vec![
        Metric::gauge("swarm_stack_sync_state", "Whether a followed stack is in this sync state.")
            .with_labels(["stack", "state"], states),
        Metric::gauge("swarm_stack_drifted", "Whether a followed stack differs from its commit.")
            .with_labels(["stack"], drifted),
        Metric::gauge(
            "swarm_stack_last_applied_timestamp_seconds",
            "Time at which a commit of a followed stack was last applied.",
        )
        .with_labels(["stack"], applied),
    ]
}

fn raft_metrics(stats: &Metrics) -> Vec<Metric> {
    let (raft, replica) = (&stats.raft, &stats.raft.replica);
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
