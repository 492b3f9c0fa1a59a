//! Automatic and explicit moves.

use super::*;

type Case = (&'static str, fn(&mut World));

#[test]
fn task_runs_until_the_final_copy() {
    let cases: [Case; 4] = [
        ("drain", |world| world.set_availability("a", NodeAvailability::Drain)),
        ("constraint", |world| world.update_service("db", |s| constrain(s, "node.id==b"))),
        ("node label", |world| world.set_node_label("a", "old", "1")),
        ("request", |world| world.start_operation("data", Kind::Move, "b")),
    ];
    for (name, event) in cases {
        println!("{name}");
        let mut world = world_with_db(|s| constrain(s, "node.labels.old!=1"));
        event(&mut world);
        world.run_passes();
        world.report_stage("data", VolumeStage::AwaitingStop);
        world.run_passes();
        assert_eq!(world.phase("data"), VolumePhase::Preparing, "replacement is not prepared");
        assert_eq!(world.running_nodes("db"), ["a"]);
        world.finalize("data");
        assert_eq!((world.running_count("db"), world.volume("data").node_id), (0, "a".into()));
        world.report_stage("data", VolumeStage::Finished);
        world.converge_tasks();
        world.assert_runs_on("db", "b");
        let volume = world.volume("data");
        assert_eq!((volume.generation, volume.condition()), (2, VolumeCondition::Present));
        assert_eq!((volume.retained[0].node_id.as_str(), volume.retained[0].generation), ("a", 1));
        world.advance_secs(60);
        assert_eq!(world.tasks("db").len(), 2);
        assert_ne!(world.update_state("db"), UpdateState::UpdatePaused);
    }
}

#[test]
fn node_retains_only_the_copy_of_its_latest_move() {
    let mut world = world_with_db(|_| {});
    let operate = |world: &mut World, kind, node: &str| {
        world.start_operation("data", kind, node);
        world.finalize("data");
        world.report_stage("data", VolumeStage::Finished);
        world.converge_tasks();
        let retained = world.volume("data").retained.into_iter().filter(|copy| !copy.expired);
        retained.map(|copy| format!("{}{}", copy.node_id, copy.generation)).collect::<Vec<_>>()
    };
    operate(&mut world, Kind::Move, "b");
    assert_eq!(operate(&mut world, Kind::Move, "a"), ["a1", "b2"]);
    assert_eq!(operate(&mut world, Kind::Move, "c"), ["b2", "a3"]);
    operate(&mut world, Kind::Move, "b");
    assert_eq!(operate(&mut world, Kind::Move, "a"), ["a3", "c4", "b5"]);
    // The copies before a restore or abandonment have data that the current copy lacks.
    operate(&mut world, Kind::Restore, "a");
    assert_eq!(operate(&mut world, Kind::Move, "b"), ["a3", "c4", "b5", "a6", "a7"]);
    world.abandon("data");
    world.edit_volume("data", |volume| {
        volume.node_id = "b".into();
        volume.set_condition(VolumeCondition::Present);
    });
    world.converge_tasks();
    assert_eq!(operate(&mut world, Kind::Move, "c"), ["a3", "c4", "b5", "a6", "a7", "b8", "b9"]);
}

#[test]
fn unsuccessful_move_leaves_the_task_on_the_current_copy() {
    let cases: [Case; 4] = [
        ("disk full", |world| world.report_stage("data", VolumeStage::Failed)),
        ("node b is down", |world| world.set_node_state("b", NodeState::NodeDown)),
        ("node b was removed", |world| world.remove::<Node>("b")),
        ("canceled", |world| {
            world.edit_volume("data", |v| {
                v.end_operation(VolumePhase::Canceled, "canceled", world.now)
            });
        }),
    ];
    for (error, event) in cases {
        for is_finalizing in [false, true] {
            println!("{error}, {is_finalizing}");
            let mut world = world_with_db(never_restart);
            let old = world.active_tasks("db").remove(0);
            world.start_operation("data", Kind::Move, "b");
            world.converge_tasks();
            if is_finalizing {
                world.finalize("data");
            }
            event(&mut world);
            world.converge();
            world.assert_runs_on("db", "a");
            assert_eq!(world.volume("data").history[0].error, error);
            assert_eq!(world.active_tasks("db")[0].id != old.id, is_finalizing);
        }
    }
}

#[test]
fn failed_automatic_move_restarts_the_task_and_retries_on_another_node() {
    let cases: [Case; 2] = [
        ("drain", |world| world.set_availability("a", NodeAvailability::Drain)),
        ("constraint", |world| world.update_service("db", |s| constrain(s, "node.id!=a"))),
    ];
    for (name, event) in cases {
        println!("{name}");
        let mut world = world_with_db(|_| {});
        event(&mut world);
        for (destination, delay) in [("b", 10), ("c", 20)] {
            world.finalize("data");
            world.report_stage("data", VolumeStage::Failed);
            world.converge_tasks();
            assert_eq!(world.running_nodes("db"), ["a"]);
            let message = world.pending_message("db");
            assert!(message.ends_with(&format!("to {destination} ended: disk full")), "{message}");
            assert_eq!(world.run_pass().next_wakeup(), Some(world.now + delay * SECOND));
            world.now += delay * SECOND;
        }
        world.advance_secs(60);
        world.assert_runs_on("db", "b");
        assert_ne!(world.update_state("db"), UpdateState::UpdatePaused);
    }
}

#[test]
fn unneeded_automatic_move_is_canceled() {
    for is_drain in [true, false] {
        let mut world = world_with_db(|_| {});
        let old = world.active_tasks("db").remove(0);
        for is_excluded in [true, false] {
            match (is_drain, is_excluded) {
                (true, true) => world.set_availability("a", NodeAvailability::Drain),
                (true, false) => world.set_availability("a", NodeAvailability::Active),
                (false, true) => world.update_service("db", |s| constrain(s, "node.id==b")),
                (false, false) => world.update_service("db", |s| task_template(s).placement = None),
            }
            world.converge_tasks();
        }
        assert_eq!(world.phase("data"), VolumePhase::Canceled);
        world.assert_runs_on("db", "a");
        assert_eq!(world.active_tasks("db")[0].id, old.id);
    }
}

#[test]
fn move_fails_if_it_cannot_complete() {
    let cases: [Case; 5] = [
        ("timed out waiting for node b", |world| world.finalize("data")),
        ("task db.1 cannot be scheduled", |world| {
            world.set_availability("b", NodeAvailability::Pause)
        }),
        ("node b is draining", |world| world.set_availability("b", NodeAvailability::Drain)),
        ("node b finished before", |world| world.report_stage("data", VolumeStage::Finished)),
        ("task db.1 failed on node b", |world| {
            world.run_passes();
            world.report_state(&world.active_tasks("db")[1].id, TaskState::Rejected);
        }),
    ];
    for (error, event) in cases {
        let mut world = world_with_db(|_| {});
        world.start_operation("data", Kind::Move, "b");
        event(&mut world);
        world.converge_tasks();
        if world.volume("data").operation.is_some() {
            world.now = world.run_pass().next_wakeup().unwrap();
            world.converge_tasks();
        }
        let operation = world.volume("data").history.remove(0);
        assert!(operation.error.starts_with(error), "{operation:?}");
        world.assert_runs_on("db", "a");
    }
}

#[test]
fn connected_volumes_move_together_to_a_node_that_suits_all_services() {
    let mut world = world_with_db(|s| add_mount(s, "src=logs"));
    world.create_service("shipper", 1, |s| {
        add_mount(s, "src=logs,ro");
        add_mount(s, "src=offsets");
        constrain(s, "node.id!=b");
    });
    world.converge();
    world.update_service("db", |s| constrain(s, "node.id!=a"));
    world.converge_tasks();
    let names = ["data", "logs", "offsets"];
    for name in names {
        assert_eq!(world.phase("data"), VolumePhase::Preparing);
        world.report_stage(name, VolumeStage::AwaitingStop);
        world.converge_tasks();
    }
    let owners = |world: &World| names.map(|name| world.volume(name).node_id);
    assert_eq!(world.phase("data"), VolumePhase::Finalizing);
    world.report_stage("data", VolumeStage::Finished);
    world.run_passes();
    assert_eq!(owners(&world), ["a"; 3]);
    world.converge();
    assert_eq!(owners(&world), ["c"; 3]);
    assert_eq!([world.running_nodes("db"), world.running_nodes("shipper")], [["c"], ["c"]]);
}

#[test]
fn volumes_on_different_nodes_are_gathered() {
    let mut world = world_with_db(|_| {});
    world.create_service("old", 1, |s| add_mount(s, "src=logs"));
    world.converge();
    world.remove::<Service>("old");
    world.edit_volume("logs", |volume| volume.size_bytes = 1 << 30);
    world.update_service("db", |s| add_mount(s, "src=logs"));
    world.advance_secs(60);
    world.assert_runs_on("db", "b");
    assert_eq!(world.volume("logs").generation, 1);
}

#[test]
fn unused_volume_moves_when_a_task_needs_it() {
    let mut world = world_with_db(|_| {});
    world.scale("db", 0);
    world.converge();
    world.set_availability("a", NodeAvailability::Drain);
    world.converge();
    assert!(world.volume("data").history.is_empty());
    world.scale("db", 1);
    world.converge();
    world.assert_runs_on("db", "b");
}

#[test]
fn drain_without_a_destination_keeps_the_task() {
    let mut world = world_with_db(|s| constrain(s, "node.id==a"));
    world.set_availability("a", NodeAvailability::Drain);
    world.advance_secs(60);
    assert_eq!(world.running_nodes("db"), ["a"]);
    assert!(
        world.pending_message("db").starts_with("volume data must move because node a is draining")
    );
}

#[test]
fn job_runs_again_only_if_the_move_interrupts_it() {
    for has_completed in [true, false] {
        let mut world = World::new(&["a"]);
        world.create_service("migrate", 1, |s| {
            with_volume(s);
            let mode = swarm_api::ReplicatedJobMode { max_concurrent: 1, total_completions: 1 };
            s.mode = Some(service_spec::Mode::ReplicatedJob(mode));
        });
        world.converge();
        world.add_node("b");
        world.start_operation("data", Kind::Move, "b");
        world.converge_tasks();
        if has_completed {
            world.complete_running_tasks("migrate");
        }
        world.converge();
        assert_eq!(world.volume("data").node_id, "b");
        assert_eq!(world.running_count("migrate"), usize::from(!has_completed));
    }
}

#[test]
fn task_that_completes_after_a_failed_move_does_not_run_again() {
    let mut world = world_with_db(|spec| {
        let condition = swarm_api::RestartCondition::OnFailure.into();
        set_restart_policy(spec, RestartPolicy { condition, ..Default::default() });
    });
    world.start_operation("data", Kind::Move, "b");
    world.converge_tasks();
    world.report_stage("data", VolumeStage::Failed);
    world.converge();
    world.advance_secs(60);
    world.complete_running_tasks("db");
    world.converge();
    assert_eq!(world.running_count("db"), 0);
}
