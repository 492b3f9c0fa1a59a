//! Applies the task statuses that agents report. A report is untrusted: it can only advance a task
//! of the reporting node. The dispatcher and dry runs share these rules.

use std::collections::HashSet;
use std::net::Ipv4Addr;

use prost::Message;
use swarm_api::id::Id;
use swarm_api::time::UnixTime;
use swarm_api::{
    Network, NetworkAttachment, Node, ObservedVolume, RejectedStatus, Task, TaskState, TaskStatus,
    TaskStatusUpdate, TerminationReason, id, name,
};
use swarm_controller::clock::Clock;
use swarm_raft_store::{Store, StoreError, Transaction};
use swarm_spec::volume::claim;

use crate::budget::CommitBudget;
use crate::lease::is_singleton;

/// Maximum encoded size of a reported host port in bytes, including its address and name.
const MAX_HOST_PORT_BYTES: usize = 256;
/// Maximum encoded size of a container status in bytes, including its ID and hostname.
const MAX_CONTAINER_STATUS_BYTES: usize = 512;

/// Writes task status updates, each paired with the ID of the reporting node. The updates are split
/// into commits by size, because each one rewrites the whole task.
///
/// Returns the updates that are too large for any commit; these do not block the rest.
pub async fn record_task_statuses(
    store: &Store,
    clock: &Clock,
    updates: &[(&Id<Node>, &TaskStatusUpdate)],
) -> Result<Vec<RejectedStatus>, StoreError> {
    let mut remaining = updates;
    let mut rejected = Vec::new();
    while let Some((_, first)) = remaining.first() {
        let now = clock.now();
        let result = store.transact(now, |tx| write_partial_batch(tx, remaining, now)).await;
        let processed = match result {
            Ok(count) => count,
            // A commit takes further updates only if they fit, so this error means that the first
            // update alone is too large. Skip that one update.
            Err(error @ StoreError::TooLarge { .. }) => {
                rejected.push(RejectedStatus {
                    task_id: first.task_id.clone(),
                    reason: error.to_string(),
                });
                1
            }
            Err(error) => return Err(error),
        };
        remaining = &remaining[processed..];
    }
    Ok(rejected)
}

/// Writes as many updates as fit in one commit, at least one, and returns the count.
fn write_partial_batch(
    tx: &mut Transaction,
    updates: &[(&Id<Node>, &TaskStatusUpdate)],
    now: UnixTime,
) -> Result<usize, StoreError> {
    let mut budget = CommitBudget::new();
    for (index, (node_id, update)) in updates.iter().enumerate() {
        let Some(task) = apply_update(tx, node_id, update, now) else { continue };
        if !budget.try_reserve(task.encoded_len()) {
            return Ok(index);
        }
        tx.update(task)?;
    }
    Ok(updates.len())
}

/// Returns the updated task, or `None` if the task no longer exists or the update is stale.
/// Timestamps use the leader's clock, because delays are computed from them and agent clocks may
/// differ.
fn apply_update(
    tx: &Transaction,
    node_id: &Id<Node>,
    update: &TaskStatusUpdate,
    now: UnixTime,
) -> Option<Task> {
    let task = tx.view().get::<Task>(update.task_id())?;
    if task.node_id() != Some(node_id) {
        return None;
    }

    let status = sanitize(task, update.status.as_ref()?);
    if !should_store(task, &status) {
        return None;
    }

    let mut task = task.clone();
    let state_advances = status.state() > task.state();
    let previous_timestamp = task.status.as_ref().and_then(|s| s.timestamp);
    let timestamp = if state_advances { Some(now.into()) } else { previous_timestamp };
    if state_advances && status.state() == TaskState::Running {
        task.running_since = timestamp;
    }

    task.networks.retain(|attachment| !is_detached(attachment, &status));
    // The managers leave an address empty only in a network that is configured per node.
    for attachment in task.networks.iter_mut().filter(|attachment| attachment.address.is_empty()) {
        let reported = status.allocated_addresses.get(&attachment.network_id);
        attachment.address = reported.cloned().unwrap_or_default();
    }

    task.status = Some(TaskStatus { timestamp, ..status });
    Some(task)
}

/// A reason exempts the task from its restart limit, so it must fit the task.
fn may_node_report(task: &Task, reason: TerminationReason) -> bool {
    match reason {
        TerminationReason::NodeRestarted => task.state() == TaskState::Running,
        TerminationReason::LeaseExpired => {
            is_singleton(task) && task.desired_state() >= TaskState::Running
        }
        TerminationReason::Evicted | TerminationReason::Unspecified => false,
    }
}

