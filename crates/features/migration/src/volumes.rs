//! Drives the copies of a stack's volumes, and keeps track of the nodes that have the current data.

use std::collections::BTreeSet;

use futures::future::join_all;
use swarm_access::error::call_peer;
use swarm_api::container::mount;
use swarm_api::{DockerTask, MigratedService, MigratedVolume, ServiceSpec, StackMigration, Volume};
use swarm_docker_source::SourceTask;
use swarm_raft_store::View;
use swarm_rpc::copy_volume_response::State;
use swarm_rpc::{CopyVolumeRequest, CopyVolumeResponse};

use crate::docker::{is_placeholder, spec};
use crate::error::{Incomplete, StepResult, sanitized};
use crate::hosts::{CALL_TIMEOUT, Source};
use crate::record;

/// Advances all copies, and waits until each has reached `goal`. With [`State::Finished`], the
/// writers must have stopped.
pub(crate) async fn copy(source: &Source, migration: &StackMigration, goal: State) -> StepResult {
    let polls = migration.volumes.iter().map(|volume| poll(source, migration, volume, goal));
    let results = join_all(polls).await;

    let mut waiting = None;
    for (volume, result) in migration.volumes.iter().zip(results) {
        let response = result?;
        if response.state() < goal {
            waiting.get_or_insert_with(|| describe(source, volume, &response));
        }
    }
    waiting.map_or(Ok(()), |message| Err(Incomplete::Waiting(message)))
}

async fn poll(
    source: &Source,
    migration: &StackMigration,
    volume: &MigratedVolume,
    goal: State,
) -> StepResult<CopyVolumeResponse> {
    let host = source.host(&volume.docker_node_id)?;
    if host.node.id != volume.node_id {
        let message =
            format!("node {} was replaced, and lacks volume {}", host.name(), volume.name);
        return Err(Incomplete::Rejected(message));
    }

    let request = CopyVolumeRequest {
        migration_id: migration.id.clone(),
        move_id: migration.move_id.clone(),
        volume: Some(volume.clone()),
        destination: migration.destination,
        finalize: goal == State::Finished,
    };
    let mut client = host.client();
    let result = call_peer(CALL_TIMEOUT, client.copy_volume(request)).await;
    result.map_err(|error| Incomplete::from_node(host.name(), &error))
}

fn describe(source: &Source, volume: &MigratedVolume, response: &CopyVolumeResponse) -> String {
    let subject =
        format!("volume {} on node {}", volume.name, source.node_name(&volume.docker_node_id));
    if response.blocking_container.is_empty() {
        format!("copying {subject}: {} MB", response.copied_bytes / 1_000_000)
    } else {
        format!("{subject} is in use by container {}", sanitized(&response.blocking_container))
    }
}

/// Fails if Docker has started a task with a volume on another node since the move was planned. The
/// copy that the move takes would lack that task's writes.
pub(crate) fn check_unmoved(source: &Source, migration: &StackMigration) -> StepResult {
    for service in migration.services.iter().filter(|_| !migration.is_forced) {
        if let Some(task) = stray_task(source, &migration.volumes, service) {
            return Err(Incomplete::Rejected(format!(
                "Docker has started a task of {} on node {}, which has another copy of its volume: \
                 check its data, and repeat the command",
                service.name,
                source.node_name(&task.node_id)
            )));
        }
    }
    Ok(())
}

/// Returns a task that Docker has started since the plan, on a node without the planned volumes.
fn stray_task<'s>(
    source: &'s Source,
    volumes: &[MigratedVolume],
    service: &MigratedService,
) -> Option<&'s SourceTask> {
    let volume_nodes = docker_nodes(volumes, service);
    if volume_nodes.is_empty() {
        return None;
    }

    new_tasks(source, service).find(|task| !volume_nodes.contains(task.node_id.as_str()))
}

/// Returns the tasks of the application that Docker has started since the plan.
fn new_tasks<'s>(
    source: &'s Source,
    service: &MigratedService,
) -> impl Iterator<Item = &'s SourceTask> {
    source.tasks(&service.name).filter(|task| {
        !task.container_id.is_empty() && !is_placeholder(task) && !had_started(service, task)
    })
}

