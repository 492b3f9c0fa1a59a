//! The outcomes of revisions, and the problems of failing applications, with simulated agents.

use std::sync::Arc;

use expect_test::expect;
use parking_lot::Mutex;
use swarm_access::managers::Managers;
use swarm_api::time::UnixTime;
use swarm_controller::Controller;
use swarm_controller::clock::Clock;
use swarm_orchestrator::testing::World;
use swarm_problem::Check;
use swarm_problem::list::root_causes;

use super::*;
use crate::service::problems::{Deployments, JobRuns, RunningTasks};
use crate::service::remedy;
use crate::service::symptoms::Applications;
use crate::stack::outcome::OutcomeRecorder;
use crate::stack::problems::FailedRevisions;
use crate::stack::sync_status::{Transition, record_deployment};

/// A cluster in which the tasks of an image fail if its name contains `bad`.
struct Shop {
    world: World,
    context: ControlContext,
    now: Arc<Mutex<UnixTime>>,
}

impl Shop {
    fn new() -> Self {
        let world = World::new(&["n1"]);
        let now = Arc::new(Mutex::new(world.now));
        let time = now.clone();
        let clock = Clock::new(move || std::time::SystemTime::from(*time.lock()));
        let mut context = ControlContext::new(world.store.clone(), Managers::Standalone, clock);
        context.write_checks.enable_feature("ingress");
        Self { world, context, now }
    }

    async fn release(&mut self, image: &str, on_failure: FailureAction, seconds: u32) {
        deploy(&self.context, shop_with_image(image, on_failure)).await.unwrap();
        self.advance(seconds).await;
    }

    async fn advance(&mut self, seconds: u32) {
        self.world.advance_secs(seconds);
        *self.now.lock() = self.world.now;

        let recorder =
            OutcomeRecorder { store: self.world.store.clone(), clock: self.context.clock.clone() };
        recorder.run(&stored::<Stack>(&self.context, "shop").id, 0).await.unwrap();
    }

    async fn results(&self) -> Vec<&'static str> {
        get(&self.context).await.revisions.iter().map(|r| r.result().as_str()).collect()
    }

    async fn scale_to_zero(&mut self) {
        let mode = service_spec::Mode::Replicated(ReplicatedMode { replicas: 0 });
        edit_web(&self.context, |spec| spec.mode = Some(mode)).await;
        self.advance(60).await;
    }

    fn running_task(&self) -> Task {
        self.world.active_tasks(&stored::<Service>(&self.context, "shop_web").id).remove(0)
    }

    fn problems(&self) -> Vec<Problem> {
        let view = self.world.store.view();
        let mut problems = RunningTasks.problems(&view, self.world.now);
        problems.extend(Applications.problems(&view, self.world.now));
        problems.extend(FailedRevisions.problems(&view, self.world.now));
        crate::service::causes::link(&view, self.world.now, &mut problems);
        root_causes(problems)
    }

    /// Formats the problems as `doctor` does.
    fn report(&self) -> String {
        let format = |p: &Problem| format!("{}: {}\n  {}\n", p.subject(), p.cause, p.remedy);
        self.problems().iter().map(format).collect()
    }

    fn codes(&self) -> Vec<String> {
        self.problems().into_iter().map(|problem| problem.code).collect()
    }
}

fn shop_with_image(image: &str, on_failure: FailureAction) -> StackSpec {
    shop_with(|stack| {
        container(web(stack)).image = image.into();
        let failure_action = on_failure.into();
        web(stack).update = Some(UpdateConfig { failure_action, ..Default::default() });
    })
}

/// Runs a test without Tokio's cooperative scheduling. [`World`] blocks on the store, and would wait
/// forever once the budget of the test's task is used up.
fn run(test: impl Future<Output = ()>) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(tokio::task::unconstrained(test));
}

/// In seconds.
const HOUR: u32 = 3600;
const ROLL_BACK: FailureAction = FailureAction::FailureRollback;
const PAUSE: FailureAction = FailureAction::FailurePause;

#[test]
fn success_needs_the_monitor_period() {
    run(async {
        let mut shop = Shop::new();
        shop.release("app:1", PAUSE, 1).await;
        assert_eq!(shop.results().await, ["deploying"]);
        shop.release("app:2", PAUSE, 60).await;
        assert_eq!(shop.results().await, ["superseded", "succeeded"]);
        assert_eq!(shop.codes(), [""; 0]);
    });
}

