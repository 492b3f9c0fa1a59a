//! Tests for restart policies and backoff.

use std::time::Duration;

use super::*;

const NEVER: RestartPolicy =
    RestartPolicy { condition: 2, delay: None, max_attempts: 0, window: None };
const ON_FAILURE: RestartPolicy =
    RestartPolicy { condition: 1, delay: None, max_attempts: 0, window: None };

fn world_with_one_replica(policy: Option<RestartPolicy>) -> World {
    let mut world = World::new(&["a"]);
    world.create_service("web", 1, |s| task_template(s).restart = policy);
    world.converge();
    world
}

/// Reports the service's task as terminated with `state` and runs the passes.
fn terminate_task(world: &mut World, state: TaskState) -> Plan {
    let task = world.active_tasks("web").remove(0);
    world.report_state(&task.id, state);
    world.run_passes()
}

#[test]
fn replaces_terminated_task_after_delay() {
    let mut world = world_with_one_replica(None);
    let plan = terminate_task(&mut world, TaskState::Failed);
    let next = world.active_tasks("web").remove(0);
    assert_eq!((next.slot, next.desired_state()), (1, TaskState::Ready));
    assert_eq!(
        next.state(),
        TaskState::Assigned,
        "replacement should be prepared during the delay"
    );
    assert_eq!(plan.next_wakeup(), Some(world.now + 5 * SECOND));
    world.now += 5 * SECOND - Duration::from_nanos(1);
    world.run_passes();
    assert_eq!(world.active_tasks("web")[0].desired_state(), TaskState::Ready);
    world.now += Duration::from_nanos(1);
    world.run_passes();
    assert_eq!(world.active_tasks("web")[0].desired_state(), TaskState::Running);
}

#[test]
fn preparation_failures_honor_restart_delay() {
    let mut world = world_with_one_replica(None);
    terminate_task(&mut world, TaskState::Rejected);
    let plan = terminate_task(&mut world, TaskState::Rejected);
    assert_eq!(
        world.tasks("web").len(),
        2,
        "third task should wait for the second task's start time"
    );
    assert_eq!(plan.next_wakeup(), Some(world.now + 5 * SECOND));
    world.now += 5 * SECOND;
    world.run_passes();
    assert_eq!(world.tasks("web").len(), 3);
    world.advance_secs(5);
    assert_eq!(world.running_count("web"), 1);
}

#[test]
fn clock_skew_does_not_extend_restart_delay() {
    let mut world = world_with_one_replica(None);
    terminate_task(&mut world, TaskState::Failed);
    world.now = world.now - 3600 * SECOND;
    world.advance_secs(5);
    assert_eq!(world.running_count("web"), 1);
}

#[test]
fn restart_condition_selects_terminal_states() {
    for (policy, state, restarts) in [
        (None, TaskState::Complete, true),
        (Some(NEVER), TaskState::Failed, false),
        (Some(NEVER), TaskState::Complete, false),
        (Some(ON_FAILURE), TaskState::Complete, false),
        (Some(ON_FAILURE), TaskState::Failed, true),
        (Some(ON_FAILURE), TaskState::Rejected, true),
    ] {
        let mut world = world_with_one_replica(policy);
        terminate_task(&mut world, state);
        world.advance_secs(60);
        assert_eq!(world.active_tasks("web").len(), usize::from(restarts), "{policy:?} {state:?}");
        assert_eq!(world.tasks("web").len(), 1 + usize::from(restarts));
    }
}

#[test]
fn exhausted_slot_restarts_only_after_update() {
    let mut world = world_with_one_replica(Some(RestartPolicy { max_attempts: 2, ..ON_FAILURE }));
    for _ in 0..3 {
        assert_eq!(world.active_tasks("web").len(), 1);
        terminate_task(&mut world, TaskState::Failed);
        world.advance_secs(100);
    }
    assert_eq!(world.active_tasks("web").len(), 0);
    assert_eq!(world.tasks("web").len(), 3);
    world.update_service("web", |s| task_template(s).force_update += 1);
    world.advance_secs(100);
    assert_eq!(world.running_count("web"), 1);
}

/// Reports that the service's task has ended in a reboot, and runs the passes.
fn restart_node(world: &mut World) {
    let task = world.active_tasks("web").remove(0);
    world.report_state(&task.id, TaskState::Failed);
    world.edit::<Task>(&task.id, |task| {
        let status = task.status.get_or_insert_default();
        status.set_termination_reason(swarm_api::TerminationReason::NodeRestarted);
    });
    world.run_passes();
}

