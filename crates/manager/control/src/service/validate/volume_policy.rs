//! Validation of the volume labels that configure backups, standby copies and the behavior on node
//! loss.

use swarm_access::error::ApiError;
use swarm_api::{Mount, Schedule, Service, ServiceSpec};
use swarm_orchestrator::cron::CronSchedule;
use swarm_orchestrator::volume::users::{FIRST_SLOT, unmanaged_reason};
use swarm_spec::volume::claim;
use swarm_spec::volume::policy::{self, BackupPolicy};
use swarm_spec::volume::standby;

use super::invalid;

/// Validates the policies of all mounts. The existence of the backup targets is checked in the
/// transaction.
pub(super) fn check(spec: &ServiceSpec) -> Result<(), ApiError> {
    let mounts = spec.container().into_iter().flat_map(|container| &container.mounts);
    let mut with_backups = Vec::new();
    for mount in mounts {
        check_standby(spec, mount).map_err(|error| error.at(&describe(mount)))?;
        let policy = check_labels(mount).map_err(|error| error.at(&describe(mount)))?;
        if policy.is_some() {
            with_backups.push(mount);
        }
    }

    if with_backups.is_empty() { Ok(()) } else { check_stateful(spec, &with_backups) }
}

/// Validates the standby labels of a mount, and that a failover could serve its tasks correctly.
fn check_standby(spec: &ServiceSpec, mount: &Mount) -> Result<(), ApiError> {
    let Some(policy) = standby::policy(&mount.volume_labels).map_err(invalid)? else {
        return Ok(());
    };
    let Some(task) = &spec.task else { return Ok(()) };

    let service = Service { spec: Some(spec.clone()), ..Service::default() };
    let claims = claim::claims(&service, task, FIRST_SLOT);
    let Some(own) = claims.iter().find(|claim| claim.mount == mount && claim.is_stateful()) else {
        let reason = unmanaged_reason(&service, mount);
        return Err(invalid(format!("a standby copy requires a managed volume, but {reason}")));
    };

    // Each volume is captured separately, so a database and its log would be from different times.
    if let Some(other) =
        claims.iter().find(|claim| claim.name != own.name && !claim.mount.read_only)
    {
        return Err(invalid(format!(
            "a standby copy must have all of the service's data, but the service also writes to \
             volume {}: use subpaths of one volume, or set x-on-node-loss: recreate on the other",
            other.name
        )));
    }

    if policy.has_automatic_failover && !task.singleton {
        return Err(invalid(
            "automatic failover requires a singleton service, whose task stops when its node is \
             isolated: set deploy.x-singleton or --singleton",
        ));
    }
    Ok(())
}

/// Validates the policy labels of a mount, and returns its backup policy.
fn check_labels(mount: &Mount) -> Result<Option<BackupPolicy>, ApiError> {
    policy::node_loss(&mount.volume_labels).map_err(invalid)?;
    for switch in [policy::BACKUP_SWITCH_LABEL, standby::SWITCH_LABEL] {
        policy::check_switch(&mount.volume_labels, switch).map_err(invalid)?;
    }

    let backup = policy::backup(&mount.volume_labels).map_err(invalid)?;
    if let Some(backup) = &backup {
        check_schedules(backup)?;
    }
    Ok(backup)
}

fn check_schedules(policy: &BackupPolicy) -> Result<(), ApiError> {
    let has_schedule = policy.schedule.is_some() || policy.verify_schedule.is_some();
    if !has_schedule && !policy.timezone.is_empty() {
        return Err(invalid(format!(
            "a time zone requires a schedule: set {}",
            policy::SCHEDULE_LABEL
        )));
    }

    for cron in policy.schedule.iter().chain(&policy.verify_schedule) {
        let schedule = Schedule {
            cron: cron.clone(),
            timezone: policy.timezone.clone(),
            ..Schedule::default()
        };
        CronSchedule::parse(&schedule).map_err(invalid)?;
    }
    Ok(())
}

/// Rejects backups of a volume that would not be managed. `mounts` are those with a backup policy.
/// Each must be a stateful claim, which is what makes its volume a managed one.
fn check_stateful(spec: &ServiceSpec, mounts: &[&Mount]) -> Result<(), ApiError> {
    let service = Service { spec: Some(spec.clone()), ..Service::default() };
    let claims = spec.task.iter().flat_map(|task| claim::claims(&service, task, FIRST_SLOT));
    let stateful: Vec<&Mount> =
        claims.filter(|claim| claim.is_stateful()).map(|claim| claim.mount).collect();

    match mounts.iter().find(|mount| !stateful.contains(mount)) {
        None => Ok(()),
        Some(mount) => Err(invalid(format!(
            "{}: backups require a managed volume, but {}",
            describe(mount),
            unmanaged_reason(&service, mount)
        ))),
    }
}

fn describe(mount: &Mount) -> String {
    match mount.source.as_str() {
        "" => format!("mount at {}", mount.target),
        source => format!("volume {source}"),
    }
}