#[test]
fn rollback_skips_failed_revisions_and_outlives_many_of_them() {
    run(async {
        let mut shop = Shop::new();
        shop.release("app:1", ROLL_BACK, 60).await;
        shop.release("bad:1", ROLL_BACK, 60).await;
        assert_eq!(shop.results().await, ["succeeded", "rolled back"]);
        assert_eq!(shop.codes(), ["revision-failed"]);
        assert!(shop.problems()[0].cause.contains("shop_web.1: failed"), "{:?}", shop.problems());

        // Each attempt with the same image is a revision.
        for _ in 0..12 {
            shop.release("bad:1", ROLL_BACK, 60).await;
        }
        shop.release("app:3", ROLL_BACK, 60).await;
        shop.release("bad:2", PAUSE, 60).await;
        shop.release("app:4", PAUSE, 60).await;
        roll_back(&shop.context, 0).await.unwrap();
        assert_eq!(current_image(&shop.context), "app:3");
    });
}

#[test]
fn stack_rollback_ends_all_problems_of_a_release_that_was_rolled_back() {
    run(async {
        let mut shop = Shop::new();
        shop.release("app:1", ROLL_BACK, 60).await;
        shop.release("bad:1", ROLL_BACK, 60).await;
        roll_back(&shop.context, 0).await.unwrap();
        shop.advance(60).await;
        assert_eq!(shop.codes(), [""; 0]);
    });
}

#[test]
fn scaling_to_zero_does_not_make_a_release_succeed() {
    for (image, seconds, expected) in [("bad:1", 60, "failed"), ("app:2", 1, "superseded")] {
        run(async {
            let mut shop = Shop::new();
            shop.release("app:1", PAUSE, 60).await;
            shop.release(image, PAUSE, seconds).await;
            shop.scale_to_zero().await;
            assert_eq!(shop.results().await, ["succeeded", expected]);

            shop.release("app:3", PAUSE, 60).await;
            let replaced = stored::<Service>(&shop.context, "shop_web").history.pop().unwrap();
            assert_eq!(replaced.outcome.unwrap().result(), DeployResult::Unknown);

            roll_back(&shop.context, 0).await.unwrap();
            assert_eq!(current_image(&shop.context), "app:1");
        });
    }
}

#[test]
fn rollback_of_a_change_outside_the_task_template_is_not_a_success() {
    run(async {
        let mut shop = Shop::new();
        shop.release("app:1", PAUSE, 60).await;

        // The revision changes only the failure action.
        deploy(&shop.context, shop_with_image("app:1", ROLL_BACK)).await.unwrap();
        let service = stored::<Service>(&shop.context, "shop_web");
        let request = update_request(&service, ServiceSpec::default());
        let request = UpdateServiceRequest { rollback: true, ..request };
        crate::service::update(&shop.context, request).await.unwrap();

        shop.advance(60).await;
        assert_eq!(shop.results().await, ["succeeded", "rolled back"]);
    });
}

#[test]
fn release_without_an_eligible_node_is_no_success_and_no_rollback_target() {
    run(async {
        let mut shop = Shop::new();
        for (image, node) in [("app:1", "n1"), ("bad:1", "none"), ("app:3", "n1")] {
            let stack = shop_with(|stack| {
                container(web(stack)).image = image.into();
                web(stack).mode = Some(service_spec::Mode::Global(GlobalMode::default()));
                let template = web(stack).task.as_mut().unwrap();
                template.placement.get_or_insert_default().constraints =
                    vec![format!("node.id=={node}")];
            });
            deploy(&shop.context, stack).await.unwrap();
            shop.advance(60).await;
        }
        assert_eq!(shop.results().await, ["succeeded", "scheduled", "succeeded"]);

        roll_back(&shop.context, 0).await.unwrap();
        assert_eq!(current_image(&shop.context), "app:1");
    });
}

#[test]
fn global_release_skips_a_node_that_is_down_and_names_it() {
    let global = |image: &str| {
        shop_with(|stack| {
            container(web(stack)).image = image.into();
            web(stack).mode = Some(service_spec::Mode::Global(GlobalMode::default()));
        })
    };

    run(async {
        let mut shop = Shop::new();
        shop.world.add_node("n2");
        deploy(&shop.context, global("app:1")).await.unwrap();
        shop.advance(60).await;
        shop.world.set_node_state("n2", NodeState::NodeDown);

        for image in ["app:2", "app:3"] {
            let warnings = deploy(&shop.context, global(image)).await.unwrap().warnings;
            assert!(warnings.concat().contains("n2 is down"), "{warnings:?}");
            shop.advance(60).await;
        }
        assert_eq!(shop.results().await, ["succeeded"; 3]);
        assert_eq!(shop.codes(), [""; 0]);

        let outcome = get(&shop.context).await.revisions.pop().unwrap().outcome.unwrap();
        assert!(outcome.reason.contains("n2 is down"), "{outcome:?}");

        // A client that waits learns about the node, even if it went down after the response.
        let service = stored::<Service>(&shop.context, "shop_web");
        let status = crate::status::service_status(&shop.world.store.view(), &service);
        let reason = status.rollout.unwrap().reason;
        assert!(reason.contains("n2 is down"), "{reason}");
    });
}

