//! Simulated operator that creates, updates, scales and removes services through the control API.

use std::sync::Arc;

use rand::RngExt;
use swarm_access::managers::Managers;
use swarm_api::service_spec::Mode;
use swarm_api::{
    Annotations, ContainerSpec, FailureAction, Mount, Node, NodeAvailability, NodeRole,
    PlacementPreference, PortConfig, PublishMode, ReplicatedMode, Service, ServiceSpec, TaskSpec,
    UpdateConfig, UpdateOrder,
};
use swarm_control::Control;
use swarm_rpc::nodes_server::Nodes as _;
use swarm_rpc::services_server::Services as _;
use swarm_rpc::volumes_server::Volumes as _;
use swarm_rpc::{
    CancelVolumeOperationRequest, CreateServiceRequest, ListNodesRequest, ListServicesRequest,
    MoveVolumeRequest, RemoveServiceRequest, UpdateNodeRequest, UpdateServiceRequest, request_id,
};
use tokio_util::sync::CancellationToken;
use tonic::{Request, Status};

use crate::world::World;

/// Number of volumes in the stateful workload.
const VOLUME_COUNT: usize = 3;

/// Kind of services that the operator creates.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Workload {
    /// A few small services without constraints.
    Simple,
    /// Many services with different constraints. Nodes are also drained and reactivated.
    Constrained,
    /// A few services with one task and volumes, some of them shared. Nodes are drained, and moves
    /// are started and canceled.
    Stateful,
}

impl Workload {
    /// Returns the number of services and the maximum replicas per service.
    fn limits(self) -> (usize, u64) {
        match self {
            Self::Simple => (4, 4),
            Self::Constrained => (24, 30),
            Self::Stateful => (4, 1),
        }
    }
}

/// Runs until `stop` is cancelled.
pub async fn run(world: Arc<World>, workload: Workload, stop: CancellationToken) {
    let mut action_number = 0_u64;
    while !stop.is_cancelled() {
        let delay = match workload {
            Workload::Simple | Workload::Stateful => world.random_millis(300..3000),
            Workload::Constrained => world.random_millis(50..400),
        };
        stop.run_until_cancelled(tokio::time::sleep(delay)).await;
        let Some((host, instance)) = world.leader() else { continue };

        action_number += 1;
        let store = instance.replica.store();
        let managers = Managers::Replicated(instance.replica.clone());
        let control = Control::new(store, managers, world.clock(host));

        let action = instance.terminated.run_until_cancelled(random_action(
            &world,
            &control,
            workload,
            action_number,
        ));
        let message = match action.await {
            Some(Ok(message)) => message,
            Some(Err(status)) => format!("request rejected: {}", status.message()),
            None => "received no response".to_owned(),
        };
        world.trace.record(format!("operator {message}"));
    }
}

async fn random_action(
    world: &World,
    control: &Control,
    workload: Workload,
    action_number: u64,
) -> Result<String, Status> {
    if workload != Workload::Simple && world.chance(0.15) {
        return toggle_drain(world, control).await;
    }
    if workload == Workload::Stateful && world.chance(0.3) {
        return move_or_cancel(world, control).await;
    }

    let (service_count, max_replicas) = workload.limits();
    let number = world.with_rng(|rng| rng.random_range(0..service_count));
    let mut replicas = world.with_rng(|rng| rng.random_range(0..=max_replicas));
    let choice = world.with_rng(|rng| rng.random_range(0..10));
    // Volumes move mostly while their tasks run.
    if workload == Workload::Stateful && choice != 9 {
        replicas = 1;
    }

    let name = format!("s{number}");
    let list =
        control.list_services(Request::new(ListServicesRequest::default())).await?.into_inner();
    let Some(service) = list.services.iter().find(|service| service.spec_name() == name) else {
        let mut spec = service_spec(&name, replicas, action_number);
        match workload {
            Workload::Simple => {}
            Workload::Constrained => add_constraints(&mut spec, number),
            Workload::Stateful => add_volumes(&mut spec, number),
        }
        create(control, spec, action_number).await?;
        return Ok(format!("creates {name} with {replicas} replicas"));
    };

    if choice == 0 {
        let request = RemoveServiceRequest { service: name.clone() };
        control.remove_service(Request::new(request)).await?;
        return Ok(format!("removes {name}"));
    }

    let is_forced = choice < 4;
    scale(control, service, replicas, is_forced).await?;
    Ok(format!("scales {name} to {replicas}{}", if is_forced { ", forced" } else { "" }))
}

async fn create(control: &Control, spec: ServiceSpec, action_number: u64) -> Result<(), Status> {
    let mut request = Request::new(CreateServiceRequest { spec: Some(spec), ..Default::default() });
    if let Ok(id) = format!("operator-{action_number}").parse() {
        request.metadata_mut().insert(request_id::HEADER, id);
    }

    control.create_service(request).await?;
    Ok(())
}

