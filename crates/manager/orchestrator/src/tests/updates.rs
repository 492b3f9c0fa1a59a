//! Tests for rolling updates and rollbacks.

use swarm_api::time::UnixTime;
use swarm_api::{ConfigReference, FailureAction, SecretReference, UpdateOrder, UpdateStatus};

use super::*;

pub(super) fn world_with_service(replicas: u64, config: UpdateConfig) -> World {
    let mut world = World::new(&["a", "b"]);
    world.create_service("web", replicas, |s| {
        set_update_config(s, config);
        set_restart_policy(s, RestartPolicy { delay: seconds(1), ..RestartPolicy::default() });
    });
    world.converge();
    world
}

pub(super) fn one_by_one() -> UpdateConfig {
    UpdateConfig { parallelism: 1, ..UpdateConfig::default() }
}

pub(super) fn active_images(world: &World) -> Vec<String> {
    let image = |t: Task| t.spec.unwrap().container.clone().unwrap().image;
    world.active_tasks("web").into_iter().map(image).collect()
}

fn replaced_count(world: &World) -> usize {
    world.tasks("web").iter().filter(|t| t.spec_version > 1).count()
}

#[test]
fn paused_update_does_not_block_drain() {
    let mut world = World::new(&["a", "b"]);
    world.create_service("web", 4, |_| {});
    world.converge();
    world.set_image("web", "bad:1");
    world.advance_secs(60);
    let status = world.get_service("web").update_status.unwrap();
    assert_eq!(status.state(), UpdateState::UpdatePaused);
    world.set_availability("a", NodeAvailability::Drain);
    world.advance_secs(60);
    let running: Vec<Task> =
        world.active_tasks("web").into_iter().filter(|t| t.state() == TaskState::Running).collect();
    assert_eq!(running.len(), 3, "tasks with the old image should be running");
    assert!(running.iter().all(|t| t.node_id == "b"));
}

#[test]
fn initial_deployment_sets_no_update_status() {
    let world = world_with_service(3, one_by_one());
    assert_eq!(world.update_state("web"), UpdateState::UpdateNone);
}

#[test]
fn no_delay_follows_the_last_batch() {
    let config = UpdateConfig { delay: seconds(600), monitor: seconds(5), ..one_by_one() };
    let mut world = world_with_service(1, config);
    world.set_image("web", "app:2");
    world.converge();

    world.advance_secs(4);
    assert_eq!(world.update_state("web"), UpdateState::Updating);

    world.advance_secs(2);
    assert_eq!(world.update_state("web"), UpdateState::UpdateCompleted);
}

#[test]
fn honors_parallelism_and_delay() {
    let config = UpdateConfig { parallelism: 2, delay: seconds(10), ..one_by_one() };
    let mut world = world_with_service(5, config);
    world.set_image("web", "app:2");
    world.converge();
    assert_eq!((replaced_count(&world), world.update_state("web")), (2, UpdateState::Updating));
    world.now += 10 * SECOND;
    world.converge();
    assert_eq!(replaced_count(&world), 4);
    world.now += 10 * SECOND;
    world.converge();
    assert_eq!((replaced_count(&world), world.running_count("web")), (5, 5));
    assert_eq!(
        world.update_state("web"),
        UpdateState::Updating,
        "last tasks should still be monitored"
    );
    world.advance_secs(30);
    assert_eq!(world.update_state("web"), UpdateState::UpdateCompleted);
    let status = world.get_service("web").update_status.unwrap();
    assert_eq!(status.message, "update completed");
    assert!(status.completed_at.is_some());
}

#[test]
fn update_order_bounds_running_task_count() {
    for (order, min_running, max_running) in
        [(UpdateOrder::StopFirst, 2, 3), (UpdateOrder::StartFirst, 3, 4)]
    {
        let mut world = world_with_service(3, UpdateConfig { order: order.into(), ..one_by_one() });
        world.set_image("web", "app:2");
        let mut counts = Vec::new();
        for _ in 0..200 {
            let plan = world.run_passes();
            world.run_agents();
            counts.push(world.running_count("web"));
            world.now = plan.next_wakeup().unwrap_or(world.now).max(world.now);
        }
        assert_eq!(world.update_state("web"), UpdateState::UpdateCompleted);
        assert!(
            counts.iter().all(|n| (min_running..=max_running).contains(n)),
            "{order:?}: {counts:?}"
        );
        assert_eq!(active_images(&world), ["app:2", "app:2", "app:2"]);
    }
}