#[test]
fn docker_clients_do_not_count_a_task_before_it_has_passed_a_changed_check() {
    run(async {
        let mut shop = Shop::new();
        shop.release("app:1", PAUSE, 60).await;

        for (must_listen, expected) in [(true, 0), (false, 1)] {
            shop.world.edit::<Task>(&shop.running_task().id, |task| {
                task.readiness =
                    Some(ReadinessCheck { revision: 1, must_listen, ..Default::default() });
            });

            let request = ListTasksRequest { up_to_date: true, ..Default::default() };
            let tasks = crate::task::list(&shop.context, request).await.unwrap().tasks;
            assert_eq!(tasks.len(), expected, "{must_listen}");
        }
    });
}

#[test]
fn only_the_release_that_introduces_a_condition_warns_about_it() {
    run(async {
        let shop = Shop::new();
        for (image, expected) in [("app:1", 2), ("app:2", 1)] {
            let stack = shop_with(|stack| {
                container(web(stack)).image = image.into();
                let placement = web(stack).task.as_mut().unwrap().placement.get_or_insert_default();
                placement.constraints = vec!["node.labels.disk==ssd".into()];
                placement.preferences =
                    vec![PlacementPreference { spread: "node.labels.az".into() }];
            });

            let warnings = deploy(&shop.context, stack).await.unwrap().warnings;
            assert_eq!(warnings.len(), expected, "{warnings:?}");
            assert!(warnings[0].starts_with("service shop_web: no node satisfies"), "{warnings:?}");
        }
    });
}

#[test]
fn last_success_is_retained() {
    run(async {
        let mut shop = Shop::new();
        shop.release("app:1", PAUSE, 60).await;
        for number in 0..12 {
            shop.release(&format!("bad:{number}"), PAUSE, 60).await;
        }
        roll_back(&shop.context, 0).await.unwrap();
        assert_eq!(current_image(&shop.context), "app:1");
    });
}

#[test]
fn automatic_rollback_does_not_return_to_a_paused_update() {
    run(async {
        let mut shop = Shop::new();
        shop.release("app:1", PAUSE, 60).await;
        shop.release("bad:1", PAUSE, 60).await;
        shop.release("bad:2", ROLL_BACK, 120).await;
        assert_eq!(current_image(&shop.context), "app:1");

        let history = stored::<Service>(&shop.context, "shop_web").history;
        let results: Vec<_> = history.iter().flat_map(|r| &r.outcome).map(|o| o.result()).collect();
        assert_eq!(
            results,
            [DeployResult::Succeeded, DeployResult::Failed, DeployResult::RolledBack]
        );
    });
}

fn job(name: &str, image: &str) -> ServiceSpec {
    let mut job = spec(name);
    container(&mut job).image = image.into();
    let mode = ReplicatedJobMode { max_concurrent: 1, total_completions: 1 };
    job.mode = Some(service_spec::Mode::ReplicatedJob(mode));
    job
}

impl Shop {
    /// Deploys a web service that waits for a migration, which ends in `state`.
    async fn release_with_migration(&mut self, image: &str, state: TaskState) {
        let mut migration =
            job("shop_migrate", &format!("migrate-{}", image.replace("bad", "app")));
        let restart =
            RestartPolicy { condition: RestartCondition::None.into(), ..Default::default() };
        migration.task.as_mut().unwrap().restart = Some(restart);

        let mut stack = shop_with_image(image, ROLL_BACK);
        let condition = DependencyCondition::ServiceCompleted.into();
        web(&mut stack).depends_on =
            vec![Dependency { service: "shop_migrate".into(), condition, ..Default::default() }];
        stack.services.push(declare(migration));
        deploy(&self.context, stack).await.unwrap();
        self.advance(1).await;

        let id = stored::<Service>(&self.context, "shop_migrate").id;
        let task = self.world.tasks(&id).pop().unwrap();
        assert_eq!(task.state(), TaskState::Running, "the migration should run");
        self.world.report_state(&task.id, state);
        self.advance(60).await;
    }
}

