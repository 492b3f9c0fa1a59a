//! Adoption of existing data, and the lifecycle of outdated copies.

use swarm_api::time::UnixTime;

use super::*;

const DAY_SECS: u32 = 24 * 3600;

fn copy_of(volume: &Volume, generation: u64) -> LocalVolume {
    LocalVolume {
        name: "data".into(),
        volume_id: volume.id.clone(),
        generation,
        ..Default::default()
    }
}

#[test]
fn adopts_the_best_unmanaged_volume() {
    // Each case: the nodes that are down, a constraint, and the expected owner. The volume on `c`
    // is the largest.
    for (down, constraint, owner) in [
        (&[][..], "node.id!=x", "c"),
        (&["c"], "node.id!=x", "b"),
        (&["b", "c"], "node.id!=x", "c"),
        (&["b", "c"], "node.id==a", "a"),
    ] {
        let mut world = World::new(&["a", "b", "c"]);
        for (node, size_bytes) in [("b", 1), ("c", 2)] {
            world.report_volume(
                node,
                LocalVolume { name: "data".into(), size_bytes, ..Default::default() },
            );
        }
        down.iter().for_each(|node| world.set_node_state(node, NodeState::NodeDown));
        world.create_service("db", 1, |s| {
            with_volume(s);
            constrain(s, constraint);
        });
        world.converge();
        assert_eq!(world.volume("data").node_id, owner);
        assert_eq!(world.running_count("db"), usize::from(!down.contains(&owner)));
    }
}

#[test]
fn scaling_to_one_adopts_the_running_task() {
    let mut world = World::new(&["a", "b", "c"]);
    world.create_service("db", 3, with_volume);
    world.converge();
    let first = world.active_tasks("db").remove(0);
    world.scale("db", 1);
    world.converge();
    world.assert_runs_on("db", &first.node_id);
    assert_eq!(world.active_tasks("db")[0].id, first.id);
}

#[test]
fn scaling_down_returns_to_the_owner() {
    for has_task_on_owner in [true, false] {
        let mut world = World::new(&["a", "b", "c"]);
        world.create_service("db", 3, with_volume);
        world.converge();
        let on_c = world.active_tasks("db").into_iter().find(|t| t.node_id == "c").unwrap();
        world.add_node("d");
        let owner = if has_task_on_owner { "c" } else { "d" };
        let volume =
            Volume { id: "v".into(), annotations: annotations("data"), ..Default::default() };
        world.create(Volume { node_id: owner.into(), generation: 1, ..volume });
        world.scale("db", 1);
        world.converge();
        world.assert_runs_on("db", owner);
        assert_eq!(world.active_tasks("db")[0].id == on_c.id, has_task_on_owner);
    }
}

#[test]
fn recovers_a_lost_volume_only_from_a_current_copy() {
    for (generation, is_adopted) in [(1, false), (2, true), (5, true)] {
        let mut world = world_with_db(|_| {});
        world.start_operation("data", Kind::Move, "b");
        world.converge();
        world.remove::<Node>("b");
        world.report_volume("c", copy_of(&world.volume("data"), generation));
        world.advance_secs(2 * DAY_SECS);
        let volume = world.volume("data");
        if is_adopted {
            world.assert_runs_on("db", "c");
            assert_eq!((volume.generation, volume.last_generation), (generation, generation));
        } else {
            assert!(world.pending_message("db").contains("which was removed"));
            let copies: Vec<_> =
                volume.retained.iter().map(|c| (c.node_id.as_str(), c.expired)).collect();
            assert_eq!(copies, [("a", false), ("c", false)]);
        }
    }
}

#[test]
fn missing_copy_is_retained_when_a_newer_one_replaces_it() {
    let mut world = world_with_db(|_| {});
    world.report_volume("c", copy_of(&world.volume("data"), 2));
    world.edit_volume("data", |volume| volume.set_condition(VolumeCondition::Missing));
    world.converge();
    let volume = world.volume("data");
    let copies: Vec<_> =
        volume.retained.iter().map(|c| (c.node_id.as_str(), c.generation)).collect();
    assert_eq!((volume.node_id.as_str(), copies), ("c", vec![("a", 1)]));
}

#[test]
fn outdated_copies_expire_and_removed_volumes_are_deleted() {
    let mut world = world_with_db(|_| {});
    world.start_operation("data", Kind::Move, "b");
    world.advance_secs(DAY_SECS - 1);
    assert!(!world.volume("data").retained[0].expired);
    world.advance_secs(1);
    assert!(world.volume("data").retained[0].expired);
    world.remove::<Service>("db");
    world.edit_volume("data", |volume| {
        volume.retire_current_copy(UnixTime::EPOCH);
        volume.pending_delete = true;
    });
    for (node, remaining) in [("a", 1), ("b", 0)] {
        world.remove::<Node>(node);
        world.converge();
        assert_eq!(world.store.view().count::<Volume>(), remaining);
    }
}

