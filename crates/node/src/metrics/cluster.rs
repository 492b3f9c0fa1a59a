//! What each manager tells of the cluster, as it knows it. Queries take the most over all managers.

use swarm_api::quota::{Resource, UNLIMITED};
use swarm_api::{StackQuotaStatus, UpdateState, UsageSample};
use swarm_docker_json::node::{availability, role, state};
use swarm_docker_json::service::update_state;
use swarm_docker_json::task;
use swarm_manager::control::figures::{Figures, ServiceFigures};

use super::metric::Metric;

/// Billionths of a CPU in one.
const NANO: f64 = 1e9;

/// All of them, also those that are unknown at the moment.
pub fn metrics(figures: &Figures) -> Vec<Metric> {
    let mut metrics = of_objects(figures);
    metrics.extend(of_services(&figures.services));
    metrics.extend(of_quotas(&figures.quotas));
    metrics.extend(of_raft(figures));
    metrics
}

fn of_objects(figures: &Figures) -> Vec<Metric> {
    let nodes = figures.nodes.iter().map(|((is, may, does), count)| {
        ([state(*is), availability(*may), role(*does)], *count as f64)
    });
    let tasks = figures.tasks.iter().map(|(is, count)| ([task::state(*is)], *count as f64));
    let updates = figures.updates.iter().map(|(is, count)| {
        let word = if *is == UpdateState::UpdateNone { "none" } else { update_state(*is) };
        ([word], *count as f64)
    });
    let objects = figures.objects.iter().map(|(kind, count)| ([*kind], *count as f64));
    vec![
        Metric::gauge("swarm_nodes", "Nodes by state, availability and role.")
            .by(["state", "availability", "role"], nodes),
        Metric::gauge("swarm_tasks", "Tasks by state, those that are kept for their log too.")
            .by(["state"], tasks),
        Metric::gauge("swarm_service_updates", "Services by the state of their last update.")
            .by(["state"], updates),
        Metric::gauge("swarm_store_objects", "Objects in the store by kind.").by(["kind"], objects),
    ]
}

fn of_services(services: &[ServiceFigures]) -> Vec<Metric> {
    let lasting = services.iter().filter(|service| !service.is_job);
    let desired = lasting.map(|service| ([&service.name], service.counts.desired as f64));
    let running = services.iter().map(|s| ([&s.name], s.counts.running as f64));
    let used = |number: fn(&UsageSample) -> f64| {
        let known = services.iter().filter_map(|s| Some((s.name.as_str(), s.usage.as_ref()?)));
        known.map(move |(name, usage)| ([name], number(usage)))
    };
    vec![
        Metric::gauge(
            "swarm_service_replicas_desired",
            "Tasks that a service is to have. Jobs are left out.",
        )
        .by(["service"], desired),
        Metric::gauge("swarm_service_replicas_running", "Tasks of it that run.")
            .by(["service"], running),
        Metric::gauge(
            "swarm_service_cpus",
            "CPUs that its tasks keep busy. Only the leader knows.",
        )
        .by(["service"], used(|usage| usage.nano_cpus as f64 / NANO)),
        Metric::gauge("swarm_service_memory_bytes", "Memory of its tasks. Only the leader knows.")
            .by(["service"], used(|usage| usage.memory_bytes as f64)),
        Metric::gauge(
            "swarm_service_received_bytes_per_second",
            "What its tasks receive. Only the leader knows.",
        )
        .by(["service"], used(|usage| usage.received_rate as f64)),
        Metric::gauge(
            "swarm_service_sent_bytes_per_second",
            "What its tasks send. Only the leader knows.",
        )
        .by(["service"], used(|usage| usage.sent_rate as f64)),
    ]
}

fn of_quotas(quotas: &[StackQuotaStatus]) -> Vec<Metric> {
    let samples = |amount: fn(&StackQuotaStatus, Resource) -> u64| {
        let all = quotas.iter().flat_map(|quota| Resource::ALL.map(|resource| (quota, resource)));
        all.filter_map(move |(quota, resource)| {
            let amount = Some(amount(quota, resource)).filter(|amount| *amount != UNLIMITED)?;
            Some(([quota.stack.as_str(), resource.name()], resource.in_base_unit(amount)))
        })
    };
    vec![
        Metric::gauge("swarm_stack_quota_limit", "Limits of a stack's quota, unless unlimited.")
            .by(["stack", "resource"], samples(StackQuotaStatus::limit)),
        Metric::gauge("swarm_stack_quota_used", "Usage that counts against a stack's quota.")
            .by(["stack", "resource"], samples(StackQuotaStatus::usage)),
    ]
}

fn of_raft(figures: &Figures) -> Vec<Metric> {
    let (raft, replica) = (&figures.raft, &figures.raft.replica);
    vec![
        Metric::gauge("swarm_raft_leader", "Whether this manager leads.")
            .is(f64::from(u8::from(raft.is_leader))),
        Metric::gauge("swarm_raft_term", "The term that this manager is in.")
            .is(replica.term as f64),
        Metric::gauge("swarm_raft_applied_index", "The last entry that this manager has applied.")
            .is(replica.applied as f64),
        Metric::gauge("swarm_raft_members", "Managers.").is(raft.members as f64),
        Metric::gauge("swarm_raft_members_reachable", "Those that answer. Only the leader knows.")
            .may_be(raft.reachable.map(|reachable| reachable as f64)),
        Metric::gauge("swarm_raft_log_bytes", "Entries in this manager's log.")
            .is(replica.log_bytes as f64),
        Metric::gauge("swarm_raft_snapshot_bytes", "This manager's snapshot.")
            .is(replica.snapshot_bytes as f64),
    ]
}
