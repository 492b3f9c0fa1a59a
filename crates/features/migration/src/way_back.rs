//! Checks that Docker can run a stack again, before an undo stops anything here.

use serde_json::Value;
use swarm_api::object::Stored;
use swarm_api::service::constraint::Constraint;
use swarm_api::{
    MigratedService, MigratedVolume, NodeAvailability, PortConfig, Service, ServiceSpec,
    StackMigration, TaskState, Volume,
};
use swarm_client::engine::api_path;
use swarm_docker_source::{Docker, SourceFile, SourceNode};
use swarm_raft_store::View;

use crate::docker::spec;
use crate::error::{Incomplete, StepResult};
use crate::hosts::Source;
use crate::{provision, record, volumes};

/// Fails with the first obstacle. Updates the references and the volumes' nodes in `migration`.
pub(crate) fn check(view: &View, source: &Source, migration: &mut StackMigration) -> StepResult {
    if record::needs_copy(migration) {
        check_volumes(view, migration)?;
        volumes::locate(view, source, migration)?;
    }

    for service in migration.services.iter_mut().filter(|service| !spec::is_untouched(service)) {
        spec::resolve_files(service, "Secret", |name| file_id(&source.snapshot.secrets, name))?;
        spec::resolve_files(service, "Config", |name| file_id(&source.snapshot.configs, name))?;
        check_networks(source, service)?;
        check_ports(source, service)?;

        if let Some(node) = paused_node(source, service) {
            return Err(unavailable_node(&node, service));
        }
        if let Some(docker_node_id) = volumes::data_node(&migration.volumes, service) {
            check_data_node(source, service, &docker_node_id)?;
        }
    }
    Ok(())
}

/// Fails if a volume is gone, or if a service that stays here would keep writing to it.
fn check_volumes(view: &View, migration: &StackMigration) -> StepResult {
    for volume in &migration.volumes {
        let name = &volume.name;
        if migration.has_served && !volume.is_per_node && view.by_name::<Volume>(name).is_none() {
            return Err(Incomplete::Rejected(format!(
                "volume {name} was removed here: get it back with 'swarmctl volume copy promote', \
                 or run \
                 'swarmctl migrate finish --abandon {}'",
                migration.name()
            )));
        }

        for service in view.all::<Service>() {
            let container = service.spec.as_ref().and_then(ServiceSpec::container);
            let mut mounts = container.into_iter().flat_map(|container| &container.mounts);
            let is_member = migration.services.iter().any(|known| known.name == service.name());
            if !is_member && mounts.any(|mount| mount.source == *name) {
                return Err(Incomplete::Rejected(format!(
                    "service {} did not come from Docker, but uses volume {name}: remove it",
                    service.name()
                )));
            }
        }
    }
    Ok(())
}

/// Fails unless Docker can schedule the service on the node that has its data.
fn check_data_node(source: &Source, service: &MigratedService, docker_node_id: &str) -> StepResult {
    let node_name = source.node_name(docker_node_id);
    let node = source.snapshot.node(docker_node_id).filter(|node| provision::is_active(node));
    let Some(node) = node else { return Err(unavailable_node(&node_name, service)) };

    for text in spec::user_constraints(&spec::original(service)?) {
        if Constraint::parse(&text).is_ok_and(|constraint| excludes(&constraint, node)) {
            return Err(Incomplete::Rejected(format!(
                "the data of {} is on node {node_name}, which its constraint {text} excludes on \
                 Docker: move it back with 'swarmctl volume move'",
                service.name
            )));
        }
    }
    Ok(())
}

/// Returns whether Docker's `node` violates a constraint. The platform and the address are not known.
fn excludes(constraint: &Constraint, node: &SourceNode) -> bool {
    let key = constraint.key.as_str();
    let value = if let Some(label) = key.strip_prefix("node.labels.") {
        node.labels.get(label).map_or("", String::as_str)
    } else {
        match key.to_ascii_lowercase().as_str() {
            "node.id" => &node.id,
            "node.hostname" => &node.hostname,
            "node.role" if node.is_manager => "manager",
            "node.role" => "worker",
            _ => return false,
        }
    };
    !constraint.matches_any(&[value])
}

/// Fails if a volume has moved to another host, and Docker has a volume with its name on either
/// host. Only the original of a volume may be overwritten. An original that stays behind is outdated,
/// and Docker would start the service on it once a deployment has removed our constraint.
///
/// Must precede [`volumes::locate`], which forgets the move.
pub(crate) async fn check_moved_volumes(
    view: &View,
    source: &Source,
    migration: &StackMigration,
) -> StepResult {
    if !record::needs_copy(migration) {
        return Ok(());
    }

    for volume in migration.volumes.iter().filter(|volume| !volume.is_per_node) {
        let name = &volume.name;
        let moved = view.by_name::<Volume>(name).filter(|stored| stored.node_id != volume.node_id);
        let Some(host) = moved.and_then(|stored| source.host_of_node(&stored.node_id)) else {
            continue;
        };

        if has_volume(&host.dockerd(), name).await? {
            return Err(Incomplete::Rejected(format!(
                "volume {name} has moved to node {}, where Docker has another volume with that \
                 name: run 'docker volume rm {name}' there, or move the volume back",
                host.name()
            )));
        }
        check_original_is_gone(source, volume).await?;
    }
    Ok(())
}

