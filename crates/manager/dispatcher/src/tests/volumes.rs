//! Volume assignments, and the volume fields of task statuses.

use swarm_api::assignment::Item;
use swarm_api::id::{Id, IdBuf};
use swarm_api::{
    BackupCredentials, BackupTarget, Cluster, LocalVolume, ManagerStatus, Volume, VolumeAssignment,
    VolumeOperation, VolumeOperationKind, VolumeProgress,
};
use swarm_orchestrator::task_status::record_task_statuses;
use swarm_orchestrator::testing::annotations;

use super::*;
use crate::assignments::affected::Affected;
use crate::assignments::{Scope, assignments_in_scope};

/// Returns a cluster in which node `b` restores a backup of `old` into volume `data` on node `a`.
fn world() -> World {
    let world = World::unversioned(&["a", "b", "c"]);
    world.edit::<Cluster>("cluster", |cluster| {
        cluster.backup_targets = vec![BackupTarget { name: "s3".into(), ..Default::default() }];
        let credentials = BackupCredentials { password: "secret".into(), ..Default::default() };
        cluster.keys.get_or_insert_default().backup_credentials.insert("s3".into(), credentials);
    });
    let operation = Some(VolumeOperation {
        kind: VolumeOperationKind::Restore.into(),
        node_id: "b".into(),
        target: "s3".into(),
        source_volume: "old".into(),
        ..VolumeOperation::default()
    });
    let (id, annotations, node_id) = ("v1".into(), annotations("data"), "a".into());
    world.create(Volume { id, annotations, node_id, operation, ..Volume::default() });
    world
}

fn assigned(world: &World, node: &str) -> Option<VolumeAssignment> {
    let key = AssignmentKey::Volume(IdBuf::new("v1"));
    match node_assignments(&world.store.view(), Id::new(node)).remove(&key)?.item? {
        Item::Volume(assignment) => Some(*assignment),
        _ => None,
    }
}

/// Returns the nodes that `change` affects, or `None` for all nodes.
fn affected_nodes(world: &World, change: impl FnOnce()) -> Option<Vec<String>> {
    let (mut commits, mut affected) = (world.store.subscribe(), Affected::default());
    change();
    let commit = commits.try_next().unwrap().unwrap();
    commit.changes.iter().for_each(|change| affected.record(&world.store.view(), change));
    Some(affected.nodes()?.into_iter().map(ToString::to_string).collect())
}

#[test]
fn only_the_operating_node_receives_the_repository() {
    let world = world();
    assert_eq!(assigned(&world, "a").unwrap().repository, None);
    assert_eq!(assigned(&world, "c"), None);
    let repository = assigned(&world, "b").unwrap().repository.unwrap();
    let password = swarm_ca::repository_password("secret", "volumes/old");
    assert_eq!(repository.credentials.unwrap().password, password);
}

#[test]
fn progress_and_inventory_changes_affect_no_node() {
    let world = world();
    let progress = |v: &mut Volume| {
        v.operation.as_mut().unwrap().progress = Some(VolumeProgress::default());
    };
    assert_eq!(affected_nodes(&world, || world.edit("v1", progress)), Some(vec![]));
    world.edit::<Node>("a", |node| node.manager_status = Some(ManagerStatus::default()));
    let inventory = |node: &mut Node| node.volumes.push(LocalVolume::default());
    assert_eq!(affected_nodes(&world, || world.edit("a", inventory)), Some(vec![]));
    let remove = |v: &mut Volume| (v.operation, v.pending_delete) = (None, true);
    assert_eq!(affected_nodes(&world, || world.edit("v1", remove)).unwrap(), ["a", "b"]);
    assert!(assigned(&world, "a").is_some() && assigned(&world, "b").is_none());
}

fn create_bound_task(world: &World) {
    let volumes = vec![world.store.view().get::<Volume>(Id::new("v1")).unwrap().binding()];
    let status = Some(TaskStatus { state: TaskState::Assigned.into(), ..TaskStatus::default() });
    world.create(Task { id: "t1".into(), node_id: "a".into(), volumes, status, ..Task::default() });
}

#[test]
fn volume_precedes_its_task() {
    let world = world();
    create_bound_task(&world);
    let scope = Scope { tasks: [IdBuf::new("t1")].into(), ..Scope::default() };
    let sent = assignments_in_scope(&world.store.view(), &world.get_node("a"), &scope);
    let expected = [AssignmentKey::Volume(IdBuf::new("v1")), AssignmentKey::Task(IdBuf::new("t1"))];
    assert!(sent.keys().eq(&expected));
}

#[tokio::test]
async fn limits_the_volume_fields_of_a_status() {
    let world = world();
    create_bound_task(&world);
    for (state, is_awaiting) in [(TaskState::Preparing, true), (TaskState::Running, false)] {
        let status = Some(TaskStatus {
            state: state.into(),
            awaiting_volumes: true,
            created_volumes: vec!["unmounted".into(); 1000],
            ..TaskStatus::default()
        });
        let update = TaskStatusUpdate { task_id: "t1".into(), status };
        record_task_statuses(&world.store, &clock(), &[(Id::new("a"), &update)]).await.unwrap();
        let stored = world.store.view().get::<Task>(Id::new("t1")).unwrap().status.clone().unwrap();
        assert_eq!((stored.awaiting_volumes, stored.created_volumes.len()), (is_awaiting, 0));
    }
}
