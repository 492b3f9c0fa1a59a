//! When, and how often, a task is replaced that has ended.

use super::*;

const NEVER: RestartPolicy =
    RestartPolicy { condition: 2, delay: None, max_attempts: 0, window: None };
const ON_FAILURE: RestartPolicy =
    RestartPolicy { condition: 1, delay: None, max_attempts: 0, window: None };

fn one(policy: Option<RestartPolicy>) -> World {
    let mut world = World::new(&["a"]);
    world.service("web", 1, |s| template(s).restart = policy);
    world.live_on();
    world
}

fn end(world: &mut World, state: TaskState) -> Plan {
    let task = world.live("web").remove(0);
    world.report(&task.id, state);
    world.rest()
}

#[test]
fn an_ended_task_is_replaced_in_its_slot_after_the_delay() {
    let mut world = one(None);
    let plan = end(&mut world, TaskState::Failed);
    let next = world.live("web").remove(0);
    assert_eq!((next.slot, next.desired_state()), (1, TaskState::Ready));
    assert_eq!(next.state(), TaskState::Assigned, "it is prepared while it waits");
    assert_eq!(plan.wake_at(), Some(world.now + 5 * SECOND));
    world.now += 5 * SECOND - 1;
    world.rest();
    assert_eq!(world.live("web")[0].desired_state(), TaskState::Ready);
    world.now += 1;
    world.rest();
    assert_eq!(world.live("web")[0].desired_state(), TaskState::Running);
}

#[test]
fn a_task_that_cannot_even_be_prepared_is_replaced_no_faster_than_its_delay() {
    let mut world = one(None);
    end(&mut world, TaskState::Rejected);
    let plan = end(&mut world, TaskState::Rejected);
    assert_eq!(world.tasks("web").len(), 2, "no third one before the second was to start");
    assert_eq!(plan.wake_at(), Some(world.now + 5 * SECOND));
    world.now += 5 * SECOND;
    world.rest();
    assert_eq!(world.tasks("web").len(), 3);
    world.wait(5);
    assert_eq!(world.running("web"), 1);
}

#[test]
fn a_restart_waits_no_longer_because_the_last_leaders_clock_was_ahead() {
    let mut world = one(None);
    end(&mut world, TaskState::Failed);
    world.now -= 3600 * SECOND;
    world.wait(5);
    assert_eq!(world.running("web"), 1);
}

#[test]
fn the_condition_says_which_ends_call_for_a_restart() {
    for (policy, state, restarts) in [
        (None, TaskState::Complete, true),
        (Some(NEVER), TaskState::Failed, false),
        (Some(NEVER), TaskState::Complete, false),
        (Some(ON_FAILURE), TaskState::Complete, false),
        (Some(ON_FAILURE), TaskState::Failed, true),
        (Some(ON_FAILURE), TaskState::Rejected, true),
    ] {
        let mut world = one(policy);
        end(&mut world, state);
        world.wait(60);
        assert_eq!(world.live("web").len(), usize::from(restarts), "{policy:?} {state:?}");
        assert_eq!(world.tasks("web").len(), 1 + usize::from(restarts));
    }
}

#[test]
fn a_slot_that_gave_up_stays_dead_until_the_next_update() {
    let mut world = one(Some(RestartPolicy { max_attempts: 2, ..ON_FAILURE }));
    for _ in 0..3 {
        assert_eq!(world.live("web").len(), 1);
        end(&mut world, TaskState::Failed);
        world.wait(100);
    }
    assert_eq!(world.live("web").len(), 0);
    assert_eq!(world.tasks("web").len(), 3);
    world.update("web", |s| template(s).force_update += 1);
    world.wait(100);
    assert_eq!(world.running("web"), 1);
}

#[test]
fn a_restart_of_its_node_is_no_failure_of_a_task() {
    let mut world = one(Some(RestartPolicy { max_attempts: 1, ..ON_FAILURE }));
    for restart in 1..=4 {
        let task = world.live("web").remove(0);
        world.report(&task.id, TaskState::Failed);
        world.edit::<Task>(&task.id, |t| {
            t.status.get_or_insert_default().set_end_reason(swarm_api::EndReason::NodeRestarted);
        });
        world.rest();
        world.wait(5);
        assert_eq!(world.running("web"), 1, "restart {restart}");
    }
    end(&mut world, TaskState::Failed);
    world.wait(10);
    assert_eq!(world.running("web"), 1, "its one attempt");
}

#[test]
fn attempts_outside_the_window_are_forgiven() {
    let policy = RestartPolicy { max_attempts: 1, window: seconds(20), ..ON_FAILURE };
    let mut world = one(Some(policy));
    for _ in 0..4 {
        end(&mut world, TaskState::Failed);
        world.wait(30);
        assert_eq!(world.running("web"), 1);
    }
    end(&mut world, TaskState::Failed);
    world.wait(10);
    end(&mut world, TaskState::Failed);
    world.wait(60);
    assert_eq!(world.live("web").len(), 0);
}

#[test]
fn a_window_that_holds_all_attempts_at_their_delay_ends_a_crash_loop() {
    let mut world = one(Some(RestartPolicy { max_attempts: 5, window: seconds(60), ..ON_FAILURE }));
    for restart in 1..=5 {
        end(&mut world, TaskState::Failed);
        world.wait(6);
        assert_eq!(world.running("web"), 1, "restart {restart}");
    }
    end(&mut world, TaskState::Failed);
    world.wait(600);
    assert_eq!(world.live("web").len(), 0);
}

