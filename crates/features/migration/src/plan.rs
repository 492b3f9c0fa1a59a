//! Assesses the Docker Swarm, and adds what only this cluster can tell: name conflicts, disk space,
//! validation and placement. Nothing here changes either cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use swarm_access::error::ApiError;
use swarm_api::id::Id;
use swarm_api::object::Stored;
use swarm_api::{MigratedService, Node, Secret, StackMigration, TaskState, Volume};
use swarm_control::volume::lookup::is_tracked;
use swarm_control::{ControlContext, dry_run};
use swarm_docker_source::{
    AnonymousVolume, AssessedStack, Assessment, Docker, SourceService, Target,
};
use swarm_raft_store::View;
use swarm_rpc::migration_finding::Kind;
use swarm_rpc::simulate_change_request::Change;
use swarm_rpc::{
    CreateServiceRequest, GetMigrationPlanRequest, GetMigrationPlanResponse, MigrationChoices,
    MigrationFinding, SimulateChangeRequest, SimulatedChanges,
};

use crate::cluster::{self, Presence};
use crate::docker::spec;
use crate::error::sanitized;
use crate::hosts::Source;
use crate::volume_owner::MIGRATION_LABEL;
use crate::{node, provision, record, volumes, way_back, write_check};

/// Time for a Docker daemon to measure its volumes, for which it walks all of their files.
const MEASURE_TIMEOUT: Duration = Duration::from_secs(20);

/// Time for a Docker daemon to list its containers, and to measure their anonymous volumes.
const LISTING_TIMEOUT: Duration = Duration::from_secs(30);

/// The sizes of volumes in bytes, keyed by Docker's node ID and then by name.
type Sizes = BTreeMap<String, BTreeMap<String, u64>>;

pub(crate) async fn get(
    context: &ControlContext,
    request: GetMigrationPlanRequest,
) -> Result<GetMigrationPlanResponse, ApiError> {
    let source = Source::connect(context).await?;
    let assessment = complete(context, &source, &request.choices.unwrap_or_default()).await?;
    Ok(GetMigrationPlanResponse { plan: Some(assessment.to_plan()) })
}

/// Assesses the Docker Swarm as if no stack had moved, so that the links between stacks stay visible.
pub(crate) fn assess(view: &View, source: &Source, choices: &MigrationChoices) -> Assessment {
    let mut snapshot = source.snapshot.clone();
    for migration in view.all::<StackMigration>().filter(|m| !record::has_returned(m)) {
        for migrated in &migration.services {
            let Ok(original) = spec::original(migrated) else { continue };
            match snapshot.services.iter_mut().find(|service| service.name == migrated.name) {
                Some(service) => {
                    service.spec = original;
                    service.update_state = None;
                }
                // It still runs here, and needs its links although someone has removed it on Docker.
                None => snapshot.services.push(SourceService {
                    id: migrated.docker_id.clone(),
                    name: migrated.name.clone(),
                    spec: original,
                    ..SourceService::default()
                }),
            }
        }
    }

    let target = Target {
        choices: choices.clone(),
        hosts: Some(source.target_hosts()),
        existing_secrets: view.all::<Secret>().map(|secret| secret.name().to_owned()).collect(),
    };
    swarm_docker_source::assess(&snapshot, &target)
}

/// Returns the assessment of the stacks that are on Docker, with this cluster's findings.
pub(crate) async fn complete(
    context: &ControlContext,
    source: &Source,
    choices: &MigrationChoices,
) -> Result<Assessment, ApiError> {
    let view = context.view().await?;
    check_same_swarm(&view, source)?;

    let mut assessment = assess(&view, source, choices);
    assessment.stacks.retain(|stack| {
        view.by_name::<StackMigration>(&stack.plan.name).is_none_or(record::has_returned)
    });

    report_anonymous_volumes(source, &mut assessment.stacks, choices).await;

    let sizes = measure(source, &assessment).await;
    let mut available: BTreeMap<&str, u64> =
        source.hosts.iter().map(|(id, host)| (id.as_str(), host.docker.available_bytes)).collect();

    for stack in &mut assessment.stacks {
        for service in &mut stack.services {
            service.docker_spec_digest = spec::original_digest(service);
        }

        check_tasks(source, stack);
        check_volumes(&view, stack);
        check_docker_volumes(source, stack).await;
        if !stack.is_blocked() {
            check_deployment(context, source, stack).await?;
        }
        reserve_space(source, &sizes, &mut available, stack);
    }
    Ok(assessment)
}

