//! The handlers of the `Upgrades` service. They only record an upgrade; `controller` runs it.
//! Those of reboots are in `reboot`.

use std::collections::BTreeMap;
use std::path::PathBuf;

use swarm_access::error::{ApiError, call_peer};
use swarm_api::cluster::version::MinorVersion;
use swarm_api::id::Id;
use swarm_api::{ClusterUpgrade, Node, NodeRole, UpgradeState};
use swarm_control::context::stored_cluster;
use swarm_control::{ControlContext, cluster_version};
use swarm_manager::snapshot::schedule;
use swarm_raft_store::{Replica, View};
use swarm_rpc::node_upgrade_client::NodeUpgradeClient;
use swarm_rpc::{
    CheckUpgradeRequest, CheckUpgradeResponse, FinalizeUpgradeRequest, FinalizeUpgradeResponse,
    GetUpgradeRequest, GetUpgradeResponse, MissingPackage, NodeVersion, RollbackUpgradeRequest,
    RollbackUpgradeResponse, StartUpgradeRequest, StartUpgradeResponse, UpgradeBatch,
};

use crate::plan::{self, Member, PlanError};
use crate::remote::CONCURRENCY;
use crate::{reboot, remote, transfer};

pub(crate) struct UpgradeService {
    pub context: ControlContext,
    pub snapshots: SnapshotTarget,
}

/// The place where this manager saves its snapshots.
pub(crate) struct SnapshotTarget {
    pub replica: Replica,
    pub node_id: String,
    pub dir: PathBuf,
}

swarm_control::control_service! {
    impl upgrades_server::Upgrades for UpgradeService;

    get_upgrade(GetUpgradeRequest) -> GetUpgradeResponse = get;
    check_upgrade(CheckUpgradeRequest) -> CheckUpgradeResponse = check;
    start_upgrade(StartUpgradeRequest) -> StartUpgradeResponse = start(snapshots),
        audit |_, _| "cluster".into();
    rollback_upgrade(RollbackUpgradeRequest) -> RollbackUpgradeResponse = rollback,
        audit |_, _| "cluster".into();
    finalize_upgrade(FinalizeUpgradeRequest) -> FinalizeUpgradeResponse = finalize,
        audit |_, _| "cluster".into();

    get_reboot(GetRebootRequest) -> RebootStatus = reboot::get;
    check_reboot(RebootRequest) -> RebootStatus = reboot::check;
    start_reboot(RebootRequest) -> RebootStatus = reboot::start,
        audit |_, _| "cluster".into();
    cancel_reboot(CancelRebootRequest) -> CancelRebootResponse = reboot::cancel,
        audit |_, _| "cluster".into();
}

impl From<PlanError> for ApiError {
    fn from(error: PlanError) -> Self {
        Self::Conflict(error.to_string())
    }
}

/// Returns the latest upgrade or rollback.
pub(crate) fn stored_upgrade(view: &View) -> Option<&ClusterUpgrade> {
    view.cluster()?.upgrade.as_ref()
}

async fn get(
    context: &ControlContext,
    _: GetUpgradeRequest,
) -> Result<GetUpgradeResponse, ApiError> {
    let view = context.view().await?;
    let mut members = plan::members(&view, &context.managers.statuses());
    members.sort_by_key(|member| !member.is_manager());

    Ok(GetUpgradeResponse {
        upgrade: stored_upgrade(&view).cloned(),
        cluster_version: stored_cluster(&view)?.active_version().to_string(),
        nodes: members.into_iter().map(node_version).collect(),
    })
}

fn node_version(member: Member) -> NodeVersion {
    let role = if member.is_manager() { NodeRole::Manager } else { NodeRole::Worker };
    NodeVersion {
        node_id: member.id,
        name: member.name,
        role: role.into(),
        version: member.version.map(|version| version.to_string()).unwrap_or_default(),
        is_healthy: member.is_healthy,
    }
}

async fn check(
    context: &ControlContext,
    request: CheckUpgradeRequest,
) -> Result<CheckUpgradeResponse, ApiError> {
    let manifest = transfer::signed_manifest(request.release.as_ref()).parse_unverified();
    let manifest = manifest.map_err(|error| ApiError::Invalid(error.to_string()))?;

    let view = context.view().await?;
    let members = plan::members(&view, &context.managers.statuses());
    let from = plan::check_upgrade(stored_cluster(&view)?, &members, &manifest.version)?;
    let missing_packages = check_nodes(context, &view, &members, &request).await?;

    let to_version = manifest.version.to_string();
    let mut batches = Vec::new();
    for batch in plan::batches(&members, &to_version, false) {
        let node_names = batch.iter().map(|member| member.name.clone()).collect();
        batches.push(UpgradeBatch { node_names });
    }
    let from_version = from.to_string();
    Ok(CheckUpgradeResponse { from_version, to_version, batches, missing_packages })
}

/// Checks every node, and returns the packages that they lack.
async fn check_nodes(
    context: &ControlContext,
    view: &View,
    members: &[Member],
    request: &CheckUpgradeRequest,
) -> Result<Vec<MissingPackage>, ApiError> {
    let mut nodes: Vec<&Node> = view.all::<Node>().collect();
    nodes.sort_by(|a, b| a.trusted_name().cmp(b.trusted_name()));

    let mut calls = Vec::new();
    for node in &nodes {
        calls.push(check_node(context, view, node, members, request));
    }
    let responses = remote::call_all(&nodes, calls, CONCURRENCY).await?;

    let mut recipients: BTreeMap<(String, String), Vec<String>> = BTreeMap::new();
    for (node, packages) in nodes.iter().zip(responses) {
        // A node needs two packages at most. The client sends only files that a manifest lists.
        for package in packages.into_iter().take(2) {
            recipients.entry((package.version, package.name)).or_default().push(node.id.clone());
        }
    }

    let mut missing = Vec::new();
    for ((version, name), node_ids) in recipients {
        missing.push(MissingPackage { version, name, node_ids });
    }
    Ok(missing)
}

