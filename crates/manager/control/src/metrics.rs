//! Cluster metrics computed from this manager's state, for monitoring systems.

use std::collections::BTreeMap;

use swarm_api::object::Stored;
use swarm_api::{
    Config, FollowStatus, Network, Node, NodeAvailability, NodeRole, NodeState, NotificationTarget,
    Secret, Service, ServiceCounts, Stack, StackQuotaStatus, Task, TaskState, UpdateState,
    UsageSample, Volume,
};
use swarm_raft_store::{ReplicaMetrics, View};

use super::operator::quota;
use super::stack::drift::has_drifted;
use super::status::task_counts;
use super::volume::health;
pub use super::volume::health::Health;
use swarm_orchestrator::volume::unavailable_reason;

/// Maximum number of services, and of volumes, with individual metrics, selected by name. Bounds label cardinality.
pub(crate) const MAX_SERVICES: usize = 2_000;

/// Counts grouped by key.
pub type Counts<K> = BTreeMap<K, u64>;

/// Point-in-time cluster metrics.
#[derive(Debug, Default)]
pub struct Metrics {
    pub nodes: Counts<(NodeState, NodeAvailability, NodeRole)>,
    /// Task counts by current state.
    pub tasks: Counts<TaskState>,
    /// Service counts by update state.
    pub updates: Counts<UpdateState>,
    pub services: Vec<ServiceMetrics>,
    pub volumes: Vec<VolumeMetrics>,
    /// Backup targets that receive cluster snapshots.
    pub snapshot_targets: Vec<SnapshotTargetMetrics>,
    /// Stored objects by kind.
    pub objects: Counts<&'static str>,
    /// Limits and usage of the stack quotas.
    pub quotas: Vec<StackQuotaStatus>,
    /// Notification targets without their endpoints.
    pub notification_targets: Vec<NotificationTarget>,
    /// Expiry of the certificate of the cluster registry, in seconds since the Unix epoch.
    pub registry_certificate_expiry: Option<i64>,
    /// Last garbage collection of the cluster registry.
    pub registry_collection: Option<swarm_api::RegistryCollection>,
    pub followed: Vec<FollowMetrics>,
    pub certificates: Vec<CertificateMetrics>,
    pub admission: AdmissionMetrics,
    /// Only available on the leader.
    pub problems: Vec<swarm_api::Problem>,
    /// Only available on the leader.
    pub vulnerabilities: Vec<ServiceVulnerabilities>,
    /// Build time of the vulnerability database in seconds since the epoch.
    pub scan_database_built_at: Option<i64>,
    /// The controllers that run on this manager.
    pub controllers: Vec<swarm_controller::Status>,
    pub raft: RaftMetrics,
}

/// Metrics of the trust policy.
#[derive(Debug, Default)]
pub struct AdmissionMetrics {
    /// Numbers of services with an image that violates a rule, by the mode of the rule.
    pub violating_services: Counts<swarm_api::TrustMode>,
    /// Violations in the requests that this manager has handled.
    pub violations: crate::admission::ViolationCounts,
}

impl AdmissionMetrics {
    fn collect(view: &View) -> Self {
        let Some(evaluator) = view.cluster().and_then(swarm_api::Cluster::trust_evaluator) else {
            return Self::default();
        };
        let strictest_mode =
            |service| evaluator.service_violations(service).iter().map(|v| v.mode).min();
        let violating_services = count_by_key(view.all::<Service>().filter_map(strictest_mode));
        Self { violating_services, ..Self::default() }
    }
}

/// Metrics for one certificate that is in use.
#[derive(Debug)]
pub struct CertificateMetrics {
    pub name: String,
    pub status: swarm_api::CertificateStatus,
    /// Number of consecutive failed attempts to obtain the certificate.
    pub failures: u32,
}