#[test]
fn rollback_does_not_return_to_a_release_whose_migration_failed() {
    run(async {
        let mut shop = Shop::new();
        shop.release_with_migration("app:1", TaskState::Complete).await;
        shop.release_with_migration("app:2", TaskState::Failed).await;
        shop.release_with_migration("bad:3", TaskState::Complete).await;

        assert_eq!(current_image(&shop.context), "app:1");
        assert_eq!(shop.results().await, ["succeeded", "failed", "rolled back"]);
    });
}

#[test]
fn first_release_that_never_ran_is_no_rollback_target() {
    run(async {
        let mut shop = Shop::new();
        shop.release_with_migration("app:1", TaskState::Failed).await;
        shop.release_with_migration("bad:2", TaskState::Complete).await;
        assert_eq!(current_image(&shop.context), "bad:2");
    });
}

#[test]
fn retry_runs_a_failed_job_again() {
    run(async {
        let mut shop = Shop::new();
        shop.release_with_migration("app:1", TaskState::Failed).await;
        shop.release_with_migration("app:1", TaskState::Complete).await;
        assert_eq!(shop.results().await, ["failed", "succeeded"]);
    });
}

#[test]
fn second_rollback_does_not_restore_a_failed_release() {
    run(async {
        let mut shop = Shop::new();
        shop.release("app:1", PAUSE, 60).await;
        shop.release("app:2", PAUSE, 1).await;
        shop.release("bad:3", PAUSE, 60).await;

        for is_accepted in [true, false] {
            let service = stored::<Service>(&shop.context, "shop_web");
            let request = update_request(&service, ServiceSpec::default());
            let request = UpdateServiceRequest { rollback: true, ..request };
            assert_eq!(crate::service::update(&shop.context, request).await.is_ok(), is_accepted);
            shop.advance(60).await;
            assert_eq!(current_image(&shop.context), "app:1");
        }
    });
}

#[test]
fn first_deployment_fails_while_its_route_does_not_answer() {
    run(async {
        let mut shop = Shop::new();
        let stack = shop_with(|stack| {
            let route = HttpRoute { host: "shop.test".into(), port: 80, ..Default::default() };
            web(stack).routes = vec![route];
        });
        deploy(&shop.context, stack).await.unwrap();
        shop.advance(1).await;

        for (status, seconds, result, codes) in [
            (500, 60, "deploying", &[][..]),
            (500, 70, "failed", &["route-unanswered"][..]),
            (302, 1, "succeeded", &[][..]),
        ] {
            shop.world.edit::<Task>(&shop.running_task().id, |task| {
                let addresses = vec!["0.0.0.0:80".into()];
                let readiness =
                    ReadinessResult { http_statuses: vec![status], ..Default::default() };
                task.status.as_mut().unwrap().observations = Some(TaskObservations {
                    listening: Some(ListeningSockets { addresses, ..Default::default() }),
                    readiness: Some(readiness),
                    ..Default::default()
                });
            });
            shop.advance(seconds).await;
            assert_eq!(shop.results().await, [result]);
            assert_eq!(shop.codes(), codes);
        }
    });
}

#[test]
fn crash_loop_is_one_problem_while_the_task_is_up_and_ends_with_a_long_run() {
    run(async {
        let mut shop = Shop::new();
        shop.release("app:1", PAUSE, 20).await;
        for _ in 0..3 {
            assert_eq!(shop.codes(), [""; 0]);
            shop.world.report_state(&shop.running_task().id, TaskState::Failed);
            shop.advance(25).await;
        }
        assert_eq!(shop.running_task().state(), TaskState::Running);
        assert_eq!(shop.codes(), ["crash-loop"]);
        assert_eq!(shop.results().await, ["failed"]);

        shop.advance(120).await;
        assert_eq!(shop.codes(), [""; 0]);
        assert_eq!(shop.results().await, ["succeeded"]);
    });
}