#[test]
fn lost_volume_is_not_claimed_by_an_excluded_node_or_an_implausible_generation() {
    let mut world = world_with_db(|spec| constrain(spec, "node.id!=c"));
    world.remove::<Node>("a");
    let volume = world.volume("data");
    world.report_volume("b", copy_of(&volume, u64::MAX));
    world.report_volume("c", copy_of(&volume, volume.generation));
    world.converge();
    assert_eq!(world.volume("data").node_id, "a");
    world.update_service("db", |spec| constrain(spec, "node.id!=x"));
    world.converge();
    assert_eq!(world.volume("data").node_id, "c");
}

#[test]
fn excluded_node_cannot_keep_a_volume_unmanaged() {
    let mut world = World::new(&["a", "b"]);
    let local = LocalVolume { name: "data".into(), external: true, ..Default::default() };
    world.report_volume("b", local);
    world.create_service("db", 1, |spec| {
        with_volume(spec);
        constrain(spec, "node.id==a");
    });
    world.converge();
    world.assert_runs_on("db", "a");
}

#[test]
fn oldest_of_too_many_outdated_copies_expire_early() {
    let mut world = world_with_db(|_| {});
    world.edit_volume("data", |volume| {
        for _ in 0..130 {
            volume.retire_current_copy(world.now);
            volume.generation = volume.allocate_generation();
            volume.node_id = "a".into();
        }
    });
    world.run_passes();
    let expired = world.volume("data").retained.into_iter().filter(|copy| copy.expired);
    assert_eq!(expired.map(|copy| copy.generation).collect::<Vec<_>>(), [1, 2]);
}

#[test]
fn recovers_a_move_that_was_committed_after_the_snapshot() {
    let mut world = world_with_db(|_| {});
    world.start_operation("data", Kind::Move, "b");
    world.edit_volume("data", |volume| volume.set_condition(VolumeCondition::Missing));
    world.converge_tasks();
    assert_eq!(world.phase("data"), VolumePhase::Failed);
    world.report_volume("b", copy_of(&world.volume("data"), 2));
    world.converge();
    world.assert_runs_on("db", "b");
    assert_eq!(world.volume("data").generation, 2);
}

#[test]
fn recovers_a_first_restore_that_was_committed_after_the_snapshot() {
    let mut world = World::new(&["a", "b"]);
    world.create(Volume { id: "v".into(), annotations: annotations("data"), ..Default::default() });
    world.start_operation("data", Kind::Restore, "b");
    world.edit_volume("data", |volume| {
        volume.end_operation(VolumePhase::Canceled, "canceled", UnixTime::EPOCH)
    });
    world.create_service("db", 1, with_volume);
    world.report_volume("b", copy_of(&world.volume("data"), 1));
    world.converge();
    world.assert_runs_on("db", "b");
}

#[test]
fn pending_task_names_the_copy_on_a_rejoined_node() {
    let mut world = world_with_db(|_| {});
    world.set_node_state("a", NodeState::NodeDown);
    world.report_volume("c", copy_of(&world.volume("data"), 1));
    world.converge();
    let message = world.pending_message("db");
    assert!(message.contains("node c reports a copy"), "{message}");
    assert!(message.ends_with("'swarmctl volume copy promote data COPY'"), "{message}");
    world.remove::<Node>("a");
    world.converge();
    world.assert_runs_on("db", "c");
}

#[test]
fn abandoned_volume_does_not_adopt_the_data_of_a_running_task() {
    let mut world = World::new(&["a", "b"]);
    world.create_service("db", 2, with_volume);
    world.converge();
    let unbound = world.active_tasks("db");
    let volume = Volume { id: "v".into(), annotations: annotations("data"), ..Default::default() };
    world.create(Volume { generation: 2, ..volume });
    world.scale("db", 1);
    world.converge();
    world.assert_runs_on("db", &world.volume("data").node_id);
    assert!(unbound.iter().all(|task| task.id != world.active_tasks("db")[0].id));
}

#[test]
fn worker_cannot_stop_the_task_by_reporting_a_copy() {
    for is_recovered in [false, true] {
        let mut world = world_with_db(|_| {});
        world.edit_volume("data", |volume| volume.recovered_generation = is_recovered.into());
        let volume = world.volume("data");
        let task_id = world.active_tasks("db")[0].id.clone();

        for generation in [volume.generation, volume.generation + 1] {
            world.report_volume("b", copy_of(&volume, generation));
            world.edit::<Node>("c", |node| {
                let volume_id = volume.id.clone();
                node.sealed_copies = vec![CopyRef { node_id: "c".into(), volume_id, generation }];
                node.set_inventory_status(InventoryStatus::Current);
            });
            world.converge();
            world.assert_runs_on("db", "a");
            assert_eq!(world.active_tasks("db")[0].id, task_id);
        }

        let retained = world.volume("data").retained;
        let copies: Vec<_> = retained.iter().map(|c| (c.node_id.as_str(), c.expired)).collect();
        assert_eq!(copies, [("c", false), ("b", false), ("c", false)]);
    }
}

