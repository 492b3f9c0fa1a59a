//! Loads the dump of a backup as part of its restore.
//!
//! The other files of such a backup were copied while in use. A database starts on them without an
//! error, and is corrupt. That holds as well for a volume that gets its first user later, so no
//! restore leaves the dump unloaded unless the request asks for that.

use swarm_access::error::ApiError;
use swarm_api::object::Stored;
use swarm_api::{Service, Volume, VolumeOperation};
use swarm_control::in_use::bound_tasks;
use swarm_raft_store::View;
use swarm_spec::volume::claim;

use crate::volume_backup::DeclaredPolicy;

/// Sets the command that loads a dump into the volume `name`: that of its policy, or else that
/// of the volume that was backed up. Fails if neither can run.
pub(super) fn add_restore_command(
    view: &View,
    name: &str,
    operation: &mut VolumeOperation,
) -> Result<(), ApiError> {
    if let Some(own) = policy_with_command(view, name) {
        own.configure_restore(operation);
        return Ok(());
    }

    // A service that mounts both volumes would load the dump at the path of the wrong one.
    let source = &operation.source_volume;
    let inherited = policy_with_command(view, source)
        .filter(|declared| claim::find_mount(declared.service, name).is_none());
    let problem = match inherited {
        Some(declared) if has_task(view, declared.service, operation) => {
            declared.configure_restore(operation);
            return Ok(());
        }
        Some(declared) => format!(
            "service {}, whose command loads it, has no task on the node that receives volume \
             {name}: restore to the node of that task, deploy a service with x-backup.restore for \
             {name} first",
            declared.service.name()
        ),
        None => format!(
            "no service has a command that loads it into volume {name}: deploy the service with \
             x-backup.restore first"
        ),
    };
    Err(ApiError::Conflict(format!(
        "only the dump in this backup is consistent, and {problem}, or use --files-only"
    )))
}

fn policy_with_command<'v>(view: &'v View, name: &str) -> Option<DeclaredPolicy<'v>> {
    DeclaredPolicy::of(view, name).filter(|declared| !declared.policy.restore.is_empty())
}

/// Returns whether `service` uses the backup's volume on the node of the restore. The command runs
/// in a copy of that task.
fn has_task(view: &View, service: &Service, restore: &VolumeOperation) -> bool {
    let Some(source) = view.by_name::<Volume>(&restore.source_volume) else { return false };
    source.node_id == restore.node_id
        && bound_tasks(view, source).any(|task| task.service_id == service.id && task.should_run())
}
