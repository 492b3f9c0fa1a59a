//! Tests for the evidence that an update requires of its new tasks.

use swarm_api::service::readiness::{self, ContainerPort, ContainerPorts, format_ports};
use swarm_api::time::{UnixTime, to_std};
use swarm_api::{
    DeployOutcome, DeployResult, FailureAction, HttpRoute, ListeningSockets, ReadinessCheck,
    ReadinessResult, RestartCondition, Revision, TaskObservations, UpdateOrder,
};

use super::updates::{active_images, one_by_one};
use super::*;

const READY_TIMEOUT_SECS: i64 = 20;
/// Time after which a `slow` application listens. It is longer than the ready timeout.
const SLOW_START_SECS: u32 = 30;
/// Interval at which the simulated nodes report.
const TICK_SECS: u32 = 10;
/// Time in which any update of these tests comes to rest.
const SETTLE_SECS: u32 = 180;

/// Returns the open ports of the task's application, and the status of its responses on port 80. The
/// name of the image selects the application.
fn application(world: &World, task: &Task) -> (Vec<u32>, u32) {
    let started_at = UnixTime::from(task.status.as_ref().unwrap().timestamp.unwrap());
    let has_loaded =
        task.state() == TaskState::Running || world.now >= started_at + SLOW_START_SECS * SECOND;

    // The oldest task whose container runs holds the lock.
    let has_container =
        |task: &Task| (TaskState::Starting..=TaskState::Running).contains(&task.state());
    let leader = world.active_tasks("web").into_iter().find(has_container);
    let is_leader = leader.is_some_and(|leader| leader.id == task.id);

    match task.container().unwrap().image.as_str() {
        "worker:1" | "worker:2" | "deaf:2" => (Vec::new(), 0),
        "slow:2" if !has_loaded => (Vec::new(), 0),
        "leader:1" | "leader:2" if !is_leader => (Vec::new(), 0),
        "on-demand:1" | "two-ports:1" => (vec![80, 3000], 200),
        "error:2" => (vec![80], 500),
        _ => (vec![80], 200),
    }
}

/// Does for a task what its node does.
fn run_node(world: &World, task: &Task) {
    let next = match task.desired_state() {
        TaskState::Ready => TaskState::Ready,
        TaskState::Running => task.state().max(TaskState::Starting),
        _ => TaskState::Shutdown,
    };
    if next != task.state() {
        return world.report_state(&task.id, next);
    }
    if next == TaskState::Ready {
        return;
    }

    let check = task.readiness.as_ref().unwrap();
    let (ports, status) = application(world, task);
    let addresses = ports.iter().map(|port| format!("0.0.0.0:{port}")).collect();
    let sockets = ListeningSockets { addresses, ..Default::default() };
    let open: ContainerPorts = ports.into_iter().map(ContainerPort::Tcp).collect();
    let mut steady = &open & &check.container_ports();
    if task.container().unwrap().image == "on-demand:1" {
        // A call is in progress.
        steady.remove(&ContainerPort::Tcp(3000));
    }
    let statuses = check.requests.iter().map(|request| if request.port == 80 { status } else { 0 });
    let mut result = ReadinessResult {
        revision: check.revision,
        listening: check.is_listening(&open),
        http_statuses: statuses.collect(),
        late: false,
        steady_ports: format_ports(&steady),
    };

    let is_ready = check.find_problem(&result, Some(&sockets)).is_none();
    let started_at = UnixTime::from(task.status.as_ref().unwrap().timestamp.unwrap());
    let is_overdue = world.now >= started_at + to_std(task.ready_timeout.as_ref().unwrap());
    result.late =
        !is_ready && (task.is_being_rechecked() || (next == TaskState::Starting && is_overdue));

    if is_ready && next == TaskState::Starting {
        world.report_state(&task.id, TaskState::Running);
    } else if task.observations().and_then(|observed| observed.readiness.as_ref()) == Some(&result)
    {
        return;
    }
    world.edit::<Task>(&task.id, |task| {
        task.status.as_mut().unwrap().observations = Some(TaskObservations {
            readiness: Some(result.clone()),
            listening: Some(sockets.clone()),
            ..Default::default()
        });
    });
}

