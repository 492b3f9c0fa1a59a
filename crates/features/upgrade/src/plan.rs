//! Decides whether an upgrade may start, and what it does next. All functions are pure.
//!
//! Progress is derived from the versions that the nodes report, so any leader can continue, and a
//! repeated command skips the nodes that are done.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use swarm_api::cluster::version::{InvalidVersion, MinorVersion, VersionError};
use swarm_api::id::IdBuf;
use swarm_api::object::Stored;
use swarm_api::time::UnixTime;
use swarm_api::{
    Cluster, ClusterReboot, ClusterUpgrade, ManagerStatus, Node, NodeInstall, NodeRole,
    Reachability, UpgradeState, Volume, VolumeOperationKind, VolumePhase,
};
use swarm_raft_store::View;
use swarm_release::Version;

/// Maximum number of workers that restart together.
const MAX_BATCH_SIZE: usize = 16;
/// Time for which an upgrade tolerates an unhealthy node between batches. Enough for a reboot.
const STALL_TIMEOUT: Duration = Duration::from_secs(300);
/// Maximum number of items that an error lists.
const MAX_LISTED: usize = 5;

/// The position of a node in the order of an upgrade.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Role {
    Follower,
    Leader,
    Worker,
}

/// The facts about a node on which the plan depends.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Member {
    pub id: String,
    pub name: String,
    pub role: Role,
    /// `None` if the node has reported no valid version.
    pub version: Option<Version>,
    /// Whether the node is ready and, if it is a manager, reachable through Raft.
    pub is_healthy: bool,
}

impl Member {
    /// Returns whether the node's last reported version is `version`.
    pub fn runs(&self, version: &str) -> bool {
        self.version.as_ref().is_some_and(|own| own.to_string() == version)
    }

    pub fn is_manager(&self) -> bool {
        self.role != Role::Worker
    }
}

/// Returns all nodes, sorted by name. `managers` must be the leader's statuses.
pub(crate) fn members(view: &View, managers: &BTreeMap<IdBuf<Node>, ManagerStatus>) -> Vec<Member> {
    let mut members = Vec::new();
    for node in view.all::<Node>() {
        let status = managers.iter().find(|(id, _)| id.as_str() == node.id).map(|entry| entry.1);
        let role = match status {
            Some(status) if status.leader => Role::Leader,
            Some(_) => Role::Follower,
            None if node.role() == NodeRole::Manager => Role::Follower,
            None => Role::Worker,
        };
        let is_reachable = role != Role::Follower
            || status.is_some_and(|status| status.reachability() == Reachability::Reachable);

        members.push(Member {
            id: node.id.clone(),
            name: node.trusted_name().to_owned(),
            role,
            version: node.binary_version().and_then(|version| version.parse().ok()),
            is_healthy: node.is_ready() && !node.is_shutting_down() && is_reachable,
        });
    }

    members.sort_by(|a, b| a.name.cmp(&b.name));
    members
}

