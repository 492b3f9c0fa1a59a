//! Node handlers: labels, availability, desired role and removal. `membership` reconciles the
//! actual role.

pub mod absence;
pub mod problems;
mod rpc;

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime};

use prost::Message;
use swarm_access::error::ApiError;
use swarm_access::managers::quorum::desired_workers;
use swarm_access::managers::quorum::{check_removal, describe_removal};
use swarm_access::managers::reachability::check_candidate;
use swarm_api::id::{Id, IdBuf};
use swarm_api::object::Stored;
use swarm_api::time::timestamp;
use swarm_api::volume::UNCONFIRMED_RECOVERY_LABEL;
use swarm_identity::ca::revoke_certificate;
use swarm_identity::hostname;
use swarm_orchestrator::budget::CommitBudget;
use swarm_orchestrator::volume::{host_directory, rejoin_remedy, returned_node};
use swarm_raft_store::{MemberState, Transaction, View};
use swarm_rpc::prelude::*;
use tokio::time::{sleep, timeout};

use crate::context::ControlContext;
use crate::filter;
use crate::page::Page;

/// Maximum time for which a removal waits for the node's demotion. A client waits 8 s per attempt.
const DEMOTION_TIMEOUT: Duration = Duration::from_secs(6);
const DEMOTION_POLL_INTERVAL: Duration = Duration::from_millis(100);

pub async fn list(
    context: &ControlContext,
    request: ListNodesRequest,
) -> Result<ListNodesResponse, ApiError> {
    let filter = filter::compile(request.filters.as_ref())?;
    let roles: BTreeSet<i32> = request.roles.iter().copied().collect();
    let page = Page::start(context, request.cursor.as_deref()).await?;
    let statuses = context.manager_statuses();

    let nodes = page
        .remaining::<Node>()
        .filter(|node| filter.matches(*node, &[node.hostname(), node.name()]))
        .filter(|node| roles.is_empty() || roles.contains(&node.role))
        .map(|node| with_manager_status(node.clone(), &statuses));
    let (nodes, info) = page.fill(nodes);
    Ok(ListNodesResponse { nodes, page: info })
}

pub async fn get(
    context: &ControlContext,
    request: GetNodeRequest,
) -> Result<GetNodeResponse, ApiError> {
    let view = context.view().await?;
    let node = view.resolve::<Node>(&request.node)?.clone();
    Ok(GetNodeResponse { node: Some(with_manager_status(node, &context.manager_statuses())) })
}

type Statuses = std::collections::BTreeMap<IdBuf<Node>, ManagerStatus>;

/// Adds the current manager status, which is not persisted.
fn with_manager_status(mut node: Node, statuses: &Statuses) -> Node {
    if let Some(status) = statuses.get(node.id()) {
        node.manager_status = Some(status.clone());
    }
    node
}

/// Replaces the node's spec. Fails if a demotion would cost the quorum or the last manager, or if a
/// promoted node runs an older release or accepts no connections.
pub async fn update(
    context: &ControlContext,
    request: UpdateNodeRequest,
) -> Result<UpdateNodeResponse, ApiError> {
    let spec =
        request.spec.ok_or_else(|| ApiError::Invalid("node spec must be provided".into()))?;

    // Wait for the read barrier before reading the Raft membership.
    let view = context.view().await?;
    if spec.desired_role() == NodeRole::Manager {
        check_accepts_connections(context, view.resolve::<Node>(&request.node_id)?).await?;
    }
    let members = context.managers.members();

    let node: Node = context
        .update_object(&request.node_id, |tx| {
            let mut node = tx.view().resolve::<Node>(&request.node_id)?.clone();
            let id = node.id().to_owned();

            // The actual role lags behind the desired role during a promotion or demotion. In both
            // cases, the node counts as a manager.
            let is_manager =
                node.role() == NodeRole::Manager || node.desired_role() == NodeRole::Manager;
            if is_manager && spec.desired_role() == NodeRole::Worker {
                check_removal(&members, &id, &desired_workers(tx.view()))?;
                check_not_last_manager(tx.view(), &id)?;
            }

            let mut spec = spec.clone();
            apply_recovery_confirmation(&node, &mut spec)?;

            let was_drained = node.availability() == NodeAvailability::Drain;
            let new_spec = node.spec.insert(spec);
            if was_drained && new_spec.availability() != NodeAvailability::Drain {
                new_spec.set_maintenance(false);
            }

            context.set_expected_version(tx.view(), &mut node, request.version);
            tx.update(node)?;
            Ok(id)
        })
        .await?;

    let node = with_manager_status(node, &context.manager_statuses());
    Ok(UpdateNodeResponse { node: Some(node) })
}

