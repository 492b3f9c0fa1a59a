//! The results that the controllers must eventually reach. Each error names what is still missing.

use std::collections::BTreeSet;

use swarm_api::service::auto_update;
use swarm_api::stack::REGISTRY_NAME;
use swarm_raft_store::View;
use swarm_rpc::prelude::*;

use super::workload::{
    AUTOSCALED, CLONE, KEPT_SNAPSHOTS, LATE_BATCH_HOST, MANAGER_COUNT, MAX_REPLICAS, PUBLIC_HOST,
    STACK, StartedWork,
};
use crate::external::ExternalSystems;
use crate::host::node_id;
use crate::membership;
use crate::proxy::Proxies;
use crate::world::World;

/// Checks the work of the first storm.
pub fn check_work(world: &World, view: &View, started: &StartedWork) -> Result<(), String> {
    let cluster = view.cluster().ok_or("no cluster")?;
    let external = world.external.lock();

    check_certificates(view, &external, &world.proxies.lock())?;
    check_releases(view, &external)?;
    check_notifications(&external)?;
    check_registry(view, cluster, started)?;
    check_backups(view, cluster, &external)?;
    check_scaled_up(view)?;
    require(view.by_name::<Stack>(CLONE).is_none(), "the clone has not expired")?;

    let follow = view.by_name::<Stack>(STACK).and_then(|stack| stack.follow.as_ref());
    let status = follow.and_then(|follow| follow.status.as_ref());
    if status.is_none_or(|status| status.applied_commit != external.head()) {
        return Err(format!("the last commit was not applied: {status:?}"));
    }

    let root_ca = cluster.root_ca.as_ref();
    require(
        root_ca.is_some_and(|root| root.digest == started.new_root_digest),
        "the root CA was not replaced",
    )?;

    // A scan needs the database, so this also checks its download.
    require(external.scanned.contains(&external.digest()), "the new image was not scanned")
}

fn check_certificates(
    view: &View,
    external: &ExternalSystems,
    proxies: &Proxies,
) -> Result<(), String> {
    let mut current = view.all::<Certificate>().filter_map(|stored| stored.current.as_ref());
    require(
        current.any(|certificate| certificate.issuer() == CertificateIssuer::Cluster),
        "no route has a certificate from the cluster's CA",
    )?;

    let issued = external.acme.issued(PUBLIC_HOST).ok_or("no ACME certificate was issued")?;
    require(proxies.all_serve(issued), "the ACME certificate is not served by every proxy")
}

fn check_releases(view: &View, external: &ExternalSystems) -> Result<(), String> {
    let digest = external.digest();

    let api = service(view, "api")?;
    let image = api.spec.as_ref().map_or("", auto_update::image);
    require(
        image.ends_with(&digest) && !api.is_updating(),
        "the canary release of api was not completed",
    )?;

    let rolled_back = service(view, "web")?.rolled_back_image();
    require(
        rolled_back.is_some_and(|image| image.ends_with(&digest)),
        "the canary release of web was not rolled back",
    )
}

fn check_notifications(external: &ExternalSystems) -> Result<(), String> {
    require(
        external.received.values().any(|received| received.event() == EventType::Rollback),
        "no notification reported the rollback",
    )?;

    match external.queued.iter().find(|id| !external.received.contains_key(*id)) {
        Some(id) => Err(format!("notification {id} was not delivered")),
        None => Ok(()),
    }
}

fn check_registry(view: &View, cluster: &Cluster, started: &StartedWork) -> Result<(), String> {
    require(
        service(view, REGISTRY_NAME)?.id != started.removed_registry_id,
        "the registry's service was not restored",
    )?;

    let retention = cluster.registry_retention.as_ref();
    let last = retention.and_then(|retention| retention.last_collection.as_ref());
    require(last.is_some_and(|last| last.error.is_empty()), "no garbage collection succeeded")
}

fn check_backups(view: &View, cluster: &Cluster, external: &ExternalSystems) -> Result<(), String> {
    let backups = view.by_name::<Volume>("data").and_then(|volume| volume.backup.as_ref());
    require(backups.is_some_and(|status| status.last.is_some()), "the volume of db has no backup")?;

    let target = cluster.backup_targets.first().ok_or("no backup target")?;
    let last = target.last_snapshot.as_ref().ok_or("no snapshot was uploaded")?;
    require(external.snapshots.last() == Some(last), "the last upload was not recorded")?;
    require(external.snapshots.len() <= KEPT_SNAPSHOTS as usize, "old snapshots were not deleted")
}

fn check_scaled_up(view: &View) -> Result<(), String> {
    let service = service(view, AUTOSCALED)?;
    // The load is constant, so this would mean that a new leader took missing reports for idleness.
    if let Some(event) = service.scale_events.iter().find(|event| event.to < event.from) {
        return Err(format!("{AUTOSCALED} was scaled down under load: {}", event.reason));
    }
    require(service.replicas() == Some(MAX_REPLICAS), "the busy service was not scaled up")
}

pub fn check_sleeping(view: &View) -> Result<(), String> {
    require(service(view, AUTOSCALED)?.is_sleeping(), "the idle service was not scaled to zero")
}

pub fn check_woken(view: &View) -> Result<(), String> {
    require(!service(view, AUTOSCALED)?.is_sleeping(), "a waiting request did not wake its service")
}

pub fn check_rebalanced(view: &View) -> Result<(), String> {
    let late_node = node_id(LATE_BATCH_HOST);
    let mut tasks = view.tasks_by_service(service(view, "batch")?.id());
    require(tasks.any(|task| task.node_id == late_node), "no task of batch was rebalanced")
}

/// Checks that exactly one spare has taken the place of the `lost` host, in Raft and in the roles.
pub fn check_replaced(world: &World, view: &View, lost: usize) -> Result<(), String> {
    let expected: BTreeSet<String> =
        (0..=MANAGER_COUNT).filter(|host| *host != lost).map(node_id).collect();

    let voters = membership::members(world).into_iter().filter(|state| state.is_voter);
    let voters: BTreeSet<String> = voters.map(|state| state.member.node_id.into()).collect();
    let managers = view.all::<Node>().filter(|node| node.role() == NodeRole::Manager);
    let managers: BTreeSet<String> = managers.map(|node| node.id.clone()).collect();

    if voters != expected || managers != expected {
        return Err(format!("expected {expected:?}, but {voters:?} vote and {managers:?} manage"));
    }
    Ok(())
}

/// Returns the number of registered controllers.
pub fn check_all_controllers_ran(world: &World) -> Result<usize, String> {
    let has_run = world.controller_has_run.lock();
    let idle: Vec<_> = has_run.keys().filter(|name| !has_run[*name]).collect();
    if !idle.is_empty() {
        return Err(format!("the workload has no job for the controllers {idle:?}"));
    }
    Ok(has_run.len())
}

fn service<'v>(view: &'v View, name: &str) -> Result<&'v Service, String> {
    view.by_name::<Service>(name).ok_or_else(|| format!("service {name} does not exist"))
}

fn require(condition: bool, otherwise: &str) -> Result<(), String> {
    if condition { Ok(()) } else { Err(otherwise.to_owned()) }
}