/// Sets the number of replicas. A forced update also replaces all tasks.
async fn scale(
    control: &Control,
    service: &Service,
    replicas: u64,
    is_forced: bool,
) -> Result<(), Status> {
    let mut spec = service.spec.clone().unwrap_or_default();
    spec.mode = Some(Mode::Replicated(ReplicatedMode { replicas }));
    if is_forced && let Some(task) = &mut spec.task {
        task.force_update += 1;
    }

    let request = UpdateServiceRequest {
        service_id: service.id.clone(),
        version: service.meta.as_ref().and_then(|meta| meta.version),
        spec: Some(spec),
        ..Default::default()
    };
    control.update_service(Request::new(request)).await?;
    Ok(())
}

/// Reactivates a drained worker if there is one, and otherwise drains a random worker.
async fn toggle_drain(world: &World, control: &Control) -> Result<String, Status> {
    let nodes =
        control.list_nodes(Request::new(ListNodesRequest::default())).await?.into_inner().nodes;
    let workers: Vec<Node> = nodes.into_iter().filter(|n| n.role() == NodeRole::Worker).collect();

    let index = world.with_rng(|rng| rng.random_range(0..workers.len().max(1)));
    let drained = workers.iter().find(|node| is_drained(node));
    let (node, availability, verb) = match (drained, workers.get(index)) {
        (Some(node), _) => (node, NodeAvailability::Active, "activates"),
        (None, Some(node)) => (node, NodeAvailability::Drain, "drains"),
        (None, None) => return Ok("found no worker".to_owned()),
    };

    let mut spec = node.spec.clone().unwrap_or_default();
    spec.set_availability(availability);
    let version = node.meta.as_ref().and_then(|meta| meta.version);
    let request = UpdateNodeRequest { node_id: node.id.clone(), version, spec: Some(spec) };
    control.update_node(Request::new(request)).await?;
    Ok(format!("{verb} {}", node.id))
}

fn is_drained(node: &Node) -> bool {
    node.spec.as_ref().is_some_and(|spec| spec.availability() == NodeAvailability::Drain)
}

/// Moves a random volume to a random worker, or cancels its operation.
async fn move_or_cancel(world: &World, control: &Control) -> Result<String, Status> {
    let volume = format!("v{}", world.with_rng(|rng| rng.random_range(0..VOLUME_COUNT)));
    let node = format!("w{}", world.with_rng(|rng| rng.random_range(1..=3)));

    if world.chance(0.2) {
        let request = CancelVolumeOperationRequest { volume: volume.clone() };
        control.cancel_volume_operation(Request::new(request)).await?;
        return Ok(format!("cancels the operation on {volume}"));
    }

    let message = format!("moves {volume} to {node}");
    control
        .move_volume(Request::new(MoveVolumeRequest { volume, node, bandwidth_limit: 0 }))
        .await?;
    Ok(message)
}

/// Mounts the volume `number`, or the first two volumes if there is none with that number.
fn add_volumes(spec: &mut ServiceSpec, number: usize) {
    let volumes = if number < VOLUME_COUNT { number..=number } else { 0..=1 };
    let container = spec.task.get_or_insert_default().container.get_or_insert_default();
    // Services that share a volume must run different programs.
    container.args = vec![number.to_string()];
    for volume in volumes {
        container.mounts.push(Mount {
            source: format!("v{volume}"),
            target: format!("/v{volume}"),
            ..Mount::default()
        });
    }
}

/// Adds a placement requirement selected by `number`: a port, constraint, replica limit,
/// reservation or spread preference.
fn add_constraints(spec: &mut ServiceSpec, number: usize) {
    let order =
        if number.is_multiple_of(2) { UpdateOrder::StopFirst } else { UpdateOrder::StartFirst };
    let update_config = UpdateConfig {
        parallelism: 8,
        monitor: Some(prost_types::Duration { seconds: 1, nanos: 0 }),
        failure_action: FailureAction::FailureContinue.into(),
        order: order.into(),
        ..UpdateConfig::default()
    };
    spec.update = Some(update_config);
    spec.rollback = Some(update_config);

    let task = spec.task.get_or_insert_default();
    let placement = task.placement.get_or_insert_default();
    match number % 6 {
        0 | 1 => {
            let mode =
                if number.is_multiple_of(6) { PublishMode::Host } else { PublishMode::Ingress };
            let port = PortConfig {
                target: 80,
                published: 8000 + number as u32,
                mode: mode.into(),
                ..PortConfig::default()
            };
            spec.endpoint.get_or_insert_default().ports.push(port);
        }
        2 => placement.constraints.push("node.labels.disk==ssd".to_owned()),
        3 => placement.max_replicas = 1,
        4 => {
            let reserved =
                task.resources.get_or_insert_default().reservations.get_or_insert_default();
            reserved.memory_bytes = 300 << 20;
        }
        _ => placement
            .preferences
            .push(PlacementPreference { spread: "node.labels.zone".to_owned() }),
    }
}

pub fn service_spec(name: &str, replicas: u64, image_tag: u64) -> ServiceSpec {
    let image = format!("app:{image_tag}");
    let container = Some(ContainerSpec { image, ..ContainerSpec::default() });
    ServiceSpec {
        annotations: Some(Annotations { name: name.to_owned(), ..Annotations::default() }),
        task: Some(TaskSpec { container, ..TaskSpec::default() }),
        mode: Some(Mode::Replicated(ReplicatedMode { replicas })),
        ..ServiceSpec::default()
    }
}