/// Removes the label of a forced recovery from `spec` if the update sets it to `false`.
///
/// Omitting the label is an error. A tool that replaces all labels of a node would otherwise consent
/// to older volume data although no user has been asked.
fn apply_recovery_confirmation(node: &Node, spec: &mut NodeSpec) -> Result<(), ApiError> {
    if !node.labels().is_some_and(|labels| labels.contains_key(UNCONFIRMED_RECOVERY_LABEL)) {
        return Ok(());
    }

    let labels = &mut spec.annotations.get_or_insert_default().labels;
    match labels.get(UNCONFIRMED_RECOVERY_LABEL).map(String::as_str) {
        Some("false") => {
            labels.remove(UNCONFIRMED_RECOVERY_LABEL);
            Ok(())
        }
        Some(_) => Ok(()),
        None => Err(ApiError::Invalid(format!(
            "the update removes the label {UNCONFIRMED_RECOVERY_LABEL}, but the recovery has not \
             been confirmed: if 'swarmctl node ls' lists all nodes, run 'swarmctl node update \
             --label-add {UNCONFIRMED_RECOVERY_LABEL}=false {}'",
            node.id
        ))),
    }
}

/// Rejects promotion of a worker that accepts no connections. The request is accepted for a node that
/// is down, as in Docker, and the role manager checks the node when it has returned.
async fn check_accepts_connections(context: &ControlContext, node: &Node) -> Result<(), ApiError> {
    let is_worker = node.role() == NodeRole::Worker && node.desired_role() == NodeRole::Worker;
    if is_worker && node.is_ready() {
        check_candidate(context.credentials.as_ref(), node).await?;
    }
    Ok(())
}

/// Rejects demotion of the last manager. It counts desired roles, because actual roles change
/// later: with two managers, demoting both in quick succession would otherwise succeed.
fn check_not_last_manager(view: &View, id: &Id<Node>) -> Result<(), ApiError> {
    if view.all::<Node>().any(|node| node.id() != id && node.desired_role() == NodeRole::Manager) {
        Ok(())
    } else {
        Err(ApiError::Conflict(
            "attempting to demote the last manager of the swarm: promote another node first".into(),
        ))
    }
}

/// Removes a worker, revokes its certificate and orphans its tasks. Unless the request is forced,
/// the node must not be ready, have the current copy of a volume, or be awaited by one. If its host
/// has joined again, the new node receives its volumes.
pub async fn remove(
    context: &ControlContext,
    request: RemoveNodeRequest,
) -> Result<RemoveNodeResponse, ApiError> {
    // Wait for the read barrier before reading the Raft membership.
    context.view().await?;

    // `node rm` usually follows `node demote` at once. If the demotion does not finish in time, the
    // check below reports that.
    let _ = timeout(DEMOTION_TIMEOUT, wait_for_demotion(context, &request.node)).await;
    let members = context.managers.members();
    let now = context.clock.system_time();
    let before = context.store.view();

    context
        .write_idempotent(|tx| {
            let node = resolve_for_removal(tx.view(), &request.node)?.clone();
            check_not_manager(&node, &members)?;
            transfer_volumes(tx, &node)?;
            if !request.force {
                check_not_ready(&node)?;
                check_has_no_volumes(tx.view(), &node)?;
                check_has_no_directories(tx.view(), &node)?;
                check_not_awaited(tx.view(), &node)?;
            }

            revoke(tx, &node, now)
        })
        .await?;

    let after = context.store.view();
    let mut warnings = Vec::new();
    for check in context.write_checks.iter() {
        warnings.extend(check.cluster_warnings(&before, &after));
    }
    Ok(RemoveNodeResponse { warnings })
}

