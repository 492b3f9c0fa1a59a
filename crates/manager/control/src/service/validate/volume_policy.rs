//! Validation of the volume labels that configure backups and the behavior on node loss.

use swarm_access::error::ApiError;
use swarm_api::{Mount, Schedule, Service, ServiceSpec};
use swarm_orchestrator::cron::CronSchedule;
use swarm_spec::volume::claim;
use swarm_spec::volume::policy::{self, BackupPolicy};

use super::invalid;
use crate::volume::users::unmanaged_reason;

/// Validates the policies of all mounts. The existence of the backup targets is checked in the transaction.
pub(super) fn check(spec: &ServiceSpec) -> Result<(), ApiError> {
    let mounts = spec.container().into_iter().flat_map(|container| &container.mounts);
    let mut with_backups = Vec::new();
    for mount in mounts {
        let at_mount = |error: ApiError| error.at(&describe(mount));
        policy::node_loss(&mount.volume_labels).map_err(invalid).map_err(at_mount)?;
        if let Some(policy) =
            policy::backup(&mount.volume_labels).map_err(invalid).map_err(at_mount)?
        {
            check_schedules(&policy).map_err(at_mount)?;
            with_backups.push(mount);
        }
    }
    if with_backups.is_empty() { Ok(()) } else { check_stateful(spec, &with_backups) }
}

fn check_schedules(policy: &BackupPolicy) -> Result<(), ApiError> {
    let mut schedules = policy.schedule.iter().chain(&policy.verify_schedule).peekable();
    if schedules.peek().is_none() && !policy.timezone.is_empty() {
        return Err(invalid(format!(
            "a time zone requires a schedule: set {}",
            policy::SCHEDULE_LABEL
        )));
    }
    schedules.try_for_each(|cron| {
        let (cron, timezone) = (cron.clone(), policy.timezone.clone());
        CronSchedule::parse(&Schedule { cron, timezone, ..Schedule::default() })
            .map(drop)
            .map_err(invalid)
    })
}

/// Rejects backups of a volume that would not be managed.
fn check_stateful(spec: &ServiceSpec, mounts: &[&Mount]) -> Result<(), ApiError> {
    let service = Service { spec: Some(spec.clone()), ..Service::default() };
    let claims = spec.task.iter().flat_map(|task| claim::claims(&service, task, 1));
    let stateful: Vec<&Mount> = claims.filter(|c| c.is_stateful()).map(|c| c.mount).collect();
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