#[test]
fn late_crash_loop_changes_no_result_and_is_notified_as_an_incident() {
    run(async {
        let mut shop = Shop::new();
        shop.release("app:1", PAUSE, 20).await;
        shop.advance(HOUR).await;
        for _ in 0..4 {
            shop.world.report_state(&shop.running_task().id, TaskState::Failed);
            shop.advance(25).await;
        }
        assert_eq!(shop.codes(), ["crash-loop"]);
        assert_eq!(shop.results().await, ["succeeded"]);

        let view = shop.world.store.view();
        let service = stored::<Service>(&shop.context, "shop_web");
        let version = crate::service::version_outcome::of_version(&view, &service, shop.world.now);
        assert_eq!(version.result(), DeployResult::Succeeded);

        let events = Deployments.problems(&view, shop.world.now);
        assert!(events[0].cause.starts_with("the deployment had succeeded"), "{events:?}");
    });
}

#[test]
fn crashes_that_are_hours_apart_are_reported_until_a_much_longer_run() {
    run(async {
        let mut shop = Shop::new();
        shop.release("app:1", PAUSE, 20).await;
        for _ in 0..3 {
            shop.advance(5 * HOUR).await;
            assert_eq!(shop.codes(), [""; 0]);
            shop.world.report_state(&shop.running_task().id, TaskState::Failed);
            shop.advance(25).await;
        }
        assert_eq!(shop.codes(), ["recurring-crashes"]);

        // The task history can be as short as one task.
        let current = shop.running_task();
        let tasks = shop.world.tasks(&current.service_id);
        let removal = shop.world.store.transact(shop.world.now, |tx| {
            let mut failed = tasks.iter().filter(|task| task.id != current.id);
            failed.try_for_each(|task| tx.remove::<Task>(task.id()))
        });
        removal.await.unwrap();
        assert_eq!(shop.codes(), ["recurring-crashes"]);

        shop.advance(11 * HOUR).await;
        assert_eq!(shop.codes(), [""; 0]);
    });
}

#[test]
fn revision_that_finds_no_node_fails_and_notifies() {
    run(async {
        let mut shop = Shop::new();
        let stack = shop_with(|stack| {
            let template = web(stack).task.as_mut().unwrap();
            template.placement.get_or_insert_default().constraints = vec!["node.id==none".into()];
        });
        deploy(&shop.context, stack).await.unwrap();
        let events = |shop: &Shop| Deployments.problems(&shop.world.store.view(), shop.world.now);

        shop.advance(60).await;
        assert_eq!(shop.results().await, ["deploying"]);
        assert!(events(&shop).is_empty());

        shop.advance(70).await;
        assert_eq!(shop.results().await, ["failed"]);
        assert!(events(&shop)[0].cause.contains("cannot be scheduled"), "{:?}", events(&shop));
        assert_eq!(shop.codes(), ["service-degraded"]);
    });
}

#[test]
fn revision_that_keeps_exiting_with_zero_fails_and_notifies() {
    run(async {
        let mut shop = Shop::new();
        shop.release("app:1", PAUSE, 1).await;
        for _ in 0..3 {
            shop.world.report_state(&shop.running_task().id, TaskState::Complete);
            shop.advance(7).await;
        }
        assert_eq!(shop.results().await, ["failed"]);

        let events = Deployments.problems(&shop.world.store.view(), shop.world.now);
        assert!(events.iter().any(|event| event.cause.contains("with code 0")), "{events:?}");
    });
}

#[test]
fn runs_of_a_scheduled_job_are_problems_and_no_results() {
    run(async {
        let mut shop = Shop::new();
        let mut nightly = job("shop_nightly", "app:1");
        nightly.schedule = Some(Schedule { cron: "*/5 * * * *".into(), ..Default::default() });
        deploy(&shop.context, shop_with(|stack| stack.services.push(declare(nightly.clone()))))
            .await
            .unwrap();
        shop.advance(60).await;
        assert_eq!(shop.results().await, ["succeeded"]);

        let codes = |shop: &Shop| -> Vec<String> {
            let problems = JobRuns.problems(&shop.world.store.view(), shop.world.now);
            problems.into_iter().map(|problem| problem.code).collect()
        };
        shop.advance(600).await;
        assert_eq!(codes(&shop), ["job-run-blocking"]);

        let id = stored::<Service>(&shop.context, "shop_nightly").id;
        shop.world.report_state(&shop.world.tasks(&id)[0].id, TaskState::Failed);
        shop.advance(30).await;
        assert_eq!(shop.world.tasks(&id).len(), 1, "a run should be one attempt");
        assert_eq!(codes(&shop), ["job-failed"]);
        assert_eq!(shop.results().await, ["succeeded"]);
    });
}

