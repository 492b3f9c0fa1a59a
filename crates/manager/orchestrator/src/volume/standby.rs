//! Standby copies: the choice of their node, and the start and end of their refreshes. See
//! `docs/design/standby.md`.

use std::time::Duration;

use swarm_api::id::Id;
use swarm_api::object::Stored;
use swarm_api::time::{UnixTime, to_proto};
use swarm_api::{
    LastRefresh, Node, NodeAvailability, Service, Standby, Volume, VolumeCondition,
    VolumeOperation, VolumeOperationKind, VolumeStage,
};
use swarm_scheduler::matches_placement;
use swarm_spec::volume::claim;
use swarm_spec::volume::standby::{self, StandbyPolicy};
use swarm_throttle::Backoff;

use super::binding::sharing_services;
use super::{failover, replace, unavailable_reason};
use crate::orchestrate::clock_skew::timeout_start;
use crate::pass::Pass;
use crate::pass::wake::WakeupTime;
use crate::slot::bound_copy::replacing_operation;

/// Delays after failed refreshes, each of which may have frozen the tasks.
const RETRY: Backoff = Backoff::new(Duration::from_secs(10), Duration::from_secs(600));
/// Time for which a standby node is down before another takes its place. It allows for a reboot.
const REPLACEMENT_DELAY: Duration = Duration::from_secs(600);

const NO_NODE: &str = "no other active node satisfies the placement of the volume's services";

/// Brings the volume's standby copy in line with its policy, and starts an automatic failover.
pub(super) fn reconcile(pass: &mut Pass<'_>, volume_id: &Id<Volume>, wakeup: &mut WakeupTime) {
    let Some(stored) = pass.volume(volume_id) else { return };
    let policy = declared_policy(pass, stored);
    if policy.is_none() && stored.standby.is_none() {
        return;
    }

    let mut volume = stored.clone();
    // A refresh from a copy that is missing, reverted or in doubt could overwrite the standby copy
    // with older data.
    let is_source_usable = replacing_operation(&volume).is_none()
        && volume.condition() == VolumeCondition::Present
        && unavailable_reason(pass.view, &volume).is_none();
    reset_last_refresh(pass, &mut volume);
    end_refresh(pass, &mut volume, is_source_usable);

    // Unless the current copy is usable, the standby copy may be all that is left. It then stays,
    // whatever the policy and the placement say.
    match policy {
        Some(policy) if is_source_usable => {
            clear_failover_obstacle(&mut volume);
            place(pass, &mut volume, wakeup);
            start_last_refresh(pass, &mut volume);
            schedule_refresh(pass, &mut volume, policy, wakeup);
        }
        Some(policy) if policy.has_automatic_failover => {
            failover::start_automatic(pass, &mut volume, policy.max_loss, wakeup);
        }
        None if is_source_usable => volume.retire_standby(pass.now),
        Some(_) | None => {}
    }

    if !is_source_usable {
        skip_last_refresh(pass, &mut volume);
    }
    failover::wake_when_fenced(pass, &volume, wakeup);
    pass.put_volume(volume);
}

/// Returns the policy of the first service that declares one for the volume.
fn declared_policy(pass: &Pass<'_>, volume: &Volume) -> Option<StandbyPolicy> {
    for service in sharing_services(pass, volume) {
        if let Some(mount) = claim::find_standby_mount(service, volume.name())
            && let Ok(Some(policy)) = standby::policy(&mount.volume_labels)
        {
            return Some(policy);
        }
    }
    None
}

/// Removes the reason why no failover has started, once the volume's node is back. The only other
/// errors are a failed refresh and the lack of a standby node.
fn clear_failover_obstacle(volume: &mut Volume) {
    if let Some(standby) = volume.standby.as_deref_mut()
        && standby.failures == 0
        && !standby.node_id.is_empty()
    {
        standby.error.clear();
    }
}

/// Forgets the last refresh once the volume's node has booted again, because tasks can then write.
fn reset_last_refresh(pass: &Pass<'_>, volume: &mut Volume) {
    let has_returned = pass.owner_of(volume).is_some_and(|owner| !owner.is_shutting_down());
    if has_returned && let Some(standby) = volume.standby.as_deref_mut() {
        standby.set_last_refresh(LastRefresh::NotDue);
    }
}

/// Starts the last refresh once a host shutdown has stopped the volume's tasks. It replaces a
/// refresh in progress, which may have read the files before the last write.
fn start_last_refresh(pass: &mut Pass<'_>, volume: &mut Volume) {
    if !is_last_refresh_pending(pass, volume) || !replace::current_users(pass, volume).is_empty() {
        return;
    }
    let Some(standby) = volume.standby.as_deref_mut() else { return };

    if pass.node(Id::new(&standby.node_id)).is_some_and(Node::is_ready) {
        start_refresh(pass, standby);
        standby.set_last_refresh(LastRefresh::Running);
    } else {
        standby.set_last_refresh(LastRefresh::Failed);
    }
}

/// Tells a node that is shutting down not to wait for a last refresh.
fn skip_last_refresh(pass: &Pass<'_>, volume: &mut Volume) {
    if is_last_refresh_pending(pass, volume)
        && let Some(standby) = volume.standby.as_deref_mut()
    {
        standby.set_last_refresh(LastRefresh::Failed);
    }
}

/// Returns whether the volume's node is shutting down, and the last refresh has not started.
fn is_last_refresh_pending(pass: &Pass<'_>, volume: &Volume) -> bool {
    pass.owner_of(volume).is_some_and(Node::is_shutting_down)
        && volume
            .standby
            .as_ref()
            .is_some_and(|standby| standby.last_refresh() == LastRefresh::NotDue)
}

