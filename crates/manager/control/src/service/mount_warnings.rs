//! Warnings about mounts that endanger no data, but change where or how a service runs. The dangers
//! are effects, which [`swarm_orchestrator::volume::effect`] finds before the commit.

use swarm_api::text::warning::{Code, Warning};
use swarm_api::{Mount, Node, Service, UpdateOrder, Volume};
use swarm_orchestrator::meets_constraints;
use swarm_orchestrator::volume::users::{FIRST_SLOT, unmanaged_reason};
use swarm_raft_store::View;
use swarm_spec::mount::Sharing;
use swarm_spec::volume::claim::{self, Claim};
use swarm_spec::volume::policy;

const STOP_FIRST: Code = Code("stop-first");
const READS_ON_ONE_NODE: Code = Code("reads-on-one-node");
const SEPARATE_VOLUME: Code = Code("separate-volume");
const INTERRUPTING_BACKUPS: Code = Code("interrupting-backups");
const REMOVED_VOLUME: Code = Code("removed-volume");

/// Returns the conditions of the service's mounts in the state `view`.
pub(super) fn conditions(view: &View, service: &Service) -> Vec<Warning> {
    let claims = claim::first_slot_claims(service);
    let mut warnings = Vec::from_iter(update_order(service, &claims));

    for mount in service.task_spec().into_iter().flat_map(claim::named_mounts) {
        let Some(name) = claim::volume_name(service, mount, FIRST_SLOT) else { continue };
        let claim = claims.iter().find(|claim| claim.name == name);

        let found = [
            placement(view, service, mount, &name, claim),
            interrupting_backups(mount, &name),
            claim.filter(|claim| claim.is_stateful()).and_then(|_| removed_volume(view, &name)),
        ];
        warnings.extend(found.into_iter().flatten().map(|warning| warning.about(&name)));
    }
    warnings
}

/// Warns if the configured update order would run two writers, and is therefore not used.
fn update_order(service: &Service, claims: &[Claim<'_>]) -> Option<Warning> {
    if service.spec.as_ref()?.update.as_ref()?.order() != UpdateOrder::StartFirst {
        return None;
    }

    let managed = claims.iter().find(|claim| claim.forbids_overlap()).map(|claim| &claim.name);
    let name = managed.or_else(|| Some(&claim::exclusive_share(service)?.source))?;
    let text = format!(
        "updates use stop-first, so that two tasks do not write to volume {name} at the same time: \
         to allow that, set the volume label swarm.sharing=all"
    );
    Some(Warning::new(STOP_FIRST, text))
}

/// Warns if the readers of the managed volume `name` must all run on one node, or if the tasks do
/// not follow that volume. A sharing label shows that the user knows.
fn placement(
    view: &View,
    service: &Service,
    mount: &Mount,
    name: &str,
    claim: Option<&Claim<'_>>,
) -> Option<Warning> {
    if claim.is_some_and(|claim| claim.is_exclusive || !mount.read_only)
        || Sharing::of(mount).is_some()
    {
        return None;
    }

    let spec = service.task_spec()?;
    view.all::<Node>().filter(|node| meets_constraints(node, spec)).nth(1)?;

    let makes_managed = |user: &Service| {
        claim::first_slot_claims(user).iter().any(|claim| claim.name == name && claim.is_stateful())
    };
    if view.by_name::<Volume>(name).is_none() && !view.all::<Service>().any(makes_managed) {
        return None;
    }

    Some(if claim.is_some() {
        let text = format!(
            "all tasks run on the node of the managed volume {name}, so that they can read it"
        );
        Warning::new(READS_ON_ONE_NODE, text)
    } else {
        let text = format!(
            "tasks do not follow the managed volume {name}, and get a separate, possibly empty \
             volume on other nodes: {}",
            unmanaged_reason(service, mount)
        );
        Warning::new(SEPARATE_VOLUME, text)
    })
}

/// Warns if the mount schedules backups that have no dump command.
fn interrupting_backups(mount: &Mount, name: &str) -> Option<Warning> {
    let policy = policy::backup(&mount.volume_labels).ok()??;
    if policy.schedule.is_none() || !policy.before.is_empty() {
        return None;
    }

    let text = format!(
        "each scheduled backup of volume {name} briefly stops the service (on XFS and Btrfs, it \
         pauses the service): for a database, a dump command in x-backup.before avoids that"
    );
    Some(Warning::new(INTERRUPTING_BACKUPS, text))
}

/// Reminds the user that the data of the volume `name`, which `volume rm` has removed, still exists.
fn removed_volume(view: &View, name: &str) -> Option<Warning> {
    let mut removed = view.pending_delete::<Volume>().filter(|volume| volume.copy_name() == name);
    let has_data = removed.any(|volume| volume.retained.iter().any(|copy| !copy.expired));
    if !has_data || view.by_name::<Volume>(name).is_some() {
        return None;
    }

    let text = format!(
        "volume {name} starts empty because it was removed: to get its data back, see 'swarmctl \
         volume copy ls {name}'"
    );
    Some(Warning::new(REMOVED_VOLUME, text))
}