/// The reason why an upgrade, a rollback or a reboot cannot start.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum PlanError {
    #[error("the change to {0} is still running: see 'swarmctl cluster upgrade status'")]
    Running(String),
    #[error("a reboot is still running: see 'swarmctl cluster reboot status'")]
    Rebooting,
    #[error("not all nodes are ready and reachable ({0}): repair or remove them first")]
    Unhealthy(String),
    #[error("all nodes already run {0}")]
    UpToDate(Version),
    #[error("the nodes run different versions ({0}): upgrade them to the same one first")]
    MixedVersions(String),
    #[error(
        "release {to} is older than {from}, which nodes run: only 'swarmctl cluster upgrade \
         rollback' installs an older version"
    )]
    Downgrade { from: Version, to: Version },
    #[error("there is no upgrade to roll back: reinstall manually upgraded nodes in the same way")]
    NoUpgrade,
    #[error("the upgrade to {0} was finalized and cannot be rolled back")]
    Finalized(String),
    #[error("an upgrade or a rollback has just ended: try again in three minutes")]
    LeasesExtended,
    #[error(transparent)]
    Skew(#[from] VersionError),
    #[error(transparent)]
    InvalidVersion(#[from] InvalidVersion),
}

/// Fails if the record of `upgrade` is still needed to wait for the leases that it has extended.
pub(crate) fn check_removable(upgrade: &ClusterUpgrade) -> Result<(), PlanError> {
    if upgrade.restart_deadline.is_some() { Err(PlanError::LeasesExtended) } else { Ok(()) }
}

fn check_not_rebooting(cluster: &Cluster) -> Result<(), PlanError> {
    let is_rebooting = cluster.reboot.as_ref().is_some_and(ClusterReboot::is_running);
    if is_rebooting { Err(PlanError::Rebooting) } else { Ok(()) }
}

/// Fails unless all `members` are healthy, and have reported their version.
pub(crate) fn check_healthy(members: &[Member]) -> Result<(), PlanError> {
    let unhealthy = members.iter().filter(|member| !member.is_healthy || member.version.is_none());
    let unhealthy: Vec<&Member> = unhealthy.collect();
    if unhealthy.is_empty() { Ok(()) } else { Err(PlanError::Unhealthy(list_names(&unhealthy))) }
}

/// Fails if an upgrade, a rollback or a reboot is running.
pub(crate) fn check_idle(cluster: &Cluster) -> Result<(), PlanError> {
    check_not_rebooting(cluster)?;
    match &cluster.upgrade {
        Some(upgrade) if upgrade.state() == UpgradeState::Running => {
            Err(PlanError::Running(upgrade.to_version.clone()))
        }
        _ => Ok(()),
    }
}

/// Checks that the cluster can be upgraded to `to`, and returns the version that this replaces.
pub(crate) fn check_upgrade(
    cluster: &Cluster,
    members: &[Member],
    to: &Version,
) -> Result<Version, PlanError> {
    check_idle(cluster)?;
    check_healthy(members)?;

    // Nodes that already run the release remain from an upgrade that has stopped.
    let mut others: BTreeSet<&Version> = members.iter().flat_map(|m| &m.version).collect();
    others.remove(to);
    let Some(&from) = others.last() else { return Err(PlanError::UpToDate(to.clone())) };
    if from > to {
        return Err(PlanError::Downgrade { from: from.clone(), to: to.clone() });
    }
    if others.len() > 1 {
        let versions: Vec<String> = others.iter().map(ToString::to_string).collect();
        return Err(PlanError::MixedVersions(abbreviate(&versions, ", ")));
    }

    to.to_string().parse::<MinorVersion>()?.check_runs_in(cluster.active_version())?;
    Ok(from.clone())
}

/// Returns the rollback of the cluster's latest upgrade, or the retry of its latest rollback.
///
/// It does not require healthy nodes, because the new version may be why they are unhealthy.
pub(crate) fn rollback(cluster: &Cluster, id: String) -> Result<ClusterUpgrade, PlanError> {
    check_not_rebooting(cluster)?;
    let mut rollback = cluster.upgrade.clone().ok_or(PlanError::NoUpgrade)?;
    if rollback.state() == UpgradeState::Finalized {
        return Err(PlanError::Finalized(rollback.to_version));
    }

    if !rollback.is_rollback {
        std::mem::swap(&mut rollback.from_version, &mut rollback.to_version);
    }
    rollback.to_version.parse::<MinorVersion>()?.check_runs_in(cluster.active_version())?;

    // The installs in progress are kept, so that they end before their nodes get another.
    let state = UpgradeState::Running.into();
    Ok(ClusterUpgrade { id, is_rollback: true, state, error: String::new(), ..rollback })
}

/// Groups the nodes that do not run `version` into batches, in the order of their installation.
///
/// A manager must understand every worker, so managers are upgraded first and rolled back last.
pub(crate) fn batches<'m>(
    members: &'m [Member],
    version: &str,
    is_rollback: bool,
) -> Vec<Vec<&'m Member>> {
    let (mut pending, done): (Vec<&Member>, Vec<&Member>) =
        members.iter().partition(|member| !member.runs(version));
    pending.sort_by_key(|member| member.role);

    let (managers, workers): (Vec<&Member>, Vec<&Member>) =
        pending.into_iter().partition(|member| member.is_manager());
    let manager_batches: Vec<Vec<&Member>> = managers.into_iter().map(|m| vec![m]).collect();

    // Batches of 1, 2, 4, … workers: a release is tried on few nodes before it is put on many.
    let mut worker_batches = Vec::new();
    let mut done_workers = done.iter().filter(|member| !member.is_manager()).count();
    let mut remaining = workers.as_slice();
    while !remaining.is_empty() {
        let size = (done_workers + 1).min(MAX_BATCH_SIZE).min(remaining.len());
        let (batch, rest) = remaining.split_at(size);
        worker_batches.push(batch.to_vec());
        done_workers += size;
        remaining = rest;
    }

    if is_rollback {
        [worker_batches, manager_batches].concat()
    } else {
        [manager_batches, worker_batches].concat()
    }
}

/// The next action of a running upgrade that has no install in progress.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// Install on the nodes with these IDs.
    Install(Vec<String>),
    /// Make one of the managers with these IDs the leader, which then upgrades this one.
    TransferLeadership(Vec<String>),
    Wait,
    Complete,
    Fail(String),
}

/// The inputs of the plan other than the stored upgrade and the nodes.
#[derive(Debug, Default)]
pub(crate) struct Circumstances {
    /// Time since the upgrade or the leader last changed.
    pub stalled_for: Duration,
    /// The errors of the workers that have failed to roll back, by node ID.
    pub skipped: BTreeMap<String, String>,
    /// The result of [`failed_over_volumes`].
    pub failed_over: Vec<String>,
}

