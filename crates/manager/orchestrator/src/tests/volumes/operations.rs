//! Backups, verifications and restores.

use super::*;

#[test]
fn backup_stops_all_users_and_restarts_them_immediately() {
    for (stage, availability) in [
        (VolumeStage::Finished, NodeAvailability::Active),
        (VolumeStage::Failed, NodeAvailability::Active),
        (VolumeStage::Finished, NodeAvailability::Pause),
    ] {
        let mut world = world_with_db(never_restart);
        world.create_service("agent", 0, |s| {
            as_global(s);
            with_volume(s);
        });
        world.converge();
        world.set_availability("a", availability);
        world.start_operation("data", Kind::Backup, "a");
        world.finalize("data");
        assert_eq!(world.running_nodes("agent"), ["b", "c"]);
        assert_eq!(world.pending_message("db"), "waiting for the backup of volume data");
        world.report_stage("data", stage);
        world.converge();
        world.assert_runs_on("db", "a");
        let status = world.volume("data").backup.unwrap();
        let expected = if stage == VolumeStage::Failed { ("", "disk full") } else { ("s3", "") };
        assert_eq!((status.target.as_str(), status.error.as_str()), expected);
    }
}

#[test]
fn online_backup_and_verification_do_not_stop_the_task() {
    let mut world = world_with_db(|_| {});
    for kind in [Kind::Backup, Kind::Verify] {
        world.start_operation("data", kind, "a");
        world.converge();
        assert_eq!(world.phase("data"), VolumePhase::Succeeded);
    }
    assert_eq!(world.tasks("db").len(), 1);
    assert_eq!(world.volume("data").backup.unwrap().verified_at, Some(world.now.into()));
}

#[test]
fn verification_protects_its_backup_unless_it_has_shrunk() {
    let mut world = world_with_db(|_| {});
    for (id, shrunk_from_bytes) in [("complete", 0), ("shrunk", 100)] {
        world.start_operation("data", Kind::Verify, "a");
        let backup = swarm_api::Backup { id: id.into(), shrunk_from_bytes, ..Default::default() };
        world.edit_volume("data", |volume| {
            let progress = volume.operation.as_mut().unwrap().progress.get_or_insert_default();
            progress.set_stage(VolumeStage::Finished);
            progress.backup = Some(backup.clone());
        });
        world.run_passes();
        assert_eq!(world.phase("data"), VolumePhase::Succeeded);
        assert_eq!(world.volume("data").verified_backup_id, "complete");
    }
}

#[test]
fn drain_waits_for_a_backup_and_cancels_a_verification() {
    for (kind, outcome) in
        [(Kind::Backup, VolumePhase::Succeeded), (Kind::Verify, VolumePhase::Canceled)]
    {
        let mut world = world_with_db(|_| {});
        world.start_operation("data", kind, "a");
        world.set_availability("a", NodeAvailability::Drain);
        world.converge_tasks();
        world.converge();
        assert_eq!(world.volume("data").history[0].phase(), outcome);
        world.assert_runs_on("db", "b");
    }
}

#[test]
fn restore_commits_only_after_the_task_has_stopped() {
    let mut world = world_with_db(never_restart);
    world.start_operation("data", Kind::Restore, "a");
    world.converge_tasks();
    world.report_stage("data", VolumeStage::Finished);
    world.run_passes();
    assert_eq!(
        (world.phase("data"), world.volume("data").generation),
        (VolumePhase::Finalizing, 1)
    );
    world.converge_tasks();
    world.assert_runs_on("db", "a");
    assert_eq!(world.volume("data").generation, 2);
}

#[test]
fn restore_replaces_the_copy_on_a_lost_node() {
    let mut world = world_with_db(|_| {});
    world.set_node_state("a", NodeState::NodeDown);
    world.converge();
    world.start_operation("data", Kind::Restore, "c");
    world.converge();
    world.set_node_state("a", NodeState::NodeReady);
    world.converge();
    world.assert_runs_on("db", "c");
    assert_eq!(world.volume("data").retained[0].node_id, "a");
}

#[test]
fn failed_first_restore_does_not_yield_an_empty_volume() {
    let mut world = World::new(&["a"]);
    world.create(Volume { id: "v".into(), annotations: annotations("data"), ..Default::default() });
    world.start_operation("data", Kind::Restore, "a");
    world.create_service("db", 1, with_volume);
    world.converge_tasks();
    world.report_stage("data", VolumeStage::Failed);
    world.converge();
    assert!(world.pending_message("db").starts_with("volume data has no data"));
    world.abandon("data");
    world.converge();
    world.assert_runs_on("db", "a");
}

#[test]
fn abandoning_restarts_a_running_task() {
    let mut world = world_with_db(never_restart);
    world.abandon("data");
    world.converge();
    world.assert_runs_on("db", &world.volume("data").node_id);
    assert_eq!(world.tasks("db").len(), 2);
}

#[test]
fn task_that_must_not_restart_is_not_repeated_on_the_new_copy() {
    use swarm_api::RestartCondition;
    for (condition, state, runs_again) in [
        (RestartCondition::None, TaskState::Failed, false),
        (RestartCondition::OnFailure, TaskState::Complete, false),
        (RestartCondition::OnFailure, TaskState::Failed, true),
    ] {
        for kind in [Kind::Move, Kind::Restore] {
            let mut world = world_with_db(|s| {
                set_restart_policy(
                    s,
                    RestartPolicy { condition: condition.into(), ..Default::default() },
                );
            });
            let old = world.active_tasks("db").remove(0);
            world.start_operation("data", kind, "b");
            world.converge_tasks();
            world.report_state(&old.id, state);
            world.advance_secs(60);
            assert_eq!(world.volume("data").node_id, "b");
            assert_eq!(world.running_count("db"), usize::from(runs_again), "{condition:?}");
        }
    }
}

#[test]
fn crashed_task_restarts_on_the_current_copy_while_data_is_copied() {
    for (kind, node) in [(Kind::Move, "b"), (Kind::Restore, "b"), (Kind::Restore, "a")] {
        let mut world = world_with_db(|_| {});
        world.start_operation("data", kind, node);
        world.converge_tasks();
        for _ in 0..2 {
            world.report_state(&world.active_tasks("db")[0].id, TaskState::Failed);
            world.converge_tasks();
            assert_eq!(world.running_count("db"), 0, "the restart delay should apply");
            world.now += 30 * SECOND;
            world.converge_tasks();
            assert_eq!(world.running_nodes("db"), ["a"]);
            let tasks = world.active_tasks("db");
            assert_eq!(tasks.iter().map(|t| t.volumes[0].generation).collect::<Vec<_>>(), [1, 2]);
            assert_eq!(world.phase("data"), VolumePhase::Preparing);
        }
        world.converge();
        world.assert_runs_on("db", node);
        assert_eq!(world.volume("data").generation, 2);
    }
}

#[test]
fn restore_fails_if_its_new_volume_appears_on_the_node() {
    let mut world = World::new(&["a"]);
    world.create(Volume { id: "v".into(), annotations: annotations("data"), ..Default::default() });
    world.start_operation("data", Kind::Restore, "a");
    world.edit_volume("data", |volume| volume.operation.as_mut().unwrap().create_only = true);
    world.finalize("data");

    world.report_volume("a", LocalVolume { name: "data".into(), ..Default::default() });
    world.report_stage("data", VolumeStage::Finished);
    world.converge_tasks();
    assert_eq!(world.phase("data"), VolumePhase::Failed);
}