#[test]
fn node_restarts_do_not_displace_attempts_from_the_window() {
    let policy = RestartPolicy { max_attempts: 2, window: seconds(3600), ..ON_FAILURE };
    let mut world = world_with_one_replica(Some(policy));
    for _ in 0..2 {
        terminate_task(&mut world, TaskState::Failed);
        world.advance_secs(30);
        for _ in 0..3 {
            restart_node(&mut world);
            world.advance_secs(30);
        }
    }
    assert_eq!(world.running_count("web"), 1);

    terminate_task(&mut world, TaskState::Failed);
    world.advance_secs(7200);
    assert_eq!(world.active_tasks("web").len(), 0);
}

#[test]
fn node_restart_does_not_count_as_attempt() {
    let mut world = world_with_one_replica(Some(RestartPolicy { max_attempts: 1, ..ON_FAILURE }));
    for restart in 1..=4 {
        restart_node(&mut world);
        world.advance_secs(5);
        assert_eq!(world.running_count("web"), 1, "restart {restart}");
    }
    terminate_task(&mut world, TaskState::Failed);
    world.advance_secs(10);
    assert_eq!(world.running_count("web"), 1, "one attempt should remain");
}

#[test]
fn host_shutdown_defers_replacement_until_node_returns() {
    let mut world = world_with_one_replica(Some(RestartPolicy { max_attempts: 1, ..ON_FAILURE }));
    let set_shutting_down = |world: &World, value: bool| {
        world.edit::<Node>("a", |n| n.description.get_or_insert_default().shutting_down = value);
    };
    for _ in 0..3 {
        set_shutting_down(&world, true);
        terminate_task(&mut world, TaskState::Shutdown);
        let next = world.active_tasks("web").remove(0);
        assert_eq!((next.state(), next.restart_count), (TaskState::Pending, 0));
        set_shutting_down(&world, false);
        world.converge();
        assert_eq!(world.running_count("web"), 1);
    }
}

#[test]
fn ignores_attempts_outside_window() {
    let policy = RestartPolicy { max_attempts: 1, window: seconds(20), ..ON_FAILURE };
    let mut world = world_with_one_replica(Some(policy));
    for _ in 0..4 {
        terminate_task(&mut world, TaskState::Failed);
        world.advance_secs(30);
        assert_eq!(world.running_count("web"), 1);
    }
    terminate_task(&mut world, TaskState::Failed);
    world.advance_secs(10);
    terminate_task(&mut world, TaskState::Failed);
    world.advance_secs(60);
    assert_eq!(world.active_tasks("web").len(), 0);
}

#[test]
fn max_attempts_within_window_stops_crash_loop() {
    let mut world = world_with_one_replica(Some(RestartPolicy {
        max_attempts: 5,
        window: seconds(60),
        ..ON_FAILURE
    }));
    for restart in 1..=5 {
        terminate_task(&mut world, TaskState::Failed);
        world.advance_secs(6);
        assert_eq!(world.running_count("web"), 1, "restart {restart}");
    }
    terminate_task(&mut world, TaskState::Failed);
    world.advance_secs(600);
    assert_eq!(world.active_tasks("web").len(), 0);
}

/// Fails the service's task `count` times in a row, and returns the delay after each, in seconds.
fn delays_of_crash_loop(world: &mut World, count: usize) -> Vec<u64> {
    let mut delays = Vec::new();
    for _ in 0..count {
        let plan = terminate_task(world, TaskState::Failed);
        let delay = plan.next_wakeup().unwrap().saturating_duration_since(world.now).as_secs();
        delays.push(delay);
        world.advance_secs(delay as u32 + 1);
    }
    delays
}

#[test]
fn crash_loop_backs_off_and_stable_run_resets() {
    let mut world = world_with_one_replica(None);
    assert_eq!(delays_of_crash_loop(&mut world, 7), [5, 5, 10, 20, 30, 30, 30]);

    world.advance_secs(3600);
    assert_eq!(delays_of_crash_loop(&mut world, 1), [5]);
}

#[test]
fn explicit_delay_never_backs_off() {
    for delay in [1, 5, 120] {
        let policy = RestartPolicy { delay: seconds(delay), ..ON_FAILURE };
        let mut world = world_with_one_replica(Some(policy));
        assert_eq!(delays_of_crash_loop(&mut world, 6), [delay.unsigned_abs(); 6]);
    }
}

