//! Tests for the task placement invariants.

use swarm_api::id::Id;
use swarm_api::{
    NetworkAttachment, Node, NodeAvailability, NodeDescription, NodeSpec, NodeState, NodeStatus,
    Placement, ResourceRequirements, Resources, Service, TaskSpec, Volume,
};

use super::*;
use crate::invariant::store::{LatestVersion, StoreInvariant};
use crate::invariant::{
    node_capacity, one_current_copy, one_task_per_slot, placement_filters, restart_needs_cause,
    unique_addresses,
};

fn node(availability: NodeAvailability) -> Node {
    let resources = Some(Resources { memory_bytes: 100, ..Resources::default() });
    Node {
        id: "n".into(),
        spec: Some(NodeSpec { availability: availability.into(), ..NodeSpec::default() }),
        description: Some(NodeDescription { resources, ..NodeDescription::default() }),
        status: Some(NodeStatus { state: NodeState::NodeReady.into(), ..NodeStatus::default() }),
        ..Node::default()
    }
}

/// Returns a task in slot 1 of service `s` on node `n`.
fn task(id: &str, state: TaskState) -> Task {
    let mut task = Task {
        id: id.into(),
        service_id: "s".into(),
        slot: 1,
        node_id: "n".into(),
        spec: Some(TaskSpec::default().into()),
        status: Some(TaskStatus { state: state.into(), ..TaskStatus::default() }),
        ..Task::default()
    };
    task.set_desired_state(TaskState::Running);
    task
}

/// Returns a write that creates or replaces the tasks.
fn put_tasks(tasks: Vec<Task>) -> Write {
    Box::new(move |tx| {
        for task in &tasks {
            match tx.view().get::<Task>(task.id()).cloned() {
                Some(before) => tx.update(Task { meta: before.meta, ..task.clone() })?,
                None => tx.create(task.clone())?,
            }
        }
        Ok(())
    })
}

/// Creates service `s` and node `n`, applies the writes, and returns the view after each step.
fn views_after(availability: NodeAvailability, writes: Vec<Write>) -> Vec<View> {
    let start: Write = Box::new(move |tx| {
        tx.create(Service { id: "s".into(), ..Service::default() })?;
        tx.create(node(availability))
    });
    views(std::iter::once(start).chain(writes).collect())
}

fn check_all<T: StoreInvariant + Default>(views: &[View]) -> Result<(), String> {
    let mut invariant = LatestVersion::<T>::default();
    views
        .iter()
        .try_for_each(|view| Fixture::on_host(0).with_store(view.clone(), 1).check(&mut invariant))
}

fn assert_violation<T: StoreInvariant + Default>(views: &[View], name: &str) {
    let (last, before) = views.split_last().unwrap();
    check_all::<T>(before).unwrap();
    let message = check_all::<T>(&[before, std::slice::from_ref(last)].concat()).unwrap_err();
    assert!(message.starts_with(name), "{message}");
}

#[test]
fn detects_second_task_in_slot_unless_replacing() {
    let writes = || {
        // Exceed the number of commits within which reconciliation must remove the extra task.
        let filler = (0..21).map(|n| put_tasks(vec![task(&format!("x{n}"), TaskState::Failed)]));
        let two = ["a", "b"].map(|id| put_tasks(vec![task(id, TaskState::Running)]));
        two.into_iter().chain(filler).collect::<Vec<_>>()
    };
    let snapshots = views_after(NodeAvailability::Active, writes());
    assert_violation::<one_task_per_slot::OneTaskPerSlot>(&snapshots, "one task per slot");
    let snapshots = views_after(NodeAvailability::Drain, writes());
    check_all::<one_task_per_slot::OneTaskPerSlot>(&snapshots).unwrap();
}

/// Returns a running task with a memory reservation.
fn reserving(id: &str, memory_bytes: i64) -> Task {
    let reservations = Some(Resources { memory_bytes, ..Resources::default() });
    let resources = Some(ResourceRequirements { reservations, ..Default::default() });
    let spec = TaskSpec { resources, ..TaskSpec::default() };
    Task { spec: Some(spec.into()), ..task(id, TaskState::Running) }
}