/// Removes a node without any check, revokes its certificate and orphans its tasks.
pub fn revoke(tx: &mut Transaction, node: &Node, now: SystemTime) -> Result<(), ApiError> {
    revoke_certificate(tx, node, now)?;
    orphan_tasks(tx, node.id(), now)?;
    tx.remove::<Node>(node.id())?;
    move_revert_label(tx, node)?;
    Ok(hostname::release(tx, node)?)
}

/// Transfers the volumes of `removed` to the node as which its host has joined again.
fn transfer_volumes(tx: &mut Transaction, removed: &Node) -> Result<(), ApiError> {
    let view = tx.view().clone();
    for volume in view.all::<Volume>().filter(|volume| volume.node_id == removed.id) {
        if let Some(node) = returned_node::next_owner(&view, volume) {
            let node_id = node.id.clone();
            tx.update(Volume { node_id, conflicts: Vec::new(), ..volume.clone() })?;
        }
    }
    Ok(())
}

/// Keeps the report of a revert, whose remedy can include the removal of the node with its label.
fn move_revert_label(tx: &mut Transaction, removed: &Node) -> Result<(), ApiError> {
    let Some(witness) = removed.revert_witness() else { return Ok(()) };
    let manager = tx.view().all::<Node>().find(|node| node.role() == NodeRole::Manager);
    let Some(mut manager) = manager.cloned() else { return Ok(()) };

    manager.set_revert_witness(witness);
    Ok(tx.update(manager)?)
}

/// Waits while the node is meant to be a worker but is still a manager.
async fn wait_for_demotion(context: &ControlContext, reference: &str) {
    let is_being_demoted = || {
        let view = context.store.view();
        let Ok(node) = resolve_for_removal(&view, reference) else { return false };
        node.desired_role() == NodeRole::Worker
            && check_not_manager(node, &context.managers.members()).is_err()
    };

    while is_being_demoted() {
        sleep(DEMOTION_POLL_INTERVAL).await;
    }
}

/// Resolves the node to remove. If a host has rejoined under the same hostname, prefers the node
/// that is down.
fn resolve_for_removal<'v>(view: &'v View, reference: &str) -> Result<&'v Node, ApiError> {
    let node = view.resolve::<Node>(reference)?;
    if node.id == reference {
        return Ok(node);
    }

    let down: Vec<&Node> = view
        .all::<Node>()
        .filter(|other| other.hostname() == reference && other.is_down())
        .collect();
    match down[..] {
        [only] => Ok(only),
        _ => Ok(node),
    }
}

/// Rejects the removal of a node that is a manager, is becoming one, or is still a Raft member.
fn check_not_manager(node: &Node, members: &[MemberState]) -> Result<(), ApiError> {
    let raft_state = members.iter().find(|state| state.member.node_id == node.id());
    let is_manager = raft_state.is_some()
        || node.desired_role() == NodeRole::Manager
        || node.role() == NodeRole::Manager;
    if !is_manager {
        return Ok(());
    }

    // Removing a non-voter does not affect quorum.
    let quorum_note = match raft_state {
        Some(state) if state.is_voter => format!(" ({})", describe_removal(members, node.id())),
        _ => String::new(),
    };

    let id = &node.id;
    Err(ApiError::Conflict(match node.desired_role() {
        NodeRole::Worker => format!(
            "node {id} is being demoted and can be removed afterwards: try again in a \
             moment{quorum_note}"
        ),
        NodeRole::Manager => format!(
            "node {id} is a cluster manager and is a member of the raft cluster. It must be \
             demoted to worker before removal: 'swarmctl node demote {}'{quorum_note}",
            node.hostname()
        ),
    }))
}