async fn check_node(
    context: &ControlContext,
    view: &View,
    node: &Node,
    members: &[Member],
    request: &CheckUpgradeRequest,
) -> Result<Vec<MissingPackage>, String> {
    let channel = remote::channel(context, node)?;
    let mut client = NodeUpgradeClient::new(channel.clone());
    let response = call_peer(remote::CALL_TIMEOUT, client.check_release(request.clone())).await;
    let response = response.map_err(|error| remote::describe(&error))?;

    // A path that is broken now would later be blamed on the release. One lost probe proves nothing.
    if request.current_release.is_some()
        && remote::check_traffic(&channel, view, node, members).await.is_err()
    {
        let result = remote::check_traffic(&channel, view, node, members).await;
        result.map_err(|error| format!("{error}: run 'swarmctl doctor'"))?;
    }
    Ok(response.missing_packages)
}

async fn start(
    context: &ControlContext,
    snapshots: &SnapshotTarget,
    request: StartUpgradeRequest,
) -> Result<StartUpgradeResponse, ApiError> {
    // A retry would fail the checks if its first attempt has started the upgrade.
    let id = context.nth_new_id(0);
    let stored = stored_upgrade(&context.view().await?).cloned();
    if stored.as_ref().is_some_and(|upgrade| upgrade.id == id) {
        return Ok(StartUpgradeResponse { upgrade: stored });
    }

    let Some(releases) = request.releases.filter(|r| r.current_release.is_some()) else {
        return Err(ApiError::Invalid("an upgrade requires the current release".into()));
    };
    let checked = check(context, releases).await?;
    if !checked.missing_packages.is_empty() {
        let message = "not all nodes have received their packages: repeat the command";
        return Err(ApiError::Conflict(message.into()));
    }

    // The snapshot precedes the record, so a cluster that is recovered from it does not upgrade.
    let upgrade = ClusterUpgrade {
        id,
        from_version: checked.from_version,
        to_version: checked.to_version,
        snapshot: save_snapshot(context, snapshots).await?,
        started_at: Some(context.clock.now().into()),
        ..ClusterUpgrade::default()
    };
    let write = context.write_idempotent(|tx| {
        let mut cluster = stored_cluster(tx.view())?.clone();
        plan::check_idle(&cluster)?;

        // The leases from the previous upgrade may not have expired.
        let restart_deadline = cluster.upgrade.as_ref().and_then(|old| old.restart_deadline);
        cluster.upgrade = Some(ClusterUpgrade { restart_deadline, ..upgrade.clone() });
        Ok(tx.update(cluster)?)
    });
    write.await?;
    Ok(StartUpgradeResponse { upgrade: Some(upgrade) })
}

/// Saves a snapshot on this manager, and returns its location.
async fn save_snapshot(
    context: &ControlContext,
    target: &SnapshotTarget,
) -> Result<String, ApiError> {
    let view = context.view().await?;
    let node = view.get::<Node>(Id::new(&target.node_id));
    let name = node.map_or(target.node_id.as_str(), Node::trusted_name).to_owned();

    match schedule::save_to(&target.replica, &context.clock, view, target.dir.clone()).await {
        Ok(path) => Ok(format!("{name}:{}", path.display())),
        Err(error) => {
            Err(ApiError::Conflict(format!("{name}: failed to save a snapshot: {error}")))
        }
    }
}

async fn rollback(
    context: &ControlContext,
    _: RollbackUpgradeRequest,
) -> Result<RollbackUpgradeResponse, ApiError> {
    let id = context.nth_new_id(0);
    let write = context.write_idempotent(|tx| {
        let mut cluster = stored_cluster(tx.view())?.clone();
        cluster.upgrade = Some(plan::rollback(&cluster, id.clone())?);
        Ok(tx.update(cluster)?)
    });
    write.await?;
    Ok(RollbackUpgradeResponse { upgrade: stored_upgrade(&context.store.view()).cloned() })
}

async fn finalize(
    context: &ControlContext,
    _: FinalizeUpgradeRequest,
) -> Result<FinalizeUpgradeResponse, ApiError> {
    let target = MinorVersion::of_binary();
    let write = context.write_idempotent(|tx| {
        plan::check_idle(stored_cluster(tx.view())?)?;
        cluster_version::finalize(tx, target)?;

        // If the admin has upgraded nodes manually, the record may be of another version or have
        // failed. It remains only if a rollback could still use it.
        let mut cluster = stored_cluster(tx.view())?.clone();
        let Some(upgrade) = &mut cluster.upgrade else { return Ok(()) };
        let is_reached = |node: &Node| node.binary_version() == Some(upgrade.to_version.as_str());
        if !upgrade.is_rollback && tx.view().all::<Node>().all(is_reached) {
            upgrade.set_state(UpgradeState::Finalized);
            upgrade.error.clear();
        } else if upgrade.from_version.parse::<MinorVersion>() != Ok(target) || upgrade.is_rollback
        {
            plan::check_removable(upgrade)?;
            cluster.upgrade = None;
        }
        tx.update(cluster)?;
        Ok(())
    });
    write.await?;
    Ok(FinalizeUpgradeResponse { cluster_version: target.to_string() })
}