/// Fails if the records describe another Docker Swarm.
pub(crate) fn check_same_swarm(view: &View, source: &Source) -> Result<(), ApiError> {
    let found = &source.snapshot.cluster_id;
    match view.all::<StackMigration>().find(|migration| migration.docker_cluster_id != *found) {
        Some(migration) => Err(ApiError::Conflict(format!(
            "the migration began with Docker Swarm {}, but the hosts are now in another: run \
             'swarmctl migrate finish' first",
            migration.docker_cluster_id
        ))),
        None => Ok(()),
    }
}

fn add_finding(
    stack: &mut AssessedStack,
    kind: Kind,
    object: String,
    message: String,
    remedy: &str,
) {
    let finding = MigrationFinding { kind: kind.into(), object, message, remedy: remedy.into() };
    stack.plan.findings.push(finding);
}

/// Blocks a stack whose tasks could not show that the move has worked, or could not be replaced.
fn check_tasks(source: &Source, stack: &mut AssessedStack) {
    for service in stack.services.clone() {
        let object = format!("service {}", service.name);

        let is_wanted = source.tasks(&service.name).any(|t| t.desired_state <= TaskState::Running);
        if is_wanted && !service.docker_tasks.iter().any(|task| task.is_running) {
            let message = "none of its tasks is running on Docker".into();
            let remedy = "wait until one runs, repair the service, or scale it to zero";
            add_finding(stack, Kind::Blocker, object.clone(), message, remedy);
        }

        if let Some(node) = way_back::paused_node(source, &service) {
            let message = format!("Docker does not replace its task on the paused node {node}");
            add_finding(
                stack,
                Kind::Blocker,
                object,
                message,
                "make that node active, or drain it",
            );
        }
    }
}

/// Blocks a stack whose volumes would overwrite data of this cluster, or could not return to Docker.
fn check_volumes(view: &View, stack: &mut AssessedStack) {
    let migration_id = view.by_name::<StackMigration>(&stack.plan.name).map(|m| &m.id);
    let names: BTreeSet<String> = stack.volumes.iter().map(|volume| volume.name.clone()).collect();

    for name in names {
        let Some(stored) = view.by_name::<Volume>(&name) else { continue };
        let owner = stored.labels().and_then(|labels| labels.get(MIGRATION_LABEL));
        if owner.is_none() || owner != migration_id {
            let message = "this cluster has another volume with that name".into();
            let remedy = format!("if its data is not needed, run 'swarmctl volume rm {name}'");
            add_finding(stack, Kind::Blocker, format!("volume {name}"), message, &remedy);
        }
    }

    // After an earlier attempt, an unmanaged volume can be the migration's own. Only its node can
    // tell, and checks that before the copy.
    if migration_id.is_none() {
        check_unmanaged_volumes(view, stack);
    }

    let mut scattered = Vec::new();
    for service in stack.services.iter().filter(|service| !volumes::is_global(service)) {
        if volumes::docker_nodes(&stack.volumes, service).len() > 1 {
            scattered.push(format!("service {}", service.name));
        }
    }
    for object in scattered {
        let message = "its volumes are on several nodes, and Docker could not return each task to its \
                       data after an undo";
        let remedy = "split it into one service per node, or move it with a backup and a restore";
        add_finding(stack, Kind::Blocker, object, message.into(), remedy);
    }
}

/// Blocks a stack with a volume whose name is taken on the node that would receive the copy.
fn check_unmanaged_volumes(view: &View, stack: &mut AssessedStack) {
    for volume in stack.volumes.clone() {
        let name = &volume.name;
        let Some(node) = view.get::<Node>(Id::new(&volume.node_id)) else { continue };
        if !node.volumes.iter().any(|local| local.name == *name && !is_tracked(view, local)) {
            continue;
        }

        let host = node.trusted_name();
        let message = format!("swarmd on node {host} has another volume with that name");
        let remedy =
            format!("if its data is not needed, run 'swarmctl volume rm --node {host} {name}'");
        add_finding(stack, Kind::Blocker, format!("volume {name}"), message, &remedy);
    }
}