/// Runs the orchestrator and the nodes for `seconds`.
fn run_for(world: &mut World, seconds: u32) {
    for _ in 0..seconds / TICK_SECS {
        for _ in 0..100 {
            let version = world.store.view().version();
            world.run_passes();
            for task in world.tasks("web").iter().filter(|task| task.occupies_node()) {
                if !world.get_node(&task.node_id).is_down() {
                    run_node(world, task);
                }
            }
            if world.store.view().version() == version {
                break;
            }
        }
        world.now += TICK_SECS * SECOND;
    }
}

fn config(order: UpdateOrder, action: FailureAction) -> UpdateConfig {
    UpdateConfig {
        order: order.into(),
        failure_action: action.into(),
        ready_timeout: seconds(READY_TIMEOUT_SECS),
        ..one_by_one()
    }
}

fn set_route(spec: &mut ServiceSpec, port: u32) {
    spec.routes = vec![HttpRoute { host: "web.test".into(), port, ..HttpRoute::default() }];
}

/// Returns a cluster that runs `image`. Except for a worker, it has a route and publishes two ports.
fn deployed(image: &str, replicas: u64, config: UpdateConfig) -> World {
    let mut world = World::new(&["a", "b", "c"]);
    world.create_service("web", replicas, |spec| {
        task_template(spec).container.as_mut().unwrap().image = image.into();
        set_update_config(spec, config);
        if !image.starts_with("worker") {
            publish_port(spec, 80, 8080);
            publish_port(spec, 3000, 3000);
            set_route(spec, 80);
        }
    });
    run_for(&mut world, TICK_SECS);
    world
}

/// Returns a service whose task listens and answers.
fn backend() -> World {
    deployed("plain:1", 1, one_by_one())
}

fn has_working_task(world: &World) -> bool {
    let mut tasks = world.active_tasks("web").into_iter();
    tasks.any(|task| task.state() >= TaskState::Starting && application(world, &task).1 == 200)
}

/// Updates `old` to `new`, and checks the outcome.
fn check_release(old: &str, new: &str, replicas: u64, config: UpdateConfig, node_state: NodeState) {
    let case = format!(
        "{new}, {replicas} replicas, {:?}, {:?}, {node_state:?}",
        config.order(),
        config.failure_action()
    );
    let mut world = deployed(old, replicas, config);
    world.set_node_state("c", node_state);
    run_for(&mut world, 2 * TICK_SECS);

    world.set_image("web", new);
    run_for(&mut world, SETTLE_SECS);

    let state = world.update_state("web");
    let images = active_images(&world);
    let rolls_back = config.failure_action() == FailureAction::FailureRollback;
    let is_broken = matches!(new, "deaf:2" | "error:2");

    if new == "leader:2" {
        // Whether the new task gets the lock depends on the other tasks. One of them always has it.
        assert!(has_working_task(&world), "{case}");
    } else if rolls_back && (is_broken || new == "slow:2") {
        assert_eq!(state, UpdateState::RollbackCompleted, "{case}");
        assert_eq!(images, vec![old; replicas as usize], "{case}");
    } else if is_broken {
        // The late task keeps running, and no further old task has been stopped.
        assert_eq!(state, UpdateState::UpdatePaused, "{case}");
        assert_eq!(world.active_tasks("web").iter().filter(|t| t.is_late()).count(), 1, "{case}");
        let stopped = usize::from(config.order() == UpdateOrder::StopFirst);
        assert_eq!(
            world.running_count("web"),
            replicas as usize - stopped + lost_count(&world),
            "{case}"
        );
    } else {
        assert_eq!(state, UpdateState::UpdateCompleted, "{case}");
        assert_eq!(images, vec![new; replicas as usize], "{case}");
        assert!(world.tasks("web").iter().all(|task| !task.has_failed()), "{case}");
    }
}

/// Returns the number of tasks that were running when their node went down.
fn lost_count(world: &World) -> usize {
    let running = world.tasks("web").into_iter().filter(|task| task.state() == TaskState::Running);
    running.filter(|task| world.get_node(&task.node_id).is_down()).count()
}

#[test]
fn only_working_releases_complete() {
    for (old, new) in [
        ("plain:1", "plain:2"),
        ("plain:1", "slow:2"),
        ("on-demand:1", "on-demand:2"),
        ("leader:1", "leader:2"),
        ("worker:1", "worker:2"),
        ("plain:1", "deaf:2"),
        ("plain:1", "error:2"),
    ] {
        for order in [UpdateOrder::StopFirst, UpdateOrder::StartFirst] {
            for action in [FailureAction::FailurePause, FailureAction::FailureRollback] {
                for replicas in [1, 3] {
                    check_release(old, new, replicas, config(order, action), NodeState::NodeReady);
                    check_release(old, new, replicas, config(order, action), NodeState::NodeDown);
                }
            }
        }
    }
}