#[test]
fn observations_of_a_running_task_become_problems() {
    run(async {
        let mut shop = Shop::new();
        shop.release("app:1", PAUSE, 20).await;
        shop.world.edit::<Task>(&shop.running_task().id, |task| {
            task.status.as_mut().unwrap().observations = Some(TaskObservations {
                oom_kills: 2,
                cpu_throttled: true,
                full_mounts: vec!["/data".into()],
                unknown_names: vec!["web".into(), "nobody".into()],
                unresponsive_mount: "/nas".into(),
                open_files_limit: 24,
                ..TaskObservations::default()
            });
        });
        assert_eq!(
            shop.codes(),
            [
                "processes-oom-killed",
                "cpu-throttled",
                "mount-full",
                "mount-unresponsive",
                "limit-reached"
            ]
        );
    });
}

#[test]
fn closed_port_is_a_fault_only_if_the_service_stays_unreachable() {
    run(async {
        let mut shop = Shop::new();
        let stack = shop_with(|stack| {
            let ports = [80, 90].map(|target| PortConfig { target, ..Default::default() }).into();
            web(stack).endpoint = Some(EndpointSpec { ports, ..Default::default() });
        });
        deploy(&shop.context, stack).await.unwrap();
        shop.advance(1).await;

        for (seconds, socket, code, remedy) in [
            (20, Some("0.0.0.0:81"), "port-idle", "correct the published port"),
            (120, Some("0.0.0.0:81"), "port-closed", "correct the published port"),
            (1, Some("0.0.0.0:90"), "port-idle", "correct the published port"),
            (1, Some("127.0.0.1:80"), "port-closed", "make the application listen on 0.0.0.0:80"),
            (1, None, "port-closed", "check its log: it may be waiting for another service"),
        ] {
            shop.advance(seconds).await;
            shop.world.edit::<Task>(&shop.running_task().id, |task| {
                let addresses = socket.into_iter().map(String::from).collect();
                let listening = Some(ListeningSockets { addresses, ..Default::default() });
                task.status.as_mut().unwrap().observations =
                    Some(TaskObservations { listening, ..Default::default() });
            });
            assert_eq!(shop.codes(), [code], "{socket:?}");
            assert!(shop.problems()[0].remedy.starts_with(remedy), "{:?}", shop.problems());
        }
    });
}

const PULL_ERROR: &str = "failed to pull app:1: not found";

/// Returns the report of a service whose tasks have ended three times in a row in `state`.
async fn report_after_exits(state: TaskState, error: &str, seen: TaskObservations) -> String {
    let mut shop = Shop::new();
    shop.release("app:1", PAUSE, 1).await;

    for _ in 0..3 {
        let id = shop.running_task().id;
        shop.world.report_state(&id, state);
        shop.world.edit::<Task>(&id, |task| {
            let status = task.status.as_mut().unwrap();
            status.err = error.into();
            status.image_unavailable = error == PULL_ERROR;
            status.observations = Some(seen.clone());
        });
        shop.advance(7).await;
    }
    shop.report()
}

