//! Standby copies: their placement, the schedule of refreshes, and failover.

use swarm_api::disk_pressure::Level;
use swarm_api::{DiskPressure, Standby};

use super::*;
use crate::volume::failover::{Obstacle, check_fencing};
use crate::volume::unavailable_reason;

/// Returns a cluster in which `db` runs on `a`, and has just completed a standby copy on `b`.
pub(super) fn world_with_standby(failover: &'static str) -> World {
    let mut world = world_with_db(|spec| set_standby(spec, failover));
    world.edit_volume("data", |volume| volume.set_condition(VolumeCondition::Present));
    world.converge();
    world.report_refresh("data", VolumeStage::Finished);
    world.converge();
    assert_eq!(standby(&world).node_id, "b");
    world
}

pub(super) fn standby(world: &World) -> Standby {
    *world.volume("data").standby.unwrap()
}

#[test]
fn refreshes_follow_the_interval_and_a_failure_keeps_the_copy() {
    let mut world = world_with_standby("manual");
    let captured_at = Some(world.now.into());
    world.advance_secs(9);
    assert_eq!(standby(&world).refresh, None);

    world.advance_secs(1);
    for delay in [10, 20, 40] {
        world.report_refresh("data", VolumeStage::Failed);
        world.converge();
        world.advance_secs(delay - 1);
        assert_eq!(standby(&world).refresh, None);
        world.advance_secs(1);
    }
    assert_eq!(standby(&world).captured_at, captured_at);
    assert_eq!(standby(&world).error, "the last refresh failed: disk full");

    // The copy has only the writes from before the start of its refresh.
    let started_at = Some(world.now.into());
    world.advance_secs(5);
    world.report_refresh("data", VolumeStage::Finished);
    world.converge();
    assert_eq!((standby(&world).captured_at, standby(&world).error.as_str()), (started_at, ""));
}

#[test]
fn copy_goes_only_to_nodes_that_the_service_may_use() {
    let mut world = world_with_standby("manual");
    world.update_service("db", |spec| constrain(spec, "node.id!=b"));
    world.converge();
    assert_eq!((standby(&world).node_id.as_str(), standby(&world).captured_at), ("c", None));

    world.update_service("db", |spec| constrain(spec, "node.id==a"));
    world.converge();
    assert_eq!((standby(&world).node_id.as_str(), standby(&world).refresh), ("", None));
    assert!(standby(&world).error.starts_with("no other active node"));
}

#[test]
fn lost_standby_node_is_replaced_after_a_delay() {
    let mut world = world_with_standby("manual");
    world.set_node_state("b", NodeState::NodeDown);
    world.advance_secs(599);
    assert_eq!(standby(&world).node_id, "b");

    world.advance_secs(1);
    assert_eq!(standby(&world).node_id, "c");
    world.assert_runs_on("db", "a");
}

#[test]
fn automatic_failover_waits_for_the_lease_and_keeps_the_old_copy() {
    let mut world = world_with_standby("auto");
    let source = standby(&world).generation;
    world.set_node_state("a", NodeState::NodeDown);
    world.advance_secs(16);
    assert_eq!(world.volume("data").node_id, "a");

    world.advance_secs(2);
    world.assert_runs_on("db", "b");
    assert_eq!(world.volume("data").promoted_from.unwrap().generation, source);

    world.edit_volume("data", |volume| volume.set_condition(VolumeCondition::Present));
    world.set_node_state("a", NodeState::NodeReady);
    world.advance_secs(3 * 24 * 3600);
    let retained = world.volume("data").retained;
    let kept: Vec<_> = retained.iter().filter(|copy| !copy.expired).collect();
    assert!(matches!(kept[..], [copy] if copy.node_id == "a" && copy.generation == 1), "{kept:?}");
    world.assert_runs_on("db", "b");
}

#[test]
fn running_failover_replaces_the_other_remedies() {
    let mut world = world_with_standby("auto");
    world.set_node_state("a", NodeState::NodeDown);
    world.advance_secs(5);

    let reason = unavailable_reason(&world.store.view(), &world.volume("data")).unwrap();
    assert!(reason.ends_with("wait for the node, or let the failover finish"), "{reason}");
}