#[test]
fn late_task_with_a_managed_volume_is_not_rolled_back() {
    let mut world = World::new(&["a"]);
    world.create_service("web", 1, |spec| {
        set_update_config(spec, config(UpdateOrder::StopFirst, FailureAction::FailureRollback));
        with_volume(spec);
    });
    world.converge();
    run_for(&mut world, TICK_SECS);

    world.set_image("web", "slow:2");
    run_for(&mut world, SETTLE_SECS);
    assert_eq!(world.update_state("web"), UpdateState::UpdateCompleted);
    assert_eq!(active_images(&world), ["slow:2"]);
}

#[test]
fn change_that_keeps_the_tasks_is_an_update() {
    for (port, action, expected) in [
        (81, FailureAction::FailureRollback, UpdateState::RollbackCompleted),
        (81, FailureAction::FailurePause, UpdateState::UpdatePaused),
        (80, FailureAction::FailurePause, UpdateState::UpdateCompleted),
    ] {
        let mut world = deployed("plain:1", 1, config(UpdateOrder::StopFirst, action));
        world.update_service("web", |spec| {
            set_route(spec, port);
            spec.routes[0].host = "new.test".into();
        });
        run_for(&mut world, 3 * TICK_SECS);

        assert_eq!(world.update_state("web"), expected, "{port} {action:?}");
        assert_eq!(world.tasks("web").len(), 1);
    }
}

#[test]
fn working_route_does_not_excuse_a_published_port_that_stops_working() {
    // The application drops port 3000, or port 8080 gets a wrong target.
    for (image, target) in [("plain:2", 80), ("two-ports:1", 81)] {
        let config = config(UpdateOrder::StopFirst, FailureAction::FailurePause);
        let mut world = deployed("two-ports:1", 1, config);
        world.update_service("web", |spec| {
            task_template(spec).container.as_mut().unwrap().image = image.into();
            spec.endpoint.as_mut().unwrap().ports[0].target = target;
        });
        run_for(&mut world, SETTLE_SECS);

        assert_eq!(world.update_state("web"), UpdateState::UpdatePaused, "{image}");
        let problem = world.tasks("web").pop().unwrap().describe_late();
        assert!(problem.contains("does not listen on its published port"), "{problem}");
    }
}

fn add_route(spec: &mut ServiceSpec, host: &str, port: u32) {
    spec.routes.push(HttpRoute { host: host.into(), port, ..HttpRoute::default() });
}

#[test]
fn second_route_with_a_wrong_port_pauses_the_update() {
    // The first image keeps the task, and the second image replaces the task.
    for image in ["plain:1", "plain:2"] {
        let config = config(UpdateOrder::StopFirst, FailureAction::FailurePause);
        let mut world = deployed("plain:1", 1, config);
        world.update_service("web", |spec| add_route(spec, "api.test", 80));
        run_for(&mut world, SETTLE_SECS);
        assert_eq!(world.update_state("web"), UpdateState::UpdateCompleted, "{image}");

        world.update_service("web", |spec| {
            spec.routes[1].port = 81;
            task_template(spec).container.as_mut().unwrap().image = image.into();
        });
        run_for(&mut world, SETTLE_SECS);

        assert_eq!(world.update_state("web"), UpdateState::UpdatePaused, "{image}");
        let problem = world.tasks("web").pop().unwrap().describe_late();
        assert!(problem.ends_with("GET api.test/ got no response on port 81"), "{problem}");
    }
}

#[test]
fn only_a_route_that_already_failed_is_not_required() {
    let mut world = World::new(&["a"]);
    world.create_service("web", 1, |spec| {
        set_update_config(spec, one_by_one());
        publish_port(spec, 80, 8080);
        add_route(spec, "broken.test", 81);
        add_route(spec, "web.test", 80);
    });
    run_for(&mut world, TICK_SECS);

    world.update_service("web", |spec| {
        add_route(spec, "new.test", 82);
        task_template(spec).container.as_mut().unwrap().image = "plain:2".into();
    });
    let check = newest_check(&mut world);
    let required: Vec<bool> = check.requests.iter().map(|request| request.required).collect();
    assert_eq!(required, [false, true, true]);
}

/// Returns the check of the newest task.
fn newest_check(world: &mut World) -> ReadinessCheck {
    world.run_passes();
    world.tasks("web").pop().unwrap().readiness.unwrap()
}