/// Blocks a stack with a volume that its node would not copy, for a reason that no spec shows.
async fn check_docker_volumes(source: &Source, stack: &mut AssessedStack) {
    for volume in stack.volumes.clone() {
        // The assessment has blocked the stack already if the host is missing.
        let Some(host) = source.hosts.get(&volume.docker_node_id) else { continue };

        if let Some(obstacle) = find_obstacle(source, &host.dockerd(), &volume.name).await {
            let message = format!("node {}: {}", host.name(), sanitized(&obstacle));
            add_finding(stack, Kind::Blocker, format!("volume {}", volume.name), message, "");
        }
    }
}

/// Returns the reason why a volume cannot be copied. An error from Docker is such a reason, because
/// a backup container that went unnoticed would block the copy after the database has stopped.
async fn find_obstacle(source: &Source, docker: &Docker, name: &str) -> Option<String> {
    if let Err(error) = node::check_copyable(docker, name).await {
        return Some(error.to_string());
    }

    let users = match docker.running_containers(&[("volume", name)]).await {
        Ok(users) => users,
        Err(error) => return Some(error.to_string()),
    };
    for container in users {
        if source.snapshot.tasks.iter().all(|task| task.container_id != container.id) {
            return Some(format!("the standalone container {} uses it: stop it", container.name));
        }
    }
    None
}

/// Deploys the stack in a copy of the cluster, and blocks it if that fails.
async fn check_deployment(
    context: &ControlContext,
    source: &Source,
    stack: &mut AssessedStack,
) -> Result<(), ApiError> {
    let view = context.store.view();

    // The controller would make these writes, and the write check allows them to nobody else.
    let mut simulated = context.for_simulation(&view);
    simulated.client = None;
    simulated.user = write_check::AUTHOR.into();

    match rehearse(&simulated, source, stack).await {
        Ok(()) => {}
        Err(error @ ApiError::Store(_)) => return Err(error),
        Err(error) => add_finding(stack, Kind::Blocker, String::new(), error.to_string(), ""),
    }
    Ok(())
}

async fn rehearse(
    simulated: &ControlContext,
    source: &Source,
    stack: &AssessedStack,
) -> Result<(), ApiError> {
    let write = simulated.write(|tx| {
        provision::plain_objects(tx, source, stack)?;
        for secret in provision::missing_secrets(tx.view(), stack)? {
            provision::secret(tx, secret, b"unknown".to_vec())?;
        }
        Ok(())
    });
    write.await?;
    check_placement(simulated, &stack.services).await
}

/// Fails if a user's service has the name of `service`.
pub(crate) fn check_name(view: &View, service: &MigratedService) -> Result<(), ApiError> {
    if !cluster::is_foreign(view, service) {
        return Ok(());
    }

    let name = &service.name;
    Err(ApiError::Conflict(format!(
        "service {name} exists in this cluster too: if it is not needed, run 'swarmctl service rm \
         {name}'"
    )))
}

/// Fails unless the `services` are valid, and a dry run places as many tasks as Docker was running.
pub(crate) async fn check_placement(
    context: &ControlContext,
    services: &[MigratedService],
) -> Result<(), ApiError> {
    let simulated = context.for_simulation(&context.store.view());
    let mut changes = Vec::new();
    for service in services {
        let view = simulated.store.view();
        check_name(&view, service)?;
        if Presence::of(&view, &service.name) != Presence::Absent {
            simulated.write(|tx| cluster::remove(tx, &service.name)).await?;
        }

        let request = CreateServiceRequest { spec: service.spec.clone(), ..Default::default() };
        let change = Some(Change::CreateService(request));
        changes.push(SimulateChangeRequest { change, ..Default::default() });
    }

    let change = Some(Change::Batch(SimulatedChanges { changes }));
    let request = SimulateChangeRequest { change, ..Default::default() };
    let slots = dry_run::simulate(&simulated, request).await?.slots;

    for service in services {
        let is_own =
            |name: &str| name.rsplit_once('.').map_or(name, |(name, _)| name) == service.name;
        let own = slots.iter().filter(|slot| is_own(&slot.name) || slot.name == service.name);
        let (placed, unplaced): (Vec<_>, Vec<_>) =
            own.partition(|slot| !slot.node_after.is_empty());

        let running = service.docker_tasks.iter().filter(|task| task.is_running).count();
        if let Some(slot) = unplaced.first().filter(|_| placed.len() < running) {
            return Err(ApiError::Conflict(format!(
                "{} cannot run here: {}",
                slot.name, slot.reason
            )));
        }
    }
    Ok(())
}