fn had_started(service: &MigratedService, task: &SourceTask) -> bool {
    service.docker_tasks.iter().any(|known| known.id == task.id && !known.container_id.is_empty())
}

/// Returns Docker's IDs of the nodes that have the volumes of a service.
pub(crate) fn docker_nodes<'m>(
    volumes: &'m [MigratedVolume],
    service: &MigratedService,
) -> BTreeSet<&'m str> {
    let volumes = volumes.iter().filter(|volume| volume.services.contains(&service.name));
    volumes.map(|volume| volume.docker_node_id.as_str()).collect()
}

/// Updates the nodes of the volumes that this cluster has moved since their migration.
pub(crate) fn locate(view: &View, source: &Source, migration: &mut StackMigration) -> StepResult {
    for volume in migration.volumes.iter_mut().filter(|volume| !volume.is_per_node) {
        // The volume has no object if the move was reversed just after its copy had finished.
        let Some(stored) = view.by_name::<Volume>(&volume.name) else { continue };
        let name = &volume.name;
        if stored.operation.is_some() {
            return Err(Incomplete::Waiting(format!("volume {name} has an operation in progress")));
        }

        let Some(host) = source.host_of_node(&stored.node_id) else {
            return Err(Incomplete::Unavailable(format!(
                "volume {name} is on node {}, where Docker is not responding: start it, or run \
                 'swarmctl volume move'",
                stored.hostname
            )));
        };
        volume.node_id.clone_from(&stored.node_id);
        volume.docker_node_id.clone_from(&host.docker.docker_node_id);
    }

    for service in migration.services.iter().filter(|service| !is_global(service)) {
        if docker_nodes(&migration.volumes, service).len() > 1 {
            return Err(Incomplete::Rejected(format!(
                "the volumes of {} are on several nodes, which Docker's scheduler ignores: gather \
                 them with 'swarmctl volume move'",
                service.name
            )));
        }
    }
    Ok(())
}

/// Constrains the saved specs of the stopped services to the nodes that have their data. Docker would
/// otherwise start a task on any node, with an empty or outdated volume.
pub(crate) fn pin_services(source: &Source, migration: &mut StackMigration) -> StepResult {
    if source.snapshot.nodes.len() == 1 {
        return Ok(());
    }

    // A move that is canceled because a task has moved must leave it with its latest writes.
    let follows_tasks = !record::needs_copy(migration) && !migration.is_forced;

    for service in &mut migration.services {
        if spec::is_untouched(service) || is_global(service) {
            continue;
        }

        let Some(planned_node) = data_node(&migration.volumes, service) else { continue };
        let newest = new_tasks(source, service).max_by_key(|task| task.created_at);
        let node = newest.filter(|_| follows_tasks).map_or(&planned_node, |task| &task.node_id);
        spec::pin(service, node)?;
    }
    Ok(())
}

/// Records that the tasks which Docker has run so far have nothing that the current copies lack.
pub(crate) fn forget_tasks(source: &Source, migration: &mut StackMigration) {
    for service in &mut migration.services {
        let mut tasks = Vec::new();
        for task in new_tasks(source, service) {
            let id = task.id.clone();
            let container_id = task.container_id.clone();
            tasks.push(DockerTask { id, container_id, ..DockerTask::default() });
        }
        service.docker_tasks.extend(tasks);
    }
}

/// Returns the only node that has the volumes of a service, or the bind mounts that it writes to.
pub(crate) fn data_node(volumes: &[MigratedVolume], service: &MigratedService) -> Option<String> {
    let mut nodes = docker_nodes(volumes, service);

    let container = service.spec.as_ref().and_then(ServiceSpec::container);
    let mut mounts = container.into_iter().flat_map(|container| &container.mounts);
    let has_bind = mounts.any(|mount| mount.r#type() == mount::Type::Bind && !mount.read_only);
    if nodes.is_empty() && has_bind && service.is_writer {
        let running = service.docker_tasks.iter().filter(|task| task.is_running);
        nodes.extend(running.map(|task| task.docker_node_id.as_str()));
    }

    nodes.first().filter(|_| nodes.len() == 1).map(|node| (*node).to_owned())
}

pub(crate) fn is_global(service: &MigratedService) -> bool {
    service.spec.as_ref().is_some_and(ServiceSpec::is_global)
}