#[test]
fn a_crash_loop_backs_off_and_a_steady_task_does_not() {
    let mut world = one(None);
    let mut delays = Vec::new();
    for _ in 0..9 {
        let died = world.now;
        let plan = end(&mut world, TaskState::Failed);
        delays.push((plan.wake_at().unwrap() - died) / SECOND);
        world.wait(delays[delays.len() - 1] + 1);
    }
    for (delay, least) in delays.iter().zip([5, 5, 10, 20, 40, 80, 160, 300, 300]) {
        assert!((least..=least + least / 4).contains(delay), "{delays:?}");
    }
    assert_eq!(delays[..2], [5, 5], "what is configured is kept to");
    world.wait(3600);
    let died = world.now;
    end(&mut world, TaskState::Failed);
    world.wait(5);
    assert_eq!(world.running("web"), 1, "{} s", (world.now - died) / SECOND);
}

#[test]
fn what_failed_together_does_not_return_together() {
    let mut world = World::new(&["a"]);
    world.service("web", 20, |_| {});
    for _ in 0..4 {
        world.live_on();
        for task in world.live("web") {
            world.report(&task.id, TaskState::Failed);
        }
        world.rest();
        world.now += 40 * SECOND;
    }
    let starts = world
        .live("web")
        .into_iter()
        .filter_map(|t| t.start_after.map(|at| (at.seconds, at.nanos)));
    let starts: std::collections::BTreeSet<(i64, i32)> = starts.collect();
    assert!(starts.len() > 10, "{starts:?}");
}

#[test]
fn a_slot_keeps_a_bounded_number_of_tasks_whatever_is_asked_for() {
    let mut world = one(Some(RestartPolicy { max_attempts: 1_000_000, ..ON_FAILURE }));
    world.edit::<Cluster>("cluster", |c| c.spec.as_mut().unwrap().task_history_limit = -1);
    for _ in 0..110 {
        end(&mut world, TaskState::Failed);
        world.wait(1000);
    }
    assert_eq!(world.tasks("web").len(), 100);
}

#[test]
fn a_replacement_waits_until_the_old_task_has_stopped_but_not_for_ever() {
    let mut world = World::new(&["a"]);
    world.service("web", 1, with_volume);
    world.live_on();
    world.node("b");
    world.set_availability("a", NodeAvailability::Drain);
    world.rest();
    let next = world.live("web").pop().unwrap();
    assert_eq!(next.desired_state(), TaskState::Ready);
    world.report(&next.id, TaskState::Ready);
    let plan = world.rest();
    let limit = plan.wake_at().unwrap();
    assert_eq!(limit, world.now + 70 * SECOND);
    world.now = limit;
    world.rest();
    assert_eq!(world.live("web")[0].desired_state(), TaskState::Running);
}

#[test]
fn a_slot_keeps_its_live_task_and_so_much_history_that_attempts_can_be_counted() {
    // What is kept, the live one included, by the cluster's limit and the attempts that are counted.
    for (limit, max_attempts, kept) in [(5, 0, 5), (2, 0, 2), (0, 0, 1), (5, 2, 3), (1, 7, 8)] {
        let window = seconds(1);
        let mut world =
            one(Some(RestartPolicy { delay: seconds(0), max_attempts, window, ..ON_FAILURE }));
        world.edit::<Cluster>("cluster", |c| {
            c.spec.as_mut().unwrap().task_history_limit = limit;
        });
        for _ in 0..12 {
            end(&mut world, TaskState::Failed);
            world.wait(1000);
        }
        let tasks = world.tasks("web");
        assert_eq!(tasks.len(), kept, "{limit} {max_attempts}");
        assert_eq!(tasks.iter().filter(|t| t.state() == TaskState::Running).count(), 1);
    }
}

#[test]
fn a_task_that_loses_its_node_goes_elsewhere_unless_its_policy_is_never() {
    let given_up = RestartPolicy { max_attempts: 1, ..ON_FAILURE };
    for (policy, goes_on) in
        [(None, 1), (Some(ON_FAILURE), 1), (Some(given_up), 1), (Some(NEVER), 0)]
    {
        for loss in ["down", "drained", "removed"] {
            let mut world = one(policy);
            if policy == Some(given_up) {
                // It has had its one attempt. That its node is lost is no failure.
                end(&mut world, TaskState::Failed);
                world.wait(10);
            }
            world.node("b");
            match loss {
                "down" => world.set_state("a", NodeState::NodeDown),
                "drained" => world.set_availability("a", NodeAvailability::Drain),
                _ => world.remove::<Node>("a"),
            }
            world.live_on();
            let live = world.live("web");
            assert_eq!(live.len(), goes_on, "{policy:?} {loss}");
            // At once: it was not its fault.
            assert!(live.iter().all(|t| t.node_id == "b" && t.state() == TaskState::Running));
        }
    }
}

#[test]
fn a_restart_during_an_update_keeps_the_restriction_of_the_old_image() {
    use swarm_api::ImageAccess;

    let mut world = World::new(&["a"]);
    world.service("web", 2, |spec| {
        let (parallelism, delay) = (1, seconds(100_000));
        spec.update = Some(UpdateConfig { parallelism, delay, ..UpdateConfig::default() });
    });
    world.edit::<Service>("web", |service| {
        service.image_access.insert("app:1".into(), ImageAccess::Registry.into());
    });
    world.live_on();
    world.set_image("web", "app:2");
    world.live_on();
    let outdated =
        |world: &World| world.live("web").into_iter().find(|task| task.spec_version == 1).unwrap();
    let first = outdated(&world);
    world.report(&first.id, TaskState::Failed);
    world.wait(60);
    let second = outdated(&world);
    assert_ne!(second.id, first.id);
    assert_eq!(second.image_access(), ImageAccess::Registry);
}