/// Sanitizes a reported status: truncates messages and limits ports, networks and volumes to the
/// task's own.
pub(crate) fn sanitize(task: &Task, status: &TaskStatus) -> TaskStatus {
    let mut status = status.clone();

    if !may_node_report(task, status.termination_reason()) {
        status.set_termination_reason(TerminationReason::Unspecified);
    }

    // The managers have given up on a singleton whose node was unreachable, and the node has killed
    // it when its lease expired. That says nothing about the service, so it must not count as a crash.
    let is_given_up = is_singleton(task) && task.desired_state() >= TaskState::Shutdown;
    if is_given_up && status.state() == TaskState::Failed {
        status.set_termination_reason(TerminationReason::Evicted);
    }

    keep_volumes_with_data(task, &mut status);
    status.truncate_messages();
    status.host_ports.truncate(task.endpoint.as_ref().map_or(0, |endpoint| endpoint.ports.len()));
    status.host_ports.retain(|port| port.encoded_len() <= MAX_HOST_PORT_BYTES);

    if status.container.as_ref().is_some_and(|c| c.encoded_len() > MAX_CONTAINER_STATUS_BYTES) {
        status.container = None;
    }
    let prefix = id::container_prefix(task.id());
    if let Some(container) = &mut status.container
        && !container.container_id.starts_with(&prefix)
    {
        // The ID could be another task's, and would redirect `exec` and DNS lookups to this node.
        container.container_id.clear();
    }

    // Each network counts once, or repetitions could grow the task to the size of a commit.
    let mut unreported: HashSet<&str> =
        task.networks.iter().map(|attachment| attachment.network_id.as_str()).collect();
    status.connected_networks.retain(|id| unreported.remove(id.as_str()));
    status
        .allocated_addresses
        .retain(|network_id, address| accepts_address(task, Id::new(network_id), address));

    // Only a task that is bound to volumes and has not started can be waiting for them.
    if task.volumes.is_empty() || status.state() >= TaskState::Running {
        status.awaiting_volumes = false;
    }
    let mount_count = task.spec.as_deref().map_or(0, |spec| claim::named_mounts(spec).count());
    status.created_volumes.truncate(mount_count);
    status.created_volumes.retain(|volume| name::validate_volume(volume).is_ok());

    // The truncated lists still have the capacity of the reported ones, which a clone does not.
    status.clone()
}

/// Keeps the anonymous volumes in which the task has reported data. Otherwise a node could make the
/// leader adopt and release any number of volumes.
fn keep_volumes_with_data(task: &Task, status: &mut TaskStatus) {
    let mut volumes: Vec<ObservedVolume> = task.volumes_with_data().cloned().collect();
    if volumes.is_empty() {
        return;
    }

    let data = status.observations.get_or_insert_default().data.get_or_insert_default();
    data.anonymous_volumes.retain(|new| volumes.iter().all(|known| known.name != new.name));
    volumes.append(&mut data.anonymous_volumes);
    data.anonymous_volumes = volumes;
}

/// Returns whether a node may report `address` for the task: it must be a unicast address, in one
/// of the task's networks, and must not replace an address that the task already has.
fn accepts_address(task: &Task, network_id: &Id<Network>, address: &str) -> bool {
    let Ok(ip) = address.parse::<Ipv4Addr>() else { return false };
    if ip.is_unspecified() || ip.is_loopback() || ip.is_multicast() || ip.is_broadcast() {
        return false;
    }

    task.networks.iter().any(|attachment| {
        attachment.network_id() == network_id
            && (attachment.address.is_empty() || attachment.address == address)
    })
}

/// Returns whether the task has finished detaching from the network.
fn is_detached(attachment: &NetworkAttachment, status: &TaskStatus) -> bool {
    attachment.detaching && !status.connected_networks.contains(&attachment.network_id)
}

/// Returns whether `status` must be stored: it is valid for the task's current state, and it either
/// differs from the stored status or completes a network detachment.
fn should_store(task: &Task, status: &TaskStatus) -> bool {
    // A node can report neither the states before `Assigned` nor those that only managers set.
    let reportable = TaskState::Assigned..=TaskState::Rejected;
    if !reportable.contains(&status.state()) || task.is_terminal() || status.state() < task.state()
    {
        return false;
    }
    if task.networks.iter().any(|attachment| is_detached(attachment, status)) {
        return true;
    }

    // The stored timestamp is the leader's, so it is excluded from the comparison.
    let Some(previous) = &task.status else { return true };
    previous.state != status.state
        || TaskStatus { timestamp: previous.timestamp, ..status.clone() } != *previous
}