/// Returns the names of the volumes that have failed over since `started_at`.
pub(crate) fn failed_over_volumes<'v>(
    volumes: impl Iterator<Item = &'v Volume>,
    started_at: Option<UnixTime>,
) -> Vec<String> {
    let started_at = started_at.unwrap_or(UnixTime::MAX);

    let mut names = Vec::new();
    for volume in volumes {
        let has_failed_over = volume.history.iter().any(|operation| {
            operation.kind() == VolumeOperationKind::Failover
                && operation.phase() == VolumePhase::Succeeded
                && operation.phase_changed_at.map(UnixTime::from) >= Some(started_at)
        });
        if has_failed_over {
            names.push(volume.name().to_owned());
        }
    }
    names
}

/// Returns the next step.
pub(crate) fn next_step(
    upgrade: &ClusterUpgrade,
    members: &[Member],
    circumstances: &Circumstances,
) -> Step {
    let Circumstances { stalled_for, skipped, failed_over } = circumstances;
    if !upgrade.error.is_empty() {
        return Step::Fail(upgrade.error.clone());
    }
    // A rollback continues, because the new version may be what has caused the failover.
    if !failed_over.is_empty() && !upgrade.is_rollback {
        let names = abbreviate(failed_over, ", ");
        return Step::Fail(format!(
            "volume {names} failed over during the upgrade; see 'swarmctl doctor' for lost writes"
        ));
    }

    // One worker must not keep the managers on a bad release, so its error is reported last.
    let mut remaining = Vec::new();
    let mut errors = Vec::new();
    for member in members {
        match skipped.get(&member.id) {
            Some(error) if !member.runs(&upgrade.to_version) => errors.push(error.clone()),
            _ => remaining.push(member.clone()),
        }
    }

    let reason = match try_next_step(upgrade, &remaining) {
        Ok(Step::Complete) if !errors.is_empty() => return Step::Fail(abbreviate(&errors, "; ")),
        Ok(Step::TransferLeadership(_)) if *stalled_for >= STALL_TIMEOUT => {
            "no other manager took over the leadership".to_owned()
        }
        Ok(step) => return step,
        Err(blockers) => {
            format!("not all nodes are ready and reachable ({})", list_names(&blockers))
        }
    };
    if *stalled_for < STALL_TIMEOUT { Step::Wait } else { Step::Fail(reason) }
}

/// Returns the next step, or the unhealthy nodes that prevent it.
fn try_next_step<'m>(
    upgrade: &ClusterUpgrade,
    members: &'m [Member],
) -> Result<Step, Vec<&'m Member>> {
    let version = upgrade.to_version.as_str();
    let (healthy, mut unhealthy): (Vec<&Member>, Vec<&Member>) =
        members.iter().partition(|member| member.is_healthy);

    // A node may have failed after its own verification, so an upgrade needs all of them.
    if !upgrade.is_rollback && !unhealthy.is_empty() {
        return Err(unhealthy);
    }

    // A rollback repairs the healthy nodes first, and then reports the rest.
    let candidates: Vec<Member> = healthy.into_iter().cloned().collect();
    let batches = batches(&candidates, version, upgrade.is_rollback);
    let Some(batch) = batches.first() else {
        unhealthy.retain(|member| !member.runs(version));
        return if unhealthy.is_empty() { Ok(Step::Complete) } else { Err(unhealthy) };
    };

    // With another manager down, a restart could cost the quorum and all singleton leases.
    unhealthy.retain(|member| member.is_manager());
    if batch.iter().any(|member| member.is_manager()) && !unhealthy.is_empty() {
        return Err(unhealthy);
    }

    let followers = members.iter().filter(|member| member.role == Role::Follower);
    let followers: Vec<String> = followers.map(|member| member.id.clone()).collect();
    if batch.iter().any(|member| member.role == Role::Leader) && !followers.is_empty() {
        return Ok(Step::TransferLeadership(followers));
    }
    Ok(Step::Install(batch.iter().map(|member| member.id.clone()).collect()))
}

/// Removes a finished install from `upgrade`, and records its error.
pub(crate) fn finish_install(
    upgrade: &mut ClusterUpgrade,
    install: &NodeInstall,
    outcome: &Result<(), String>,
) {
    upgrade.installs.retain(|other| other.attempt_id != install.attempt_id);

    // A failure of the abandoned upgrade must not stop its rollback.
    let is_relevant = install.is_rollback == upgrade.is_rollback && upgrade.error.is_empty();
    if is_relevant && let Err(error) = outcome {
        upgrade.error.clone_from(error);
    }
}

fn list_names(members: &[&Member]) -> String {
    let names: Vec<String> = members.iter().map(|member| member.name.clone()).collect();
    abbreviate(&names, ", ")
}

/// Joins the first few `items`, and counts the rest.
pub(crate) fn abbreviate(items: &[String], separator: &str) -> String {
    let (listed, omitted) = items.split_at(items.len().min(MAX_LISTED));
    match omitted.len() {
        0 => listed.join(separator),
        count => format!("{} and {count} more", listed.join(separator)),
    }
}