impl CertificateMetrics {
    fn collect(view: &View, now: i64) -> Vec<Self> {
        let used = view.all::<swarm_api::Certificate>().filter(|c| c.unused_since.is_none());
        let metrics = used.take(MAX_SERVICES).map(|certificate| Self {
            name: certificate.name().to_owned(),
            status: certificate.status(now),
            failures: certificate.active_failure().map_or(0, |failure| failure.attempts),
        });
        metrics.collect()
    }
}

/// Metrics for one followed stack.
#[derive(Debug)]
pub struct FollowMetrics {
    pub name: String,
    pub status: FollowStatus,
    pub has_drifted: bool,
}

impl FollowMetrics {
    fn collect(view: &View) -> Vec<Self> {
        let metrics = |stack: &Stack| {
            let status = stack.follow.as_ref()?.status.clone()?;
            Some(Self { name: stack.name().into(), status, has_drifted: has_drifted(view, stack) })
        };
        view.all::<Stack>().filter_map(metrics).collect()
    }
}

/// Metrics for one service.
#[derive(Debug, Default)]
pub struct ServiceMetrics {
    pub name: String,
    /// Whether the service is a job, for which zero running tasks is normal.
    pub is_job: bool,
    pub counts: ServiceCounts,
    /// Resource usage of the service's tasks. Only available on the leader.
    pub usage: Option<UsageSample>,
    /// Whether the last check for a new image failed. `None` without automatic updates.
    pub auto_update_failed: Option<bool>,
    /// Percentage of requests that the version under test receives. `None` without a canary release in progress.
    pub canary_percent: Option<u32>,
    pub is_canary_paused: bool,
}

/// Numbers of findings, indexed by [`swarm_api::VulnerabilitySeverity`].
pub type SeverityCounts = [u32; swarm_api::VulnerabilitySeverity::Critical as usize + 1];

/// Vulnerability metrics for one service.
#[derive(Debug, Default)]
pub struct ServiceVulnerabilities {
    pub name: String,
    /// Sums over the images. `None` if no image has a result.
    pub counts: Option<SeverityCounts>,
    /// Number of images without a result of the current database.
    pub unscanned_images: u32,
}

/// Metrics for one managed volume.
#[derive(Debug)]
pub struct VolumeMetrics {
    pub name: String,
    pub size_bytes: u64,
    pub is_available: bool,
    /// Kind of the operation in progress.
    pub operation: Option<&'static str>,
    pub backup: Health,
    pub verification: Health,
}

impl VolumeMetrics {
    fn collect(view: &View, now: i64) -> Vec<Self> {
        let mut volumes: Vec<&Volume> = view.all::<Volume>().collect();
        volumes.sort_by_key(|volume| volume.name());
        let metrics = |volume: &Volume| Self {
            name: volume.name().to_owned(),
            size_bytes: volume.size_bytes,
            is_available: unavailable_reason(view, volume).is_none(),
            operation: volume.operation.as_ref().map(|operation| operation.kind().noun()),
            backup: health::of_backups(volume, now),
            verification: health::of_verifications(volume, now),
        };
        volumes.into_iter().take(MAX_SERVICES).map(metrics).collect()
    }
}

/// Metrics for the cluster snapshots in one backup target.
#[derive(Debug)]
pub struct SnapshotTargetMetrics {
    pub name: String,
    pub has_failed: bool,
}

impl SnapshotTargetMetrics {
    fn collect(view: &View) -> Vec<Self> {
        let targets = view.cluster().into_iter().flat_map(|cluster| &cluster.backup_targets);
        let targets = targets.filter(|target| target.cluster_snapshots);
        targets
            .map(|t| Self { name: t.name.clone(), has_failed: !t.snapshot_error.is_empty() })
            .collect()
    }
}

/// Raft metrics for this manager.
#[derive(Debug, Default)]
pub struct RaftMetrics {
    pub is_leader: bool,
    pub members: u64,
    /// Number of reachable members. Only available on the leader.
    pub reachable: Option<u64>,
    pub replica: ReplicaMetrics,
}