/// Blocks the stacks that have data in anonymous volumes, or that run where that cannot be checked.
async fn report_anonymous_volumes(
    source: &Source,
    stacks: &mut [AssessedStack],
    choices: &MigrationChoices,
) {
    // The assessment has blocked the stacks with a task on any other host.
    let listings = source.hosts.iter().map(|(docker_node_id, host)| async move {
        let docker = host.dockerd();
        (
            docker_node_id,
            tokio::time::timeout(LISTING_TIMEOUT, AnonymousVolume::list(&docker)).await,
        )
    });

    for (docker_node_id, listing) in join_all(listings).await {
        if let Ok(Ok(volumes)) = listing {
            for volume in volumes {
                volume.report(stacks, choices);
            }
        } else if let Some(node) = source.snapshot.node(docker_node_id) {
            AnonymousVolume::report_unlisted(node, stacks, choices);
        }
    }
}

async fn measure(source: &Source, assessment: &Assessment) -> Sizes {
    let volumes = assessment.stacks.iter().flat_map(|stack| &stack.volumes);
    let node_ids: BTreeSet<&str> = volumes.map(|volume| volume.docker_node_id.as_str()).collect();

    let results = join_all(node_ids.iter().map(|id| measure_node(source, id))).await;
    node_ids.into_iter().map(str::to_owned).zip(results).collect()
}

/// Returns no sizes if Docker fails, which the plan then reports for each volume.
async fn measure_node(source: &Source, docker_node_id: &str) -> BTreeMap<String, u64> {
    let Some(host) = source.hosts.get(docker_node_id) else { return BTreeMap::new() };
    match tokio::time::timeout(MEASURE_TIMEOUT, host.dockerd().volume_sizes()).await {
        Ok(Ok(sizes)) => sizes,
        Ok(Err(_)) | Err(_) => BTreeMap::new(),
    }
}

/// Subtracts the stack's volumes from the `available` space of their nodes, or blocks the stack.
fn reserve_space(
    source: &Source,
    sizes: &Sizes,
    available: &mut BTreeMap<&str, u64>,
    stack: &mut AssessedStack,
) {
    let mut remaining = available.clone();
    let mut total = Some(0_u64);

    for volume in stack.volumes.clone() {
        let Some(free) = remaining.get_mut(volume.docker_node_id.as_str()) else { continue };
        let object = format!("volume {}", volume.name);
        let node = source.node_name(&volume.docker_node_id);

        let size = sizes.get(&volume.docker_node_id).and_then(|sizes| sizes.get(&volume.name));
        total = total.zip(size).map(|(total, size)| total.saturating_add(*size));
        match size {
            Some(size) if size <= free => *free -= size,
            Some(size) => {
                let size = size / 1_000_000;
                let free = *free / 1_000_000;
                let message = format!(
                    "not enough disk space: it has {size} MB, and node {node} has {free} MB for it"
                );
                let remedy = "free space in the state directory of swarmd on that node";
                add_finding(stack, Kind::Blocker, object, message, remedy);
            }
            None => {
                let message = format!(
                    "Docker on node {node} did not report its size, so the disk space is checked only \
                     during the copy"
                );
                add_finding(stack, Kind::Difference, object, message, "");
            }
        }
    }

    stack.plan.volume_bytes = total;
    if !stack.is_blocked() {
        *available = remaining;
    }
}
