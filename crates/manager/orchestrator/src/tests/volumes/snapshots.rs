//! The capture of several volumes at one instant.

use swarm_api::SnapshotRef;
use swarm_api::snapshot_ref::Cause;
use swarm_api::stack::snapshots::CAPTURE_TIMEOUT;
use swarm_api::volume::RETENTION_PERIOD;

use super::*;

const VOLUMES: [&str; 2] = ["data", "files"];

/// Returns a cluster that has begun a snapshot of `data` on node `a` and `files` on node `b`.
fn world_in_snapshot() -> World {
    let mut world = world_with_db(|_| {});
    world.create_service("web", 1, |spec| {
        add_mount(spec, "src=files");
        constrain(spec, "node.id==b");
    });
    world.converge();

    for name in VOLUMES {
        world.edit_volume(name, |volume| {
            volume.operation = Some(VolumeOperation {
                id: "snapshot".into(),
                kind: Kind::Snapshot.into(),
                node_id: volume.node_id.clone(),
                generation: volume.allocate_generation(),
                snapshot: Some(SnapshotRef { volume_count: 2, ..SnapshotRef::default() }),
                ..VolumeOperation::default()
            });
        });
    }
    world
}

fn report(world: &mut World, names: &[&str], stage: VolumeStage) {
    for name in names {
        world.report_stage(name, stage);
    }
    world.run_passes();
}

fn copies(world: &World) -> [usize; 2] {
    VOLUMES.map(|name| world.volume(name).snapshots().count())
}

#[test]
fn nodes_freeze_together_and_thaw_only_when_all_have_finished() {
    let mut world = world_in_snapshot();
    let is_frozen = |world: &World| {
        VOLUMES.map(|name| {
            let volume = world.volume(name);
            volume.pending_snapshot().is_some_and(|snapshot| snapshot.captured_at.is_some())
        })
    };

    report(&mut world, &["data"], VolumeStage::AwaitingStop);
    assert_eq!(is_frozen(&world), [false; 2]);
    report(&mut world, &["files"], VolumeStage::AwaitingStop);
    report(&mut world, &["data"], VolumeStage::Finished);
    assert_eq!((is_frozen(&world), copies(&world)), ([true; 2], [0; 2]));
    report(&mut world, &["files"], VolumeStage::Finished);
    assert_eq!((is_frozen(&world), copies(&world)), ([false; 2], [1; 2]));
    assert_eq!([world.tasks("db").len(), world.tasks("web").len()], [1; 2], "no task stops");

    world.now += 2 * RETENTION_PERIOD;
    world.edit_volume("data", |volume| volume.size_bytes += 1);
    world.run_passes();
    assert_eq!(copies(&world), [1; 2]);
}

#[test]
fn failure_of_one_volume_leaves_no_copy_of_any() {
    let faults: [fn(&mut World); 3] = [
        |world| world.report_stage("files", VolumeStage::Failed),
        |world| world.set_node_state("b", NodeState::NodeDown),
        |world| {
            world.now += CAPTURE_TIMEOUT;
            world.report_stage("files", VolumeStage::Finished);
        },
    ];
    for fault in faults {
        let mut world = world_in_snapshot();
        report(&mut world, &VOLUMES, VolumeStage::AwaitingStop);
        report(&mut world, &["data"], VolumeStage::Finished);

        fault(&mut world);
        world.run_passes();

        assert_eq!(VOLUMES.map(|name| world.phase(name)), [VolumePhase::Failed; 2]);
        assert_eq!(copies(&world), [0; 2]);
    }
}

fn edit_snapshot(world: &World, change: impl Fn(&mut SnapshotRef) + Sync) {
    for name in VOLUMES {
        world.edit_volume(name, |volume| {
            change(volume.operation.as_mut().unwrap().snapshot.as_mut().unwrap());
        });
    }
}

#[test]
fn snapshot_fails_if_the_stack_has_another_revision_before_the_capture() {
    let mut world = world_in_snapshot();
    edit_snapshot(&world, |snapshot| snapshot.revision = 7);

    report(&mut world, &VOLUMES, VolumeStage::AwaitingStop);

    assert_eq!(VOLUMES.map(|name| world.phase(name)), [VolumePhase::Failed; 2]);
}

#[test]
fn upload_follows_the_capture_and_fails_with_any_of_its_nodes() {
    for lost in ["a", "b"] {
        let mut world = world_in_snapshot();
        edit_snapshot(&world, |snapshot| snapshot.set_cause(Cause::Backup));
        report(&mut world, &VOLUMES, VolumeStage::AwaitingStop);
        report(&mut world, &VOLUMES, VolumeStage::Finished);
        let kinds = VOLUMES.map(|name| world.volume(name).operation.unwrap().kind());
        assert_eq!((kinds, copies(&world)), ([Kind::Backup; 2], [0; 2]));

        world.set_node_state(lost, NodeState::NodeDown);
        world.run_passes();

        assert_eq!(VOLUMES.map(|name| world.phase(name)), [VolumePhase::Failed; 2]);
    }
}