#[test]
fn task_history_has_hard_limit() {
    let mut world =
        world_with_one_replica(Some(RestartPolicy { max_attempts: 1_000_000, ..ON_FAILURE }));
    world.edit::<Cluster>("cluster", |c| c.spec.as_mut().unwrap().task_history_limit = -1);
    for _ in 0..110 {
        terminate_task(&mut world, TaskState::Failed);
        world.advance_secs(1000);
    }
    assert_eq!(world.tasks("web").len(), 100);
}

#[test]
fn replacement_waits_for_old_task_until_timeout() {
    let mut world = World::new(&["a"]);
    world.create_service("web", 1, with_cache_volume);
    world.converge();
    world.add_node("b");
    world.set_availability("a", NodeAvailability::Drain);
    world.run_passes();
    let next = world.active_tasks("web").pop().unwrap();
    assert_eq!(next.desired_state(), TaskState::Ready);
    world.report_state(&next.id, TaskState::Ready);
    let plan = world.run_passes();
    let limit = plan.next_wakeup().unwrap();
    assert_eq!(limit, world.now + 70 * SECOND);
    world.now = limit;
    world.run_passes();
    assert_eq!(world.active_tasks("web")[0].desired_state(), TaskState::Running);
}

#[test]
fn history_limit_depends_on_max_attempts() {
    // Each case: history limit, maximum attempts, and expected task count including the live task.
    for (limit, max_attempts, expected) in [(5, 0, 5), (2, 0, 2), (0, 0, 1), (5, 2, 3), (1, 7, 8)] {
        let window = seconds(1);
        let mut world = world_with_one_replica(Some(RestartPolicy {
            delay: seconds(0),
            max_attempts,
            window,
            ..ON_FAILURE
        }));
        world.edit::<Cluster>("cluster", |c| {
            c.spec.as_mut().unwrap().task_history_limit = limit;
        });
        for _ in 0..12 {
            terminate_task(&mut world, TaskState::Failed);
            world.advance_secs(1000);
        }
        let tasks = world.tasks("web");
        assert_eq!(tasks.len(), expected, "{limit} {max_attempts}");
        assert_eq!(tasks.iter().filter(|t| t.state() == TaskState::Running).count(), 1);
    }
}

#[test]
fn node_loss_reschedules_unless_restart_is_disabled() {
    let exhausted = RestartPolicy { max_attempts: 1, ..ON_FAILURE };
    for (policy, expected) in
        [(None, 1), (Some(ON_FAILURE), 1), (Some(exhausted), 1), (Some(NEVER), 0)]
    {
        for loss in ["down", "drained", "removed"] {
            let mut world = world_with_one_replica(policy);
            if policy == Some(exhausted) {
                // Use up the only attempt. A node loss is not a task failure, so the task is still
                // replaced.
                terminate_task(&mut world, TaskState::Failed);
                world.advance_secs(10);
            }
            world.add_node("b");
            match loss {
                "down" => world.set_node_state("a", NodeState::NodeDown),
                "drained" => world.set_availability("a", NodeAvailability::Drain),
                _ => world.remove::<Node>("a"),
            }
            world.converge();
            let mut live = world.active_tasks("web");
            // A task that gets no replacement is kept, in case its node returns.
            if loss == "down" && expected == 0 {
                assert_eq!(live.remove(0).node_id, "a");
            }
            assert_eq!(live.len(), expected, "{policy:?} {loss}");
            // No restart delay applies to a node loss.
            assert!(live.iter().all(|t| t.node_id == "b" && t.state() == TaskState::Running));
        }
    }
}

#[test]
fn restart_during_update_keeps_old_image_access() {
    use swarm_api::ImageAccess;

    let mut world = World::new(&["a"]);
    world.create_service("web", 2, |spec| {
        let (parallelism, delay) = (1, seconds(100_000));
        spec.update = Some(UpdateConfig { parallelism, delay, ..UpdateConfig::default() });
    });
    world.edit::<Service>("web", |service| {
        service.image_access.insert("app:1".into(), ImageAccess::Registry.into());
    });
    world.converge();
    world.set_image("web", "app:2");
    world.converge();
    let outdated = |world: &World| {
        world.active_tasks("web").into_iter().find(|task| task.spec_version == 1).unwrap()
    };
    let first = outdated(&world);
    world.report_state(&first.id, TaskState::Failed);
    world.advance_secs(60);
    let second = outdated(&world);
    assert_ne!(second.id, first.id);
    assert_eq!(second.image_access(), ImageAccess::Registry);
}
