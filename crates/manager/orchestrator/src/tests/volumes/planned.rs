//! Planned events lose no writes: the last refresh of a shutdown, and the failovers that wait.

use swarm_api::{Cluster, ClusterUpgrade, LastRefresh, NodeInstall, NodeRole};

use super::standby::{standby, world_with_standby};
use super::*;

const DAY_SECS: u32 = 24 * 3600;

fn set_shutting_down(world: &World, value: bool) {
    world.edit::<Node>("a", |node| node.description.get_or_insert_default().shutting_down = value);
}

/// Announces the shutdown of `a`, and stops its task.
fn shut_down(world: &mut World) {
    set_shutting_down(world, true);
    world.converge();
    assert_eq!(standby(world).last_refresh(), LastRefresh::NotDue, "the task can still write");

    world.report_state(&world.active_tasks("db")[0].id, TaskState::Shutdown);
    world.converge();
}

fn end_refresh(world: &mut World, stage: VolumeStage) {
    world.report_refresh("data", stage);
    world.converge();
}

fn set_installing(world: &World, node_ids: &[&str]) {
    let install = |id: &&str| NodeInstall { node_id: (*id).into(), ..NodeInstall::default() };
    let installs = node_ids.iter().map(install).collect();
    let upgrade = ClusterUpgrade { installs, ..ClusterUpgrade::default() };
    world.edit::<Cluster>("cluster", |cluster| cluster.upgrade = Some(upgrade.clone()));
}

/// Makes all three nodes managers, and records that those in `restarted` start a second from now.
fn restart_managers(world: &mut World, restarted: &[&str]) {
    world.now += SECOND;
    let now = world.now;
    for id in ["a", "b", "c"] {
        world.edit::<Node>(id, |node| {
            node.set_role(NodeRole::Manager);
            if restarted.contains(&id) {
                node.status.as_mut().unwrap().daemon_started_at = Some(now.into());
            }
        });
    }
}

/// Takes `a` down, and asserts that the volume still waits for it after `seconds`.
#[track_caller]
fn assert_waits(world: &mut World, seconds: u32, reason: &str) {
    world.set_node_state("a", NodeState::NodeDown);
    world.advance_secs(seconds);

    let volume = world.volume("data");
    assert_eq!((volume.node_id.as_str(), volume.operation), ("a", None));
    let error = standby(world).error;
    assert!(error.contains(reason) && error.contains("swarmctl volume failover data"), "{error}");
}

fn has_kept_copy(world: &World) -> bool {
    world.volume("data").retained.iter().any(|copy| copy.is_kept)
}

#[test]
fn failover_after_the_last_refresh_loses_nothing() {
    let mut world = world_with_standby("auto");
    shut_down(&mut world);
    end_refresh(&mut world, VolumeStage::Finished);

    // The age of the copy is irrelevant, even beyond max-loss.
    world.advance_secs(100);
    world.set_node_state("a", NodeState::NodeDown);
    world.advance_secs(30);

    world.assert_runs_on("db", "b");
    assert_eq!(world.volume("data").history[0].reason, "node a is down; no writes are lost");
    assert!(!has_kept_copy(&world));
}

#[test]
fn refresh_from_before_the_stop_is_not_the_last_one() {
    let mut world = world_with_standby("auto");
    world.advance_secs(10);
    let earlier = standby(&world).refresh.unwrap();

    shut_down(&mut world);
    assert_ne!(standby(&world).refresh.unwrap().id, earlier.id);
}

#[test]
fn shutdown_without_a_last_refresh_waits_for_the_node() {
    type Shutdown = fn(&mut World);
    let cases: [(Shutdown, LastRefresh); 4] = [
        // The power goes off before the task has stopped, or during the refresh.
        (|world| set_shutting_down(world, true), LastRefresh::NotDue),
        (shut_down, LastRefresh::Running),
        (
            |world| {
                shut_down(world);
                end_refresh(world, VolumeStage::Failed);
            },
            LastRefresh::Failed,
        ),
        (
            |world| {
                world.set_node_state("b", NodeState::NodeDown);
                shut_down(world);
                world.set_node_state("b", NodeState::NodeReady);
            },
            LastRefresh::Failed,
        ),
    ];

    for (shutdown, expected) in cases {
        let mut world = world_with_standby("auto");
        shutdown(&mut world);
        assert_eq!(standby(&world).last_refresh(), expected);
        assert_waits(&mut world, DAY_SECS, "node a was shut down");

        set_shutting_down(&world, false);
        world.set_node_state("a", NodeState::NodeReady);
        world.advance_secs(30);
        world.assert_runs_on("db", "a");
    }
}

#[test]
fn last_refresh_counts_only_until_the_node_returns() {
    let mut world = world_with_standby("auto");
    shut_down(&mut world);
    end_refresh(&mut world, VolumeStage::Finished);
    set_shutting_down(&world, false);
    world.advance_secs(6);
    world.assert_runs_on("db", "a");

    world.set_node_state("a", NodeState::NodeDown);
    world.advance_secs(30);
    world.assert_runs_on("db", "b");
    assert!(has_kept_copy(&world));
}

#[test]
fn stopped_daemon_is_awaited_until_a_user_fails_over() {
    let mut world = world_with_standby("auto");
    world.edit::<Node>("a", |node| node.description.get_or_insert_default().daemon_stopping = true);
    assert_waits(&mut world, DAY_SECS, "node a has stopped its daemon");

    world.start_operation("data", Kind::Failover, "b");
    world.advance_secs(30);
    world.assert_runs_on("db", "b");
    assert!(has_kept_copy(&world));
}

#[test]
fn reason_for_the_wait_disappears_when_the_node_returns() {
    let mut world = world_with_standby("auto");
    set_installing(&world, &["a"]);
    assert_waits(&mut world, 1, "node a is being upgraded");

    world.set_node_state("a", NodeState::NodeReady);
    world.converge();
    assert_eq!(standby(&world).error, "");
}

#[test]
fn node_is_awaited_while_it_installs_an_upgrade() {
    let mut world = world_with_standby("auto");
    set_installing(&world, &["a"]);
    assert_waits(&mut world, 1200, "node a is being upgraded");

    set_installing(&world, &["c"]);
    world.advance_secs(30);
    world.assert_runs_on("db", "b");
}

#[test]
fn node_gets_ten_minutes_after_a_cold_start() {
    let mut world = world_with_standby("auto");
    restart_managers(&mut world, &["b", "c"]);
    assert_waits(&mut world, 599, "node a gets 10m");

    world.advance_secs(2);
    world.assert_runs_on("db", "b");
}

#[test]
fn cold_start_ends_a_failover_from_before_the_power_cut() {
    let mut world = world_with_standby("auto");
    world.set_node_state("a", NodeState::NodeDown);
    world.advance_secs(5);
    assert!(world.volume("data").operation.is_some());

    restart_managers(&mut world, &["b", "c"]);
    assert_waits(&mut world, 300, "node a gets 10m");
}

#[test]
fn other_restarts_of_managers_do_not_delay_a_failover() {
    type Restart = fn(&mut World);
    let cases: [Restart; 2] = [
        |world| restart_managers(world, &["c"]),
        |world| {
            restart_managers(world, &["a", "b", "c"]);
            world.advance_secs(10);
            end_refresh(world, VolumeStage::Finished);
        },
    ];

    for restart in cases {
        let mut world = world_with_standby("auto");
        restart(&mut world);
        world.set_node_state("a", NodeState::NodeDown);
        world.advance_secs(30);
        world.assert_runs_on("db", "b");
    }
}
