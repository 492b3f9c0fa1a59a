//! Tests for the conversion of store changes to volume events.

use swarm_api::time::UnixTime;
use swarm_api::{
    Annotations, ContainerSpec, NodeState, NodeStatus, ServiceSpec, TaskStatus, VolumePhase,
};
use swarm_spec::mount;

use super::*;

/// Applies a creation or update and returns the actions of its events.
fn apply<T: Stored>(state: &mut VolumeEvents, previous: Option<&T>, object: &T) -> Vec<String> {
    let action = if previous.is_some() { ChangeAction::Updated } else { ChangeAction::Created };
    let [previous, object] = [previous, Some(object)].map(|o| o.cloned().map(Stored::into_object));
    let events = state.apply(&WatchEvent { action: action.into(), object, previous }, 0);
    events.into_iter().map(|event| event.action).collect()
}

fn volume() -> Volume {
    let annotations = Some(Annotations { name: "db".into(), ..Annotations::default() });
    Volume { id: "v".into(), annotations, node_id: "n".into(), ..Volume::default() }
}

#[test]
fn reports_lifecycle_but_not_progress() {
    let (mut state, mut volume) = (VolumeEvents::default(), volume());
    assert_eq!(apply(&mut state, None, &volume), ["create"]);
    let mut change = |edit: fn(&mut Volume)| {
        let previous = volume.clone();
        edit(&mut volume);
        apply(&mut state, Some(&previous), &volume).join(" ")
    };
    assert_eq!(change(|v| v.operation = Some(VolumeOperation::default())), "move_start");
    assert_eq!(change(|v| v.operation.as_mut().unwrap().progress = Some(Default::default())), "");
    assert_eq!(
        change(|v| v.end_operation(VolumePhase::Failed, "disk full", UnixTime::EPOCH)),
        "move_end"
    );
    assert_eq!(change(|v| v.set_condition(VolumeCondition::Missing)), "unavailable");
    assert_eq!(change(|v| v.size_bytes = 1), "");
    assert_eq!(change(|v| (v.generation, v.node_id) = (2, String::new())), "abandon");
    assert_eq!(change(|v| v.pending_delete = true), "remove");
    assert_eq!(change(|v| v.retained.clear()), "");
}

#[test]
fn reports_volumes_of_lost_node() {
    let mut state = VolumeEvents::default();
    apply(&mut state, None, &volume());
    let node = |id: &str, state: NodeState| {
        let status = Some(NodeStatus { state: state.into(), ..NodeStatus::default() });
        Node { id: id.into(), status, ..Node::default() }
    };
    for (id, expected) in [("n", "unavailable"), ("other", "")] {
        let (ready, down) = (node(id, NodeState::NodeReady), node(id, NodeState::NodeDown));
        assert_eq!(apply(&mut state, Some(&ready), &down).join(" "), expected);
    }
}

#[test]
fn reports_empty_volume_once_and_only_for_replacement() {
    let mounts = vec![mount::parse_csv("src=cache,target=/c").unwrap()];
    let container = Some(ContainerSpec { mounts, ..ContainerSpec::default() });
    let task_spec = Some(TaskSpec { container, ..TaskSpec::default() });
    let spec = Some(ServiceSpec { task: task_spec.clone(), ..ServiceSpec::default() });
    let mut state = VolumeEvents::default();
    apply(&mut state, None, &Service { id: "s".into(), spec, ..Service::default() });
    assert_eq!(state.take_changed_selectors().unwrap()[0].service_id, "s");
    assert_eq!(state.take_changed_selectors(), None);
    let task = |slot, created_index| Task {
        service_id: "s".into(),
        node_id: "n".into(),
        slot,
        spec: task_spec.clone().map(Into::into),
        meta: Some(Meta { created_index, ..Meta::default() }),
        status: Some(TaskStatus {
            state: TaskState::Running.into(),
            created_volumes: vec!["cache".into()],
            ..TaskStatus::default()
        }),
        ..Task::default()
    };
    assert!(apply(&mut state, None, &task(1, 1)).is_empty());
    assert!(apply(&mut state, None, &task(2, 2)).is_empty());
    assert_eq!(apply(&mut state, None, &task(1, 3)), ["recreate"]);
    assert!(apply(&mut state, Some(&task(1, 3)), &task(1, 3)).is_empty());
}