fn check_not_ready(node: &Node) -> Result<(), ApiError> {
    if node.is_ready() {
        return Err(ApiError::Conflict(format!(
            "node {} is not down and can't be removed; stop it first, or use --force",
            node.id
        )));
    }
    Ok(())
}

/// Rejects the removal of a node with the current copy of a volume, because a removed node cannot
/// return with its data.
fn check_has_no_volumes(view: &View, node: &Node) -> Result<(), ApiError> {
    let mut volumes = view.all::<Volume>().filter(|volume| {
        volume.node_id == node.id && volume.condition() != VolumeCondition::Missing
    });
    let Some(first) = volumes.next() else { return Ok(()) };

    if let Some(remedy) = rejoin_remedy(view, first) {
        return Err(ApiError::Conflict(format!(
            "node {} has joined again, but cannot receive volume {} yet: {remedy}",
            node.hostname(),
            first.name()
        )));
    }

    let more = match volumes.count() {
        0 => String::new(),
        count => format!(" and {count} more"),
    };
    Err(ApiError::Conflict(format!(
        "node {} has the only current copy of volume {}{more}: bring the node back and use \
         'swarmctl volume move', restore or abandon the data, or use --force",
        node.hostname(),
        first.name()
    )))
}

/// Rejects the removal of a node whose host directory a replica waits for. The replica would start
/// on another node without that data.
fn check_has_no_directories(view: &View, node: &Node) -> Result<(), ApiError> {
    for service in node.host_directories.iter().filter_map(|d| view.by_name(&d.service_name)) {
        let Some(spec) = Service::task_spec(service) else { continue };
        let directories = host_directory::find([node].into_iter(), service, spec);

        if let Some(directory) = directories.iter().find(|directory| directory.holds(spec)) {
            return Err(ApiError::Conflict(format!(
                "node {} has the data of service {} in {}: bring the node back and copy that \
                 directory to another node, or use --force",
                node.hostname(),
                service.name(),
                directory.path
            )));
        }
    }
    Ok(())
}

/// Rejects the removal of a node that volumes wait for after a recovery, because they would then
/// start without it. For a client of Docker's API, this error is the only notice of that.
fn check_not_awaited(view: &View, node: &Node) -> Result<(), ApiError> {
    let waiting = view.all::<Volume>().find(|volume| volume.awaits_inventories);
    let Some(volume) = waiting.filter(|_| node.delays_volumes()) else { return Ok(()) };

    Err(ApiError::Conflict(format!(
        "the recovery of the cluster is waiting for node {}, which may have newer data of volume {} \
         or know a node that does: see 'swarmctl volume ls', or use --force to continue without \
         that data",
        node.hostname(),
        volume.name()
    )))
}

/// Marks as many of the node's tasks orphaned as fit in this commit. The orchestrator handles the
/// remainder.
fn orphan_tasks(tx: &mut Transaction, node_id: &Id<Node>, now: SystemTime) -> Result<(), ApiError> {
    let tasks: Vec<Task> = tx.view().tasks_by_node(node_id).cloned().collect();
    let mut budget = CommitBudget::new();
    for mut task in tasks.into_iter().filter(|task| !task.is_terminal()) {
        if !budget.try_reserve(task.encoded_len()) {
            return Ok(());
        }

        let status = task.status.get_or_insert_default();
        status.set_state(TaskState::Orphaned);
        status.timestamp = Some(timestamp(now));
        status.message = "node was removed from the swarm".into();
        tx.update(task)?;
    }
    Ok(())
}