/// Fails if Docker can still schedule a task on the copy that `volume` was taken from.
async fn check_original_is_gone(source: &Source, volume: &MigratedVolume) -> StepResult {
    if source.snapshot.node(&volume.docker_node_id).is_none() {
        return Ok(());
    }

    let name = &volume.name;
    let node = source.node_name(&volume.docker_node_id);
    let remedy = match source.hosts.get(&volume.docker_node_id) {
        Some(host) if !has_volume(&host.dockerd(), name).await? => return Ok(()),
        Some(_) => format!(
            "run 'swarmctl volume move {name} {node}', or run 'docker volume rm {name}' on {node}"
        ),
        None => format!("start that node, or remove it with 'docker node rm {node}'"),
    };
    Err(Incomplete::Rejected(format!(
        "volume {name} has left node {node}, where Docker could start a task on the outdated copy: \
         {remedy}"
    )))
}

async fn has_volume(docker: &Docker, name: &str) -> StepResult<bool> {
    match docker.get::<Value>(api_path(&["volumes", name], &[])).await {
        Ok(_) => Ok(true),
        Err(error) if error.is_not_found() => Ok(false),
        Err(error) => Err(error.into()),
    }
}

/// Returns what the admin must do so that Docker keeps using the current data. `originals` are the
/// volumes from before [`check`].
pub(crate) fn placement_warnings(
    source: &Source,
    migration: &StackMigration,
    originals: &[MigratedVolume],
) -> Vec<String> {
    let mut warnings = Vec::new();
    for (volume, original) in migration.volumes.iter().zip(originals) {
        if volume.docker_node_id != original.docker_node_id {
            let node = source.node_name(&volume.docker_node_id);
            warnings.push(format!(
                "volume {} is now on node {node}: add the constraint node.hostname=={node} to the \
                 Compose file",
                volume.name
            ));
        }
    }
    warnings
}

/// Returns the name of a paused node with a task that must be replaced by or with a placeholder.
/// Docker does not update the task of a global service there.
pub(crate) fn paused_node(source: &Source, service: &MigratedService) -> Option<String> {
    if !service.is_shared || !volumes::is_global(service) {
        return None;
    }

    let tasks = source.tasks(&service.name).filter(|task| task.desired_state == TaskState::Running);
    let mut nodes = tasks.filter_map(|task| source.snapshot.node(&task.node_id));
    let paused = nodes.find(|node| node.availability == NodeAvailability::Pause)?;
    Some(source.node_name(&paused.id))
}

fn unavailable_node(node: &str, service: &MigratedService) -> Incomplete {
    Incomplete::Rejected(format!(
        "{} needs Docker's node {node}, which is down, paused or drained: make it active, or \
         restart Docker there if it stays down",
        service.name
    ))
}

fn file_id<'s>(files: &'s [SourceFile], name: &str) -> Option<&'s str> {
    files.iter().find(|file| file.spec["Name"] == name).map(|file| file.id.as_str())
}

fn check_networks(source: &Source, service: &MigratedService) -> StepResult {
    // Docker does not remove a network that a service uses.
    let in_use = source.service(&service.name).map_or(&[][..], |s| spec::attachments(&s.spec));

    for attachment in spec::attachments(&spec::original(service)?) {
        if in_use.iter().any(|other| other["Target"] == attachment["Target"]) {
            continue;
        }

        let networks = &source.snapshot.networks;
        if networks.iter().all(|network| attachment["Target"] != network.id.as_str()) {
            return Err(Incomplete::Rejected(format!(
                "a network of service {} was removed on Docker, so it cannot return",
                service.name
            )));
        }
    }
    Ok(())
}

fn check_ports(source: &Source, service: &MigratedService) -> StepResult {
    let original = spec::original(service)?;
    let ports = original["EndpointSpec"]["Ports"].as_array().into_iter().flatten();

    for port in ports.filter(|port| port["PublishMode"] != "host") {
        let Some(number) = port["PublishedPort"].as_u64() else { continue };
        let protocol = port["Protocol"].as_str().unwrap_or("tcp");
        let is_same = |taken: &PortConfig| {
            u64::from(taken.published) == number
                && taken.protocol().as_str_name().eq_ignore_ascii_case(protocol)
        };

        let mut others = source.snapshot.services.iter().filter(|other| other.name != service.name);
        if let Some(other) = others.find(|other| other.ports.iter().any(is_same)) {
            return Err(Incomplete::Rejected(format!(
                "{} needs port {number}, which Docker's service {} publishes now",
                service.name, other.name
            )));
        }
    }
    Ok(())
}