#[test]
fn failover_fails_while_the_disk_of_the_standby_node_is_full() {
    let set_disk = |world: &World, level: Level| {
        let disk = DiskPressure { level: level.into(), available: "0 B left".into() };
        world.edit::<Node>("b", |node| node.status.as_mut().unwrap().disk = Some(disk.clone()));
    };
    let mut world = world_with_standby("auto");
    set_disk(&world, Level::Full);
    world.set_node_state("a", NodeState::NodeDown);
    world.advance_secs(20);
    assert!(standby(&world).error.contains("disk of its standby node b is full"));

    // The disk can also fill up after a failover has started.
    world.start_operation("data", Kind::Failover, "b");
    world.converge();
    assert_eq!(world.phase("data"), VolumePhase::Failed);
    assert_eq!(world.volume("data").node_id, "a");

    set_disk(&world, Level::Critical);
    world.advance_secs(61);
    world.assert_runs_on("db", "b");
}

#[test]
fn manual_failover_is_canceled_if_the_node_returns() {
    let mut world = world_with_standby("manual");
    world.set_node_state("a", NodeState::NodeDown);
    world.start_operation("data", Kind::Failover, "b");
    world.converge_tasks();
    world.now += SECOND;
    world.set_node_state("a", NodeState::NodeReady);
    world.advance_secs(30);

    assert_eq!(world.phase("data"), VolumePhase::Canceled);
    world.assert_runs_on("db", "a");
}

#[test]
fn writer_without_a_lease_is_unfenced_even_without_a_task_record() {
    let world = world_with_standby("manual");
    world.set_node_state("a", NodeState::NodeDown);
    for task in world.tasks("db") {
        world.remove::<Task>(&task.id);
    }

    let result = check_fencing(&world.store.view(), &world.volume("data"));
    assert!(matches!(result, Err(Obstacle::UnfencedService { .. })), "{result:?}");
}

#[test]
fn old_copy_is_still_kept_after_its_node_rejoins_with_a_new_id() {
    let mut world = world_with_standby("auto");
    world.set_node_state("a", NodeState::NodeDown);
    world.advance_secs(30);
    world.edit_volume("data", |volume| volume.set_condition(VolumeCondition::Present));
    world.remove::<Node>("a");
    world.converge();

    world.add_node("d");
    let volume_id = world.volume("data").id;
    let local = LocalVolume { name: "data".into(), volume_id, generation: 1, ..Default::default() };
    world.report_volume("d", local);
    world.advance_secs(3 * 24 * 3600);

    let retained = world.volume("data").retained;
    assert!(retained.iter().any(|copy| copy.node_id == "d" && !copy.expired), "{retained:?}");
}

#[test]
fn automatic_failover_is_canceled_if_the_node_returns() {
    let mut world = world_with_standby("auto");
    world.set_node_state("a", NodeState::NodeDown);
    world.advance_secs(10);
    world.set_node_state("a", NodeState::NodeReady);
    world.advance_secs(30);

    assert_eq!(world.phase("data"), VolumePhase::Canceled);
    world.assert_runs_on("db", "a");
}

#[test]
fn failover_is_not_automatic_unless_it_is_safe() {
    type Prepare = fn(&mut World);
    let cases: [(&str, Prepare, &str); 5] = [
        ("manual", |_| {}, ""),
        ("auto", |world| world.advance_secs(56), "max-loss is 1m10s"),
        ("auto", |world| world.set_availability("b", NodeAvailability::Pause), "is not active"),
        ("auto", |world| world.set_node_state("b", NodeState::NodeDown), "b is not ready"),
        ("auto", |world| world.create_service("web", 1, with_volume), "web.1 is not a singleton"),
    ];

    for (failover, prepare, expected) in cases {
        let mut world = world_with_standby(failover);
        prepare(&mut world);
        world.converge();
        world.set_node_state("a", NodeState::NodeDown);
        world.advance_secs(120);

        let error = standby(&world).error;
        assert!(error.contains(expected), "{error}");
        assert_eq!(
            (world.volume("data").node_id.as_str(), world.volume("data").operation),
            ("a", None)
        );
    }
}

#[test]
fn rejected_copy_leaves_the_volume_on_its_node() {
    let mut world = world_with_standby("auto");
    world.set_node_state("a", NodeState::NodeDown);
    world.run_passes();
    world.report_stage("data", VolumeStage::Failed);
    world.advance_secs(30);
    assert!(standby(&world).error.ends_with("the last attempt failed: disk full"));

    world.set_node_state("a", NodeState::NodeReady);
    world.advance_secs(60);
    world.assert_runs_on("db", "a");
}

#[test]
fn copy_outlives_its_service_while_the_volume_is_unavailable() {
    let mut world = world_with_standby("manual");
    world.set_node_state("a", NodeState::NodeDown);
    world.remove::<Service>("db");
    world.advance_secs(3 * 24 * 3600);
    assert!(standby(&world).captured_at.is_some());

    world.set_node_state("a", NodeState::NodeReady);
    world.converge();
    assert_eq!(world.volume("data").standby, None);
}