#[test]
fn kept_copy_replaces_one_that_is_reported_missing_later() {
    let mut world = world_with_db(|_| {});
    world.report_volume("c", copy_of(&world.volume("data"), 2));
    world.converge();

    world.edit_volume("data", |volume| volume.set_condition(VolumeCondition::Missing));
    world.converge();

    let volume = world.volume("data");
    assert_eq!(volume.node_id, "c");
    assert_eq!(volume.promoted_from.map(|source| source.generation), Some(2));
}

#[test]
fn forgotten_copy_is_kept_although_its_generation_was_reused() {
    for moves_before_report in 1..=2 {
        let mut world = world_with_db(|_| {});
        for (index, node) in ["c", "a", "c"].into_iter().enumerate() {
            if index == moves_before_report {
                world.report_volume("b", copy_of(&world.volume("data"), 2));
                world.converge();
                assert!(world.volume("data").retained.iter().any(|copy| copy.is_kept));
            }
            world.start_operation("data", Kind::Move, node);
            world.converge();
        }
        world.advance_secs(2 * DAY_SECS);

        let retained = world.volume("data").retained;
        let unexpired = retained.iter().filter(|copy| !copy.expired);
        let nodes: Vec<_> = unexpired.map(|copy| copy.node_id.as_str()).collect();
        assert_eq!(nodes, ["b"], "after {moves_before_report} moves");
    }
}

#[test]
fn forgotten_copy_is_kept_although_a_higher_one_was_reported_first() {
    let mut world = world_with_db(|_| {});
    for (node, generation) in [("c", 3), ("b", 2)] {
        world.report_volume(node, copy_of(&world.volume("data"), generation));
        world.converge();
    }

    assert_eq!(world.volume("data").retained.iter().filter(|copy| copy.is_kept).count(), 2);
}

#[test]
fn no_copy_expires_until_a_revert_is_acknowledged() {
    let mut world = world_with_db(|_| {});
    world.set_node_label("c", swarm_api::volume::CLUSTER_REVERTED_LABEL, "b");
    let count_unexpired =
        |volume: swarm_api::Volume| volume.retained.iter().filter(|copy| !copy.expired).count();

    for node in ["b", "a", "b"] {
        world.start_operation("data", Kind::Move, node);
        world.converge();
    }
    world.advance_secs(2 * DAY_SECS);
    assert_eq!(count_unexpired(world.volume("data")), 3);

    world.edit::<Node>("c", |node| node.spec.as_mut().unwrap().annotations = None);
    world.advance_secs(3600);
    assert_eq!(count_unexpired(world.volume("data")), 0);
}

#[test]
fn copy_that_reverted_managers_have_forgotten_outlasts_moves() {
    let mut world = world_with_db(|_| {});
    world.report_volume("b", copy_of(&world.volume("data"), 2));
    world.converge();

    for node in ["b", "c", "a"] {
        world.start_operation("data", Kind::Move, node);
        world.converge();
    }
    world.advance_secs(2 * DAY_SECS);

    let volume = world.volume("data");
    let unexpired = volume.retained.iter().filter(|copy| !copy.expired);
    let copies: Vec<_> = unexpired.map(|copy| (copy.node_id.as_str(), copy.generation)).collect();
    assert_eq!(copies, [("b", 2)]);
    assert_eq!(volume.generation, 5, "the generation of the copy should have been skipped");
}

#[test]
fn sealed_copy_of_a_failed_move_expires_at_once() {
    let mut world = world_with_db(|_| {});
    world.start_operation("data", Kind::Move, "b");
    let volume_id = world.volume("data").id;
    world.edit::<Node>("b", |node| {
        let copy = CopyRef { node_id: "b".into(), volume_id: volume_id.clone(), generation: 2 };
        node.sealed_copies = vec![copy];
        node.set_inventory_status(InventoryStatus::Current);
    });
    world.run_passes();
    assert_eq!(world.volume("data").retained, []);

    world.report_stage("data", VolumeStage::Failed);
    world.run_passes();
    assert!(world.volume("data").retained[0].expired);
}

#[test]
fn new_volume_waits_for_the_inventories_after_a_recovery() {
    let mut world = World::new(&["a", "b"]);
    world.edit::<Node>("b", |node| node.set_inventory_status(InventoryStatus::Outdated));
    world.create_service("db", 1, with_volume);
    world.converge();
    assert!(world.pending_message("db").starts_with("node b has not reconnected"));

    world.report_volume("b", LocalVolume { name: "data".into(), ..Default::default() });
    world.edit::<Node>("b", |node| node.confirm_inventory(|_| true));
    world.converge();
    world.assert_runs_on("db", "b");
}

#[test]
fn running_task_continues_but_none_starts_while_inventories_are_awaited() {
    let mut world = world_with_db(|_| {});
    world.edit::<Node>("b", |node| node.set_inventory_status(InventoryStatus::Outdated));
    world.edit_volume("data", |volume| volume.awaits_inventories = true);
    world.converge();
    world.assert_runs_on("db", "a");

    world.report_state(&world.active_tasks("db")[0].id, TaskState::Failed);
    world.advance_secs(60);
    assert!(world.pending_message("db").contains("node b has not reconnected"));

    world.remove::<Node>("b");
    world.advance_secs(60);
    world.assert_runs_on("db", "a");
}