#[test]
fn messages_of_common_failures_are_up_to_date() {
    run(async {
        let nothing = TaskObservations::default;
        let out_of_memory = TaskObservations { oom_kills: 1, ..nothing() };
        let unknown_host = TaskObservations { unknown_names: vec!["db.test".into()], ..nothing() };

        let mut report = String::new();
        for (state, error, seen) in [
            (TaskState::Failed, "task: non-zero exit (1)", nothing()),
            (TaskState::Failed, "task: non-zero exit (1)", unknown_host),
            (TaskState::Failed, "task: non-zero exit (137): out of memory", out_of_memory),
            (TaskState::Rejected, PULL_ERROR, nothing()),
            (TaskState::Rejected, "/srv does not exist", nothing()),
            (TaskState::Complete, "", nothing()),
        ] {
            report += &report_after_exits(state, error, seen).await;
        }

        let mut shop = Shop::new();
        shop.release("app:1", PAUSE, 60).await;
        shop.release("bad:2", PAUSE, 2).await;
        report += &shop.report();

        let mut shop = Shop::new();
        let stack = shop_with(|stack| {
            let template = web(stack).task.as_mut().unwrap();
            template.placement.get_or_insert_default().constraints = vec!["node.id==none".into()];
        });
        deploy(&shop.context, stack).await.unwrap();
        shop.advance(130).await;
        report += &shop.report();

        expect![[r#"
            service shop_web: shop_web.1 has failed 3 times in a row: task: non-zero exit (1)
              see 'swarmctl service logs shop_web'
            service shop_web: shop_web.1 has failed 3 times in a row: task: non-zero exit (1)
              see 'swarmctl service logs shop_web'; the task also cannot resolve the name db.test: if the application needs that host, correct its name
            service shop_web: shop_web.1 has failed 3 times in a row: task: non-zero exit (137): out of memory
              the node has run out of memory: set memory limits and reservations
            service shop_web: shop_web.1 has failed 3 times in a row: failed to pull app:1: not found
              check the image's name, and that the nodes can reach its registry; if the image is private, run 'swarmctl login' and deploy with --with-registry-auth
            service shop_web: shop_web.1 has failed 3 times in a row: /srv does not exist
              check the service's image, command and mounts
            service shop_web: shop_web.1 has exited at once with code 0, 3 times in a row
              keep the process in the foreground; if it is meant to exit, set the restart condition to on-failure or run it as a job
            service shop_web: update paused: shop_web.1: failed
              see 'swarmctl service logs shop_web'
            service shop_web: 0 of 1 tasks running: no suitable node (scheduling constraints not satisfied on 1 node)
              make a suitable node available, or change the service's constraints or reservations; 'swarmctl doctor shop_web' lists the nodes
        "#]].assert_eq(&report);
    });
}

#[test]
fn wrong_port_of_a_route_is_named_although_a_published_port_is_open() {
    run(async {
        let mut shop = Shop::new();
        shop.release("app:1", PAUSE, 20).await;

        let mut task = shop.running_task();
        let request = ReadinessRequest { port: 8080, required: true, ..Default::default() };
        task.readiness = Some(ReadinessCheck { requests: vec![request], ..Default::default() });
        task.status.as_mut().unwrap().observations = Some(TaskObservations {
            listening: Some(ListeningSockets {
                addresses: vec!["0.0.0.0:80".into()],
                ..Default::default()
            }),
            readiness: Some(ReadinessResult { listening: true, late: true, ..Default::default() }),
            ..Default::default()
        });

        let service = stored::<Service>(&shop.context, "shop_web");
        assert_eq!(
            remedy::for_task(&shop.world.store.view(), &service, &task),
            "the application listens on 0.0.0.0:80: correct the route, or make the application \
             listen on 0.0.0.0:8080"
        );
    });
}

#[test]
fn starting_task_is_no_problem_until_the_ready_timeout() {
    run(async {
        let mut shop = Shop::new();
        deploy(&shop.context, shop_with(|_| {})).await.unwrap();
        shop.world.run_passes();
        shop.world.report_state(&shop.running_task().id, TaskState::Starting);
        assert_eq!(shop.codes(), [""; 0]);

        shop.world.now += Duration::from_secs(121);
        assert_eq!(shop.codes(), ["service-degraded"]);
    });
}

#[test]
fn dependency_that_is_scaled_to_zero_is_named() {
    run(async {
        let mut shop = Shop::new();
        let stack = shop_with(|stack| {
            let dependency = Dependency { service: "shop_web".into(), ..Default::default() };
            let client = ServiceSpec { depends_on: vec![dependency], ..spec("shop_client") };
            stack.services.push(declare(client));
        });
        deploy(&shop.context, stack).await.unwrap();
        shop.advance(60).await;
        assert_eq!(shop.codes(), [""; 0]);

        shop.scale_to_zero().await;
        assert_eq!(shop.codes(), ["dependency-without-tasks"]);
        assert!(shop.problems()[0].cause.ends_with("a dependency of shop_client"));
    });
}

#[test]
fn completed_revision_fails_and_recovers_with_its_requests() {
    run(async {
        let mut shop = Shop::new();
        shop.release("app:1", PAUSE, 20).await;
        shop.release("app:2", PAUSE, 60).await;
        let outcome = get(&shop.context).await.revisions.pop().unwrap().outcome.unwrap();
        assert!(outcome.verified.ends_with(" running"), "{outcome:?}");

        let id = shop.running_task().service_id;
        for (verdict, expected) in [
            (swarm_api::RequestVerdict::Failed, "failed"),
            (swarm_api::RequestVerdict::Passed, "succeeded"),
        ] {
            let check = swarm_api::RequestCheck { verdict: verdict.into(), requests: 9, errors: 8 };
            shop.world.edit::<Service>(&id, |service| {
                service.update_status.as_mut().unwrap().requests = Some(check);
            });
            shop.advance(1).await;
            assert_eq!(shop.results().await, ["succeeded", expected]);
        }
    });
}

#[test]
fn remedy_names_the_signal_of_a_crash() {
    run(async {
        let mut shop = Shop::new();
        shop.release("app:1", PAUSE, 20).await;
        let service = stored::<Service>(&shop.context, "shop_web");

        for (exit_code, expected) in [(139, "SIGSEGV"), (1, "service logs shop_web")] {
            let mut task = shop.running_task();
            let status = task.status.as_mut().unwrap();
            status.set_state(TaskState::Failed);
            status.container.get_or_insert_default().exit_code = exit_code;

            let remedy = remedy::for_task(&shop.world.store.view(), &service, &task);
            assert!(remedy.contains(expected), "{remedy}");
        }
    });
}

#[test]
fn one_off_job_is_neither_recorded_nor_pruned() {
    run(async {
        let mut shop = Shop::new();
        shop.release("app:1", PAUSE, 20).await;

        let mut annotations = labeled("shop_web-run", "shop").unwrap();
        annotations.labels.insert(swarm_api::service::one_off::LABEL.into(), "shop_web".into());
        let spec = Some(ServiceSpec {
            annotations: Some(annotations),
            mode: Some(service_spec::Mode::ReplicatedJob(ReplicatedJobMode::default())),
            ..ServiceSpec::default()
        });
        shop.world.create(Service { id: "run".into(), spec, ..Service::default() });
        assert!(!get(&shop.context).await.modified);

        deploy(&shop.context, shop_with(|_| {})).await.unwrap();
        assert!(shop.world.store.view().by_name::<Service>("shop_web-run").is_some());
    });
}

#[test]
fn commit_fails_and_recovers_with_its_revision() {
    let now = UnixTime::EPOCH;
    let state = SyncState::Synced.into();
    let mut status = FollowStatus { state, applied_commit: "c".into(), ..Default::default() };

    let failed = DeployOutcome::new(DeployResult::Failed);
    record_deployment(&mut status, DeployResult::Deploying, &failed, now);
    assert!(status.problem().unwrap().starts_with("commit c failed"));

    let recovered = DeployOutcome::new(DeployResult::Succeeded);
    record_deployment(&mut status, DeployResult::Failed, &recovered, now);
    assert_eq!((status.state(), status.failure), (SyncState::Synced, None));
}

#[test]
fn return_to_a_failed_commit_is_not_synced() {
    run(async {
        let mut shop = Shop::new();
        shop.release("app:1", ROLL_BACK, 60).await;
        shop.release("bad:1", ROLL_BACK, 60).await;
        shop.world.edit::<Stack>(&stored::<Stack>(&shop.context, "shop").id, |stack| {
            stack.follow = Some(StackFollow::default());
        });

        let attempt = |commit: &str| SyncAttempt { commit: commit.into(), ..Default::default() };
        let (bad, invalid) = (attempt("bad"), attempt("invalid"));
        for transition in [
            Transition::Applied(&bad, 2),
            Transition::Reported(&invalid, SyncOutcome::Rejected, "syntax error"),
            Transition::Reported(&bad, SyncOutcome::Unchanged, ""),
        ] {
            let context = &shop.context;
            let written =
                context.write(|tx| crate::stack::follow::advance(context, tx, "shop", transition));
            written.await.unwrap();
        }

        let status = stored::<Stack>(&shop.context, "shop").follow.unwrap().status.unwrap();
        assert_eq!(status.state(), SyncState::Failed);
        assert_eq!(status.failure.unwrap().commit, "bad");
    });
}

#[test]
fn time_for_an_answer_starts_when_the_whole_stack_has_started() {
    run(async {
        let mut shop = Shop::new();
        let stack = shop_with(|stack| {
            let ports = vec![PortConfig { target: 80, ..Default::default() }];
            web(stack).endpoint = Some(EndpointSpec { ports, ..Default::default() });
            stack.services.push(declare(job("shop_migrate", "app:1")));
        });
        deploy(&shop.context, stack).await.unwrap();
        shop.advance(1).await;
        shop.world.edit::<Task>(&shop.running_task().id, |task| {
            let listening = Some(ListeningSockets::default());
            task.status.as_mut().unwrap().observations =
                Some(TaskObservations { listening, ..Default::default() });
        });

        shop.advance(600).await;
        shop.world.complete_running_tasks(&stored::<Service>(&shop.context, "shop_migrate").id);
        for (seconds, expected) in [(100, "deploying"), (30, "failed")] {
            shop.advance(seconds).await;
            assert_eq!(shop.results().await, [expected]);
        }
    });
}