fn with_sharing(spec: &mut ServiceSpec, sharing: &str) {
    with_volume(spec);
    let mount = &mut task_template(spec).container.as_mut().unwrap().mounts[0];
    mount.volume_labels.insert("swarm.sharing".into(), sharing.into());
}

#[test]
fn exclusive_resources_force_stop_first_with_reason() {
    type Case = (fn(&mut ServiceSpec), &'static str);
    let cases: [Case; 7] = [
        (
            |s| {
                with_volume(s);
                let mount = &mut task_template(s).container.as_mut().unwrap().mounts[0];
                mount.volume_driver_opts.insert("type".into(), "nfs".into());
            },
            " (stop-first: tasks cannot write to a volume without swarm.sharing=all at the same time)",
        ),
        (
            |s| {
                publish_port(s, 80, 8080);
                s.endpoint.as_mut().unwrap().ports[0].mode = 1;
            },
            " (stop-first: host-mode port already in use on 1 node)",
        ),
        (|s| task_template(s).singleton = true, " (stop-first: singleton tasks cannot overlap)"),
        (
            |s| with_sharing(s, "onewriter"),
            " (stop-first: single-writer volume already in use on 1 node)",
        ),
        (|s| with_sharing(s, "all"), ""),
        (with_volume, " (stop-first: tasks cannot write to a managed volume at the same time)"),
        (
            |s| {
                with_sharing(s, "onewriter");
                task_template(s).container.as_mut().unwrap().mounts[0].read_only = true;
            },
            "",
        ),
    ];
    for (exclusive, reason) in cases {
        let mut world = World::new(&["a"]);
        world.create_service("web", 1, |s| {
            set_update_config(
                s,
                UpdateConfig { order: UpdateOrder::StartFirst.into(), ..one_by_one() },
            );
            exclusive(s);
        });
        world.converge();
        world.set_image("web", "app:2");
        world.run_passes();
        let message = |world: &World| world.get_service("web").update_status.unwrap().message;
        assert_eq!(message(&world), format!("update in progress{reason}"));
        let should_run = |t: &&Task| t.desired_state() == TaskState::Running;
        let count = world.active_tasks("web").iter().filter(should_run).count();
        assert_eq!(count, if reason.is_empty() { 2 } else { 1 }, "{reason}");
        world.advance_secs(60);
        assert_eq!(active_images(&world), ["app:2"]);
        assert_eq!(message(&world), format!("update completed{reason}"));
    }
}

#[test]
fn task_spec_changes_replace_tasks() {
    type Case = (&'static str, fn(&mut ServiceSpec), usize);
    let cases: [Case; 8] = [
        ("environment", |s| task_template(s).container.as_mut().unwrap().env.push("A=1".into()), 2),
        ("limits", |s| task_template(s).resources = Some(Default::default()), 2),
        ("restart policy", |s| task_template(s).restart.as_mut().unwrap().max_attempts = 9, 2),
        (
            "max replicas",
            |s| task_template(s).placement.get_or_insert_default().max_replicas = 2,
            2,
        ),
        ("force update", |s| task_template(s).force_update += 1, 2),
        (
            "host port",
            |s| {
                publish_port(s, 80, 8080);
                s.endpoint.as_mut().unwrap().ports[0].mode = 1;
            },
            2,
        ),
        (
            "constraint matching one of two nodes",
            |s| {
                task_template(s).placement.get_or_insert_default().constraints =
                    vec!["node.id==a".into()];
            },
            1,
        ),
        (
            "replicas",
            |s| s.mode = Some(service_spec::Mode::Replicated(ReplicatedMode { replicas: 2 })),
            0,
        ),
    ];
    for (case, change, replaced) in cases {
        let mut world = world_with_service(2, one_by_one());
        let before: Vec<String> = world.active_tasks("web").into_iter().map(|t| t.id).collect();
        world.update_service("web", change);
        world.advance_secs(60);
        let live = world.active_tasks("web");
        assert_eq!(live.len(), 2, "{case}");
        assert_eq!(live.iter().filter(|t| !before.contains(&t.id)).count(), replaced, "{case}");
    }
}

#[test]
fn parallelism_limits_batch_and_zero_means_unlimited() {
    for (parallelism, expected) in [(1, 1), (3, 3), (5, 5), (9, 5), (0, 5)] {
        let mut world = world_with_service(5, UpdateConfig { parallelism, ..one_by_one() });
        world.set_image("web", "app:2");
        world.run_passes();
        assert_eq!(replaced_count(&world), expected, "{parallelism}");
    }
}

#[test]
fn any_early_termination_counts_as_failure() {
    for state in [TaskState::Complete, TaskState::Failed, TaskState::Rejected] {
        let mut world = world_with_service(3, one_by_one());
        world.set_image("web", "app:2");
        world.run_passes();
        let first = world.tasks("web").into_iter().find(|t| t.spec_version == 2).unwrap();
        world.report_state(&first.id, state);
        world.advance_secs(3600);
        let status = world.get_service("web").update_status.unwrap();
        assert_eq!(status.state(), UpdateState::UpdatePaused, "{state:?}");
        assert!(status.message.ends_with(&format!("of task {}", first.id)), "{}", status.message);
    }
}

#[test]
fn superseded_or_undone_update_stops() {
    for (next, unchanged) in [("app:3", 0), ("app:1", 2)] {
        let mut world = world_with_service(3, UpdateConfig { delay: seconds(10), ..one_by_one() });
        let before: Vec<String> = world.active_tasks("web").into_iter().map(|t| t.id).collect();
        world.set_image("web", "app:2");
        world.converge();
        world.set_image("web", next);
        world.advance_secs(600);
        assert_eq!(active_images(&world), [next; 3]);
        assert_eq!(
            world.active_tasks("web").iter().filter(|t| before.contains(&t.id)).count(),
            unchanged
        );
        let image = |t: &Task| t.spec.as_ref().unwrap().container.as_ref().unwrap().image.clone();
        assert_eq!(world.tasks("web").iter().filter(|t| image(t) == "app:2").count(), 1);
        assert_eq!(world.update_state("web"), UpdateState::UpdateCompleted);
    }
}

#[test]
fn rollback_uses_rollback_config() {
    let mut world = world_with_service(3, one_by_one());
    world.set_image("web", "app:2");
    world.advance_secs(60);
    // Start the rollback as the control API does.
    let now = Some(world.now.into());
    world.update_service("web", |s| {
        task_template(s).container.as_mut().unwrap().image = "app:1".into();
        s.rollback = Some(UpdateConfig::default());
    });
    let started_index = world.store.view().version();
    world.edit::<Service>("web", |s| {
        let status = UpdateStatus { started_at: now, started_index, ..Default::default() };
        s.update_status.insert(status).set_state(UpdateState::RollbackStarted);
    });
    world.converge();
    assert_eq!(active_images(&world), ["app:1"; 3], "all tasks should roll back together");
    world.advance_secs(60);
    assert_eq!(world.update_state("web"), UpdateState::RollbackCompleted);
}

#[test]
fn failed_update_pauses_and_keeps_old_spec() {
    let mut world = world_with_service(3, one_by_one());
    world.set_image("web", "bad:2");
    world.advance_secs(30);
    assert_eq!(world.update_state("web"), UpdateState::UpdatePaused);
    let message = world.get_service("web").update_status.unwrap().message;
    assert!(
        message.starts_with("update paused due to failure or early termination of task t"),
        "{message}"
    );
    assert_eq!(active_images(&world).iter().filter(|i| *i == "app:1").count(), 2);
    let old = world.active_tasks("web").into_iter().find(|t| t.spec_version == 1).unwrap();
    world.report_state(&old.id, TaskState::Failed);
    world.advance_secs(10);
    assert_eq!(active_images(&world).iter().filter(|i| *i == "app:1").count(), 2);
    world.set_image("web", "app:3");
    world.advance_secs(600);
    assert_eq!(world.update_state("web"), UpdateState::UpdateCompleted);
    assert_eq!(active_images(&world), ["app:3", "app:3", "app:3"]);
}

#[test]
fn failed_update_rolls_back_automatically() {
    let action = FailureAction::FailureRollback.into();
    let mut world = world_with_service(3, UpdateConfig { failure_action: action, ..one_by_one() });
    world.set_image("web", "bad:2");
    world.converge();
    world.converge();
    assert_eq!(world.update_state("web"), UpdateState::RollbackStarted);
    let message = world.get_service("web").update_status.unwrap().message;
    assert!(
        message.starts_with("update rolled back due to failure or early termination of task t"),
        "{message}"
    );
    world.advance_secs(120);
    assert_eq!(world.update_state("web"), UpdateState::RollbackCompleted);
    assert_eq!(active_images(&world), ["app:1", "app:1", "app:1"]);
    assert_eq!(world.get_service("web").previous_spec, None);
}

#[test]
fn pauses_if_rollback_references_missing_object() {
    let action = FailureAction::FailureRollback.into();
    for kind in ["secret", "config", "network"] {
        let mut world =
            world_with_service(2, UpdateConfig { failure_action: action, ..one_by_one() });
        world.edit::<Service>("web", |s| {
            let spec = task_template(s.spec.as_mut().unwrap());
            let container = spec.container.as_mut().unwrap();
            let (secret_id, config_id, target) = ("gone".into(), "gone".into(), "gone".into());
            match kind {
                "secret" => container.secrets.push(SecretReference {
                    secret_id,
                    secret_name: "gone".into(),
                    ..Default::default()
                }),
                "config" => container.configs.push(ConfigReference {
                    config_id,
                    config_name: "gone".into(),
                    ..Default::default()
                }),
                _ => spec.networks.push(NetworkAttachmentConfig { target, ..Default::default() }),
            }
        });
        world.update_service("web", |s| {
            let spec = task_template(s);
            spec.networks.clear();
            let image = "bad:2".into();
            spec.container = Some(ContainerSpec { image, ..ContainerSpec::default() });
        });
        world.advance_secs(30);
        assert_eq!(world.update_state("web"), UpdateState::UpdatePaused);
        let message = world.get_service("web").update_status.unwrap().message;
        assert!(message.ends_with(&format!("{kind} gone no longer exists")), "{message}");
    }
}

#[test]
fn failed_rollback_pauses() {
    let action = FailureAction::FailureRollback.into();
    let mut world = world_with_service(2, UpdateConfig { failure_action: action, ..one_by_one() });
    world.edit::<Service>("web", |s| {
        s.spec.as_mut().unwrap().task.as_mut().unwrap().container.as_mut().unwrap().image =
            "bad:1".into();
    });
    world.set_image("web", "bad:2");
    world.advance_secs(300);
    assert_eq!(world.update_state("web"), UpdateState::RollbackPaused);
}

#[test]
fn failed_rollback_continues_if_configured() {
    let action = FailureAction::FailureRollback.into();
    let mut world = world_with_service(2, UpdateConfig { failure_action: action, ..one_by_one() });
    let failure_action = FailureAction::FailureContinue.into();
    world.edit::<Service>("web", |s| {
        let spec = s.spec.as_mut().unwrap();
        task_template(spec).container.as_mut().unwrap().image = "bad:1".into();
        spec.rollback = Some(UpdateConfig { failure_action, ..one_by_one() });
    });

    world.set_image("web", "bad:2");
    world.advance_secs(300);

    let state = world.update_state("web");
    let continued = [UpdateState::RollbackStarted, UpdateState::RollbackCompleted];
    assert!(continued.contains(&state), "{state:?}");
}

#[test]
fn continue_action_ignores_failures() {
    let action = FailureAction::FailureContinue.into();
    let mut world = world_with_service(3, UpdateConfig { failure_action: action, ..one_by_one() });
    world.set_image("web", "bad:2");
    world.advance_secs(600);
    assert!(replaced_count(&world) >= 3);
    assert!(active_images(&world).iter().all(|i| i == "bad:2"));
}

#[test]
fn tolerates_failures_up_to_ratio() {
    let config = UpdateConfig { max_failure_ratio: 0.4, monitor: seconds(2), ..one_by_one() };
    let mut world = world_with_service(3, config);
    world.set_image("web", "app:2");
    world.run_passes();
    let first = world.tasks("web").into_iter().find(|t| t.spec_version == 2).unwrap();
    world.report_state(&first.id, TaskState::Failed);
    world.advance_secs(60);
    assert_eq!(world.update_state("web"), UpdateState::UpdateCompleted);
}

#[test]
fn ignores_failure_after_monitor_period() {
    let mut world = world_with_service(2, UpdateConfig { delay: seconds(60), ..one_by_one() });
    world.set_image("web", "app:2");
    world.converge();
    let new = world.active_tasks("web").into_iter().find(|t| t.spec_version == 2).unwrap();
    assert_eq!(new.state(), TaskState::Running);
    world.now += 20 * SECOND;
    world.report_state(&new.id, TaskState::Failed);
    world.advance_secs(200);
    assert_eq!(world.update_state("web"), UpdateState::UpdateCompleted);
}

#[test]
fn non_task_changes_do_not_restart_tasks() {
    let mut world = world_with_service(2, one_by_one());
    let before = world.tasks("web");
    world.update_service("web", |s| {
        s.annotations.as_mut().unwrap().labels.insert("team".into(), "x".into());
        s.update = Some(UpdateConfig { parallelism: 7, ..UpdateConfig::default() });
        publish_port(s, 80, 0);
    });
    world.update_service("web", |s| {
        s.endpoint = None;
        task_template(s).placement.get_or_insert_default().constraints = vec!["node.id!=z".into()];
    });
    world.converge();
    let ids = |tasks: Vec<Task>| tasks.into_iter().map(|t| t.id).collect::<Vec<_>>();
    assert_eq!(ids(world.tasks("web")), ids(before));
    let version = world.get_service("web").spec_version;
    assert!(version > 1 && world.tasks("web").iter().all(|t| t.spec_version == version));
    assert_eq!(world.update_state("web"), UpdateState::UpdateNone);
}

#[test]
fn update_completes_under_new_leader() {
    let mut world = world_with_service(4, UpdateConfig { delay: seconds(5), ..one_by_one() });
    world.set_image("web", "app:2");
    world.advance_secs(7);
    assert_eq!(world.update_state("web"), UpdateState::Updating);
    // Passes share no state except the store, so any later pass is equivalent to a new leader.
    world.now += 600 * SECOND;
    world.advance_secs(600);
    assert_eq!(world.update_state("web"), UpdateState::UpdateCompleted);
    assert_eq!(active_images(&world), ["app:2"; 4]);
}

/// Tasks are attributed to an update by store index, so clock skew does not affect the attribution.
#[test]
fn update_keeps_pace_despite_clock_skew() {
    for skew in [-600, -2, 600] {
        let mut world = world_with_service(4, UpdateConfig { delay: seconds(10), ..one_by_one() });
        world.set_image("web", "app:2");
        world.converge();
        world.now = UnixTime::from_nanos(world.now.as_nanos() + skew * 1_000_000_000);
        world.converge();
        let before = replaced_count(&world);
        // A clock that is ahead can shorten at most one delay, because the last task's true start
        // time is unknown.
        assert!(before <= 1 + usize::from(skew > 0), "{skew}");
        for step in 1..=4 - before {
            world.advance_secs(9);
            assert_eq!(replaced_count(&world), before + step - 1, "{skew}");
            world.advance_secs(1);
            assert_eq!(replaced_count(&world), before + step, "{skew}");
        }
    }
}