#[test]
fn release_that_never_listened_does_not_lower_the_bar() {
    let mut world = backend();
    world.set_image("web", "deaf:2");
    run_for(&mut world, TICK_SECS);
    assert_eq!(active_images(&world), ["deaf:2"]);

    world.set_image("web", "plain:3");
    let check = newest_check(&mut world);
    assert!(check.must_listen && check.requests[0].required, "{check:?}");
    assert_eq!(world.tasks("web").len(), 3);
}

#[test]
fn update_waits_for_a_verdict_on_its_requests_and_pauses_if_they_fail() {
    let set_verdict = |world: &mut World, verdict: swarm_api::RequestVerdict| {
        let check = swarm_api::RequestCheck { verdict: verdict.into(), requests: 9, errors: 8 };
        world.edit::<Service>("web", |service| {
            service.update_status.as_mut().unwrap().requests = Some(check);
        });
        world.advance_secs(60);
        world
            .store
            .view()
            .get::<Service>(swarm_api::id::Id::new("web"))
            .unwrap()
            .update_status
            .clone()
            .unwrap()
    };
    let mut world = backend();
    world.set_image("web", "app:2");
    world.run_passes();

    let status = set_verdict(&mut world, swarm_api::RequestVerdict::Suspect);
    assert_eq!(status.state(), swarm_api::UpdateState::Updating);
    let status = set_verdict(&mut world, swarm_api::RequestVerdict::Failed);
    assert!(status.message.starts_with("update paused because the new tasks have failed 8 of 9"));
}

#[test]
fn label_names_other_ports_or_none() {
    for (value, ports, must_listen) in
        [("9000", &["9000"][..], true), ("none", &["80", "3000"][..], false)]
    {
        let mut world = backend();
        world.update_service("web", |spec| {
            let labels = &mut task_template(spec).container.as_mut().unwrap().labels;
            labels.insert(readiness::LABEL.into(), value.into());
        });

        let check = newest_check(&mut world);
        assert_eq!(check.ports, ports);
        assert_eq!(check.must_listen, must_listen, "{value}");
    }
}

#[test]
fn version_that_has_worked_inherits_no_requirement() {
    let mut world = backend();
    world.set_image("web", "app:0");
    world.edit::<Service>("web", |service| {
        let outcome = Some(DeployOutcome::new(DeployResult::Succeeded));
        let spec = service.spec.clone();
        service.history.insert(0, Revision { spec, outcome, ..Revision::default() });
    });

    let check = newest_check(&mut world);
    assert!(!check.has_requirements(), "{check:?}");
    assert_eq!(world.tasks("web").len(), 2);
}

#[test]
fn earlier_template_with_another_route_is_no_rollback() {
    let mut world = backend();
    world.set_image("web", "app:0");
    world.edit::<Service>("web", |service| {
        let outcome = Some(DeployOutcome::new(DeployResult::Succeeded));
        let spec = service.spec.clone();
        service.history.insert(0, Revision { spec, outcome, ..Revision::default() });
        set_route(service.spec.as_mut().unwrap(), 81);
    });

    let check = newest_check(&mut world);
    assert!(check.must_listen && check.requests[0].required, "{check:?}");
}

#[test]
fn completion_fails_an_update_only_if_the_task_must_keep_running() {
    for (condition, expected) in [
        (RestartCondition::None, UpdateState::UpdateCompleted),
        (RestartCondition::OnFailure, UpdateState::UpdateCompleted),
        (RestartCondition::Any, UpdateState::RollbackCompleted),
    ] {
        for order in [UpdateOrder::StopFirst, UpdateOrder::StartFirst] {
            let mut world = World::new(&["a"]);
            world.create_service("migrate", 1, |spec| {
                let failure_action = FailureAction::FailureRollback.into();
                let config = UpdateConfig { failure_action, order: order.into(), ..one_by_one() };
                set_update_config(spec, config);
                let policy = RestartPolicy { condition: condition.into(), ..Default::default() };
                set_restart_policy(spec, policy);
            });
            world.converge();
            world.complete_running_tasks("migrate");
            world.advance_secs(60);

            world.set_image("migrate", "app:2");
            world.converge();
            world.complete_running_tasks("migrate");
            world.advance_secs(60);
            assert_eq!(world.update_state("migrate"), expected, "{condition:?} {order:?}");
        }
    }
}