#[test]
fn replacement_shares_a_reservation_unless_it_can_start() {
    use TaskState::{Assigned, Ready, Remove, Running, Shutdown};

    for (state, desired, slot, memory, fits) in [
        (Assigned, Ready, 1, 60, true),
        (Assigned, Remove, 1, 60, true),
        (Ready, Shutdown, 1, 60, true),
        (Assigned, Running, 1, 60, false),
        (Running, Shutdown, 1, 60, false),
        (Assigned, Remove, 2, 60, false),
        (Assigned, Ready, 1, 101, false),
    ] {
        let mut second = Task { slot, ..reserving("b", memory) };
        second.set_desired_state(desired);
        second.status.get_or_insert_default().set_state(state);

        let writes = vec![put_tasks(vec![reserving("a", 60), second])];
        let snapshots = views_after(NodeAvailability::Active, writes);
        let result = check_all::<node_capacity::NodeCapacity>(&snapshots);
        assert_eq!(result.is_ok(), fits, "{state:?} {desired:?} {slot} {memory}");
    }
}

#[test]
fn detects_overcommitted_node() {
    let writes = vec![put_tasks(vec![reserving("a", 60)]), put_tasks(vec![reserving("b", 60)])];
    let snapshots = views_after(NodeAvailability::Active, writes);
    assert_violation::<node_capacity::NodeCapacity>(&snapshots, "node capacity");
}

#[test]
fn detects_task_on_ineligible_node() {
    let placed = || put_tasks(vec![task("a", TaskState::Assigned)]);
    check_all::<placement_filters::PlacementFilters>(&views_after(
        NodeAvailability::Active,
        vec![placed()],
    ))
    .unwrap();
    let snapshots = views_after(NodeAvailability::Pause, vec![placed()]);
    assert_violation::<placement_filters::PlacementFilters>(&snapshots, "placement filters");
    let constraints = vec!["node.labels.disk==ssd".to_owned()];
    let placement = Some(Placement { constraints, ..Placement::default() });
    let spec = Some(TaskSpec { placement, ..TaskSpec::default() }.into());
    let constrained = put_tasks(vec![Task { spec, ..task("a", TaskState::Assigned) }]);
    let snapshots = views_after(NodeAvailability::Active, vec![constrained]);
    assert_violation::<placement_filters::PlacementFilters>(&snapshots, "placement filters");
}

#[test]
fn detects_duplicate_address() {
    let attached = |id: &str| {
        let (network_id, address) = ("net".into(), "10.0.0.2".into());
        let attachment = NetworkAttachment { network_id, address, ..Default::default() };
        Task { networks: vec![attachment], ..task(id, TaskState::Running) }
    };
    let snapshots = views_after(
        NodeAvailability::Active,
        vec![put_tasks(vec![attached("a")]), put_tasks(vec![attached("b")])],
    );
    assert_violation::<unique_addresses::UniqueAddresses>(&snapshots, "unique addresses");
}

#[test]
fn detects_shutdown_without_cause() {
    let mut stopped = task("a", TaskState::Running);
    stopped.set_desired_state(TaskState::Shutdown);
    let moved = Task { eviction_reason: "rebalanced".into(), ..stopped.clone() };
    let running = || put_tasks(vec![task("a", TaskState::Running)]);
    let snapshots =
        views_after(NodeAvailability::Active, vec![running(), put_tasks(vec![stopped])]);
    assert_violation::<restart_needs_cause::RestartNeedsCause>(&snapshots, "restart needs cause");
    let snapshots = views_after(NodeAvailability::Active, vec![running(), put_tasks(vec![moved])]);
    check_all::<restart_needs_cause::RestartNeedsCause>(&snapshots).unwrap();
}

#[test]
fn detects_task_on_outdated_copy_and_owner_change_without_commit() {
    let volume = Volume { id: "v".into(), node_id: "n".into(), generation: 2, ..Volume::default() };
    let bound = |id: &str, generation| {
        let volumes = vec![Volume { generation, ..volume.clone() }.binding()];
        put_tasks(vec![Task { volumes, ..task(id, TaskState::Running) }])
    };
    let change_owner: Write = Box::new(|tx| {
        let stored = tx.view().get::<Volume>(Id::new("v")).cloned().unwrap();
        tx.update(Volume { node_id: "other".into(), ..stored })
    });
    for violation in [bound("b", 1), change_owner] {
        let created = volume.clone();
        let create: Write = Box::new(move |tx| tx.create(created.clone()));
        let snapshots =
            views_after(NodeAvailability::Active, vec![create, bound("a", 2), violation]);
        assert_violation::<one_current_copy::OneCurrentCopy>(&snapshots, "one current copy");
    }
}