/// Records the result of the refresh in progress, or drops the refresh if it cannot continue.
fn end_refresh(pass: &Pass<'_>, volume: &mut Volume, is_source_usable: bool) {
    let Some(standby) = volume.standby.as_deref_mut() else { return };
    let Some(operation) = &standby.refresh else { return };
    let is_node_up = pass.node(operation.node_id()).is_some_and(|node| !node.is_down());
    let has_finished = operation.stage() == VolumeStage::Finished;

    match &operation.progress {
        Some(progress) if progress.stage() == VolumeStage::Finished => {
            // The files were captured at some time during the refresh. Its start is a lower bound
            // that does not depend on the clock or the honesty of a node.
            standby.captured_at = operation.started_at;
            standby.failures = 0;
            standby.error.clear();
        }
        Some(progress) if progress.stage() == VolumeStage::Failed => {
            standby.failures = standby.failures.saturating_add(1);
            standby.error = format!("the last refresh failed: {}", progress.error);
        }
        _ if is_source_usable && is_node_up => return,
        // The refresh has lost one of its nodes. That is no failure, so the next one is not delayed
        // further when the node returns.
        _ => {}
    }

    if standby.last_refresh() == LastRefresh::Running {
        standby.set_last_refresh(if has_finished {
            LastRefresh::Succeeded
        } else {
            LastRefresh::Failed
        });
    }
    standby.refresh = None;
    standby.attempted_at = Some(pass.now.into());
}

/// Gives the volume a standby node, or another one if its node is no longer suitable.
fn place(pass: &Pass<'_>, volume: &mut Volume, wakeup: &mut WakeupTime) {
    let current = volume.standby.as_ref().and_then(|standby| pass.node(Id::new(&standby.node_id)));
    let current = current.filter(|node| is_suitable(pass, volume, node));

    // A new node starts without a copy and receives all data, so the current one is kept for as
    // long as it is suitable and may return.
    if let Some(node) = current {
        let Some(since) = failover::down_since(node) else { return };
        let deadline = timeout_start(pass, since) + REPLACEMENT_DELAY;
        if deadline > pass.now {
            return wakeup.request_at(deadline);
        }
    }

    let candidates = pass.all_nodes().filter(|node| {
        node.is_available() && node.full_disk().is_none() && is_suitable(pass, volume, node)
    });
    let standby = match candidates.min_by_key(|node| load(pass, node)) {
        Some(node) => Standby {
            node_id: node.id.clone(),
            hostname: node.hostname().to_owned(),
            // New generations keep the directories that a former standby node still has from being
            // taken for the new copy.
            generation: volume.allocate_generation(),
            spare_generation: volume.allocate_generation(),
            ..Standby::default()
        },
        // A node that is down may return with its copy.
        None if current.is_some() => return,
        None => Standby { error: NO_NODE.to_owned(), ..Standby::default() },
    };

    volume.retire_standby(pass.now);
    volume.standby = Some(Box::new(standby));
}

/// Returns whether the node may hold the standby copy. It receives the data, so it must be a node to
/// which the volume could also move.
pub(super) fn is_suitable(pass: &Pass<'_>, volume: &Volume, node: &Node) -> bool {
    // A node in maintenance returns with its disk, so it keeps the copy.
    let is_draining = node.availability() == NodeAvailability::Drain && !node.is_in_maintenance();
    let mut specs = sharing_services(pass, volume).filter_map(Service::task_spec);
    node.id != volume.node_id && !is_draining && specs.all(|spec| matches_placement(node, spec))
}

/// Returns the number of current and standby copies on the node. Sizes are not used, because a node
/// could attract volumes by reporting small ones.
fn load(pass: &Pass<'_>, node: &Node) -> usize {
    let volumes = pass.view.all::<Volume>().filter_map(|volume| pass.volume(volume.id()));
    let has_copy = |volume: &&Volume| {
        volume.node_id == node.id
            || volume.standby.as_ref().is_some_and(|standby| standby.node_id == node.id)
    };
    volumes.filter(has_copy).count()
}

/// Starts a regular refresh if one is due and both nodes are ready.
fn schedule_refresh(
    pass: &mut Pass<'_>,
    volume: &mut Volume,
    policy: StandbyPolicy,
    wakeup: &mut WakeupTime,
) {
    let is_source_ready =
        pass.owner_of(volume).is_some_and(|owner| owner.is_ready() && !owner.is_shutting_down());
    let Some(standby) = volume.standby.as_deref_mut() else { return };
    standby.max_loss = Some(to_proto(policy.max_loss));

    let is_node_ready = pass.node(Id::new(&standby.node_id)).is_some_and(Node::is_ready);
    if standby.refresh.is_some() || !is_source_ready || !is_node_ready {
        return;
    }

    // The interval counts from the end of a refresh, so that slow refreshes cannot freeze the tasks
    // back to back.
    if let Some(attempted_at) = &standby.attempted_at {
        let delay = match standby.failures {
            0 => policy.interval,
            failures => RETRY.delay(failures),
        };
        let due_at = timeout_start(pass, UnixTime::from(attempted_at)) + delay;
        if due_at > pass.now {
            return wakeup.request_at(due_at);
        }
    }

    start_refresh(pass, standby);
}

fn start_refresh(pass: &mut Pass<'_>, standby: &mut Standby) {
    standby.refresh = Some(VolumeOperation {
        id: pass.new_id(),
        kind: VolumeOperationKind::Standby.into(),
        node_id: standby.node_id.clone(),
        automatic: true,
        started_at: Some(pass.now.into()),
        ..VolumeOperation::default()
    });
}