impl Metrics {
    /// Collects metrics from `view`. `usage` is keyed by service ID, and `now` is in nanoseconds since the epoch.
    pub fn collect(
        view: &View,
        usage: &BTreeMap<String, UsageSample>,
        raft: RaftMetrics,
        now: i64,
    ) -> Self {
        let mut services: Vec<&Service> = view.all::<Service>().collect();
        let updates = count_by_key(services.iter().map(|service| service.update_state()));
        services.sort_by_key(|service| service.spec_name());
        services.truncate(MAX_SERVICES);
        let service = |service: &Service| ServiceMetrics {
            name: service.spec_name().to_owned(),
            is_job: service.is_job(),
            counts: task_counts(view, service),
            canary_percent: swarm_api::canary::traffic_split(service).map(|split| split.percent),
            is_canary_paused: service.canary.is_some() && service.is_update_paused(),
            usage: usage.get(&service.id).copied(),
            auto_update_failed: service
                .auto_update()
                .map(|_| service.auto_update_error().is_some()),
        };
        let node_key = |node: &Node| {
            let availability = node.spec.as_ref().map(|spec| spec.availability());
            (node.state(), availability.unwrap_or_default(), node.role())
        };
        Self {
            problems: Vec::new(),
            controllers: Vec::new(),
            nodes: count_by_key(view.all::<Node>().map(node_key)),
            tasks: count_by_key(view.all::<Task>().map(Task::state)),
            updates,
            services: services.into_iter().map(service).collect(),
            volumes: VolumeMetrics::collect(view, now),
            snapshot_targets: SnapshotTargetMetrics::collect(view),
            objects: BTreeMap::from([
                object_count::<Node>(view),
                object_count::<Service>(view),
                object_count::<Task>(view),
                object_count::<Network>(view),
                object_count::<Secret>(view),
                object_count::<Config>(view),
                object_count::<Stack>(view),
                object_count::<Volume>(view),
            ]),
            quotas: quota::statuses(view),
            admission: AdmissionMetrics::collect(view),
            registry_certificate_expiry: super::registry::certificate_expiry(view),
            registry_collection: super::registry_content::collection::last(view).cloned(),
            followed: FollowMetrics::collect(view),
            certificates: CertificateMetrics::collect(view, now),
            notification_targets: view.all().map(super::redact::notification_target).collect(),
            vulnerabilities: Vec::new(),
            scan_database_built_at: view
                .cluster()
                .and_then(|c| Some(c.scanner.as_ref()?.database.as_ref()?.built_at?.seconds)),
            raft,
        }
    }
}

fn object_count<T: Stored>(view: &View) -> (&'static str, u64) {
    (T::NOUN, view.count::<T>() as u64)
}

fn count_by_key<K: Ord>(keys: impl Iterator<Item = K>) -> Counts<K> {
    let mut counts = Counts::new();
    for key in keys {
        *counts.entry(key).or_default() += 1;
    }
    counts
}

#[cfg(test)]
mod tests {
    use swarm_orchestrator::testing::World;

    use super::*;

    #[test]
    fn counts_objects_and_sorts_services_by_name() {
        let mut world = World::new(&["a", "b"]);
        world.create_service("web", 3, |_| {});
        world.create_service("api", 1, |_| {});
        world.run_passes();
        let id = world.store.view().by_name::<Service>("web").unwrap().id.clone();
        let usage = BTreeMap::from([(id, UsageSample { nano_cpus: 7, ..Default::default() })]);
        let metrics = Metrics::collect(&world.store.view(), &usage, RaftMetrics::default(), 0);
        assert_eq!(metrics.nodes.values().sum::<u64>(), 2);
        assert_eq!(metrics.tasks.values().sum::<u64>(), 4);
        assert_eq!(metrics.objects["service"], 2);
        assert_eq!(metrics.updates, Counts::from([(UpdateState::UpdateNone, 2)]));
        let [api, web] = &metrics.services[..] else { panic!("{:?}", metrics.services) };
        assert_eq!((api.name.as_str(), api.counts.desired, api.usage), ("api", 1, None));
        assert_eq!((web.counts.desired, web.usage.unwrap().nano_cpus), (3, 7));
    }
}
