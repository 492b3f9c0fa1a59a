//! Tests for one-off jobs and cron jobs.

use swarm_api::{
    Concurrency, GlobalJobMode, JobRun, ReplicatedJobMode, RestartCondition, RunState, Schedule,
};

use super::*;

fn as_job(total: u64, max_concurrent: u64) -> impl Fn(&mut ServiceSpec) {
    move |spec| {
        let mode = ReplicatedJobMode { max_concurrent, total_completions: total };
        spec.mode = Some(service_spec::Mode::ReplicatedJob(mode));
        let condition = RestartCondition::OnFailure.into();
        set_restart_policy(
            spec,
            RestartPolicy { condition, delay: seconds(5), ..Default::default() },
        );
    }
}

fn as_global_job(spec: &mut ServiceSpec) {
    as_job(0, 0)(spec);
    spec.mode = Some(service_spec::Mode::GlobalJob(GlobalJobMode {}));
}

fn as_cron_job(cron: &str, concurrency: Concurrency) -> impl Fn(&mut ServiceSpec) {
    move |spec| {
        as_job(1, 1)(spec);
        let concurrency = concurrency.into();
        spec.schedule = Some(Schedule { cron: cron.into(), concurrency, ..Schedule::default() });
    }
}

fn runs(world: &World, service: &str) -> Vec<JobRun> {
    world.get_service(service).job_status.unwrap_or_default().runs
}

/// Returns the job's active tasks.
fn active_job_tasks(world: &World, service: &str) -> Vec<Task> {
    let mut tasks = world.tasks(service);
    tasks.retain(|t| t.desired_state() <= TaskState::Complete && !t.is_terminal());
    tasks
}

fn run_states(world: &World, service: &str) -> Vec<RunState> {
    runs(world, service).iter().map(JobRun::state).collect()
}

/// Updates a job and starts a new run, as the control API does.
fn update_job(world: &World, service: &str, image: &str) {
    world.set_image(service, image);
    let now = world.now;
    world.edit::<Service>(service, |s| job::start_run(s, now, ""));
}

#[test]
fn honors_total_completions_and_max_concurrent() {
    let mut world = World::new(&["a", "b"]);
    world.create_service("sum", 5, as_job(5, 2));
    for (done, running) in [(0, 2), (2, 2), (4, 1)] {
        world.converge();
        let completed =
            world.tasks("sum").iter().filter(|t| t.state() == TaskState::Complete).count();
        assert_eq!((completed, world.running_count("sum")), (done, running));
        assert_eq!(run_states(&world, "sum"), [RunState::Active]);
        world.complete_running_tasks("sum");
    }
    world.advance_secs(3600);
    let mut slots: Vec<u64> = world.tasks("sum").iter().map(|t| t.slot).collect();
    slots.sort_unstable();
    assert_eq!(slots, [1, 2, 3, 4, 5]);
    assert!(world.tasks("sum").iter().all(|t| t.desired_state() == TaskState::Complete));
    assert_eq!(run_states(&world, "sum"), [RunState::Complete]);
}

#[test]
fn job_fails_after_task_exhausts_retries() {
    let mut world = World::new(&["a"]);
    world.create_service("sum", 2, |spec| {
        as_job(2, 2)(spec);
        task_template(spec).restart.as_mut().unwrap().max_attempts = 1;
    });
    world.converge();
    let first = world.tasks("sum")[0].clone();
    world.report_state(&first.id, TaskState::Failed);
    world.converge();
    assert_eq!(run_states(&world, "sum"), [RunState::Active]);
    world.advance_secs(10);
    assert_eq!(world.running_count("sum"), 2);
    let retry = active_job_tasks(&world, "sum").into_iter().find(|t| t.slot == first.slot).unwrap();
    world.report_state(&retry.id, TaskState::Failed);
    world.converge();
    world.complete_running_tasks("sum");
    world.converge();
    let run = runs(&world, "sum").remove(0);
    assert_eq!(run.state(), RunState::Failed);
    assert!(run.message.starts_with("1 of 2 tasks completed; sum."), "{}", run.message);
}

#[test]
fn failing_job_has_bounded_task_history() {
    let mut world = World::new(&["a"]);
    world.create_service("sum", 1, as_job(1, 1));
    for _ in 0..20 {
        world.advance_secs(600);
        let live = active_job_tasks(&world, "sum").remove(0);
        world.report_state(&live.id, TaskState::Failed);
    }
    world.converge();
    assert_eq!(world.tasks("sum").len(), 5);
}

#[test]
fn job_task_moves_off_down_or_drained_node() {
    let mut world = World::new(&["a", "b", "c"]);
    world.create_service("sum", 1, as_job(1, 1));
    world.converge();
    for case in [0, 1] {
        let node = active_job_tasks(&world, "sum")[0].node_id.clone();
        match case {
            0 => world.set_node_state(&node, NodeState::NodeDown),
            _ => world.set_availability(&node, NodeAvailability::Drain),
        }
        world.converge();
        let live = active_job_tasks(&world, "sum");
        assert_eq!(live.len(), 1);
        assert_ne!(live[0].node_id, node);
        assert_eq!(live[0].state(), TaskState::Running);
    }
}

#[test]
fn job_task_keeps_running_while_eviction_is_paused() {
    for is_global in [false, true] {
        let mut world = World::new(&["a"]);
        if is_global {
            world.create_service("sum", 0, as_global_job);
        } else {
            world.create_service("sum", 1, as_job(1, 1));
        }
        world.converge();
        let before = active_job_tasks(&world, "sum");

        world.set_node_state("a", NodeState::NodeDown);
        world.edit::<Node>("a", |node| node.status.as_mut().unwrap().eviction_paused = true);
        world.advance_secs(30);
        assert_eq!(world.tasks("sum"), before);
        assert_eq!(run_states(&world, "sum"), [RunState::Active]);

        world.edit::<Node>("a", |node| node.status.as_mut().unwrap().eviction_paused = false);
        world.run_passes();
        if is_global {
            assert_eq!(run_states(&world, "sum"), [RunState::Failed]);
        } else {
            assert_eq!(world.tasks("sum")[0].desired_state(), TaskState::Shutdown);
            assert_eq!(world.tasks("sum").len(), 2);
        }
    }
}

#[test]
fn global_job_runs_once_per_node_including_new_nodes() {
    let mut world = World::new(&["a", "b"]);
    world.create_service("clean", 0, as_global_job);
    world.converge();
    world.complete_running_tasks("clean");
    world.converge();
    assert_eq!(run_states(&world, "clean"), [RunState::Complete]);
    world.add_node("c");
    world.converge();
    assert_eq!(run_states(&world, "clean"), [RunState::Active]);
    assert_eq!(world.running_count("clean"), 1);
    world.complete_running_tasks("clean");
    world.advance_secs(60);
    assert_eq!(run_states(&world, "clean"), [RunState::Complete]);
    assert_eq!(world.tasks("clean").len(), 3);
}

#[test]
fn updated_job_waits_for_old_tasks_to_stop() {
    let mut world = World::new(&["a"]);
    world.create_service("migrate", 1, as_job(1, 1));
    world.converge();
    update_job(&world, "migrate", "app:2");
    world.run_passes();
    assert_eq!(world.tasks("migrate").len(), 1, "two versions of a job should never overlap");
    world.converge();
    let tasks = world.tasks("migrate");
    assert_eq!((tasks.len(), tasks[0].job_iteration), (1, 2));
    assert_eq!(tasks[0].state(), TaskState::Running);
}

#[test]
fn cron_job_runs_when_due_and_prunes_history() {
    let mut world = World::new(&["a"]);
    world.create_service("backup", 1, as_cron_job("* * * * *", Concurrency::Forbid));
    world.converge();
    assert!(world.tasks("backup").is_empty());
    for _ in 0..8 {
        world.advance_secs(60);
        assert_eq!(world.running_count("backup"), 1);
        world.complete_running_tasks("backup");
    }
    world.converge();
    let iterations: Vec<u64> = runs(&world, "backup").iter().map(|run| run.iteration).collect();
    assert_eq!(iterations, [4, 5, 6, 7, 8]);
    assert_eq!(world.tasks("backup").len(), 5);
}

#[test]
fn overlapping_run_follows_concurrency_policy() {
    for (concurrency, expected, running) in [
        (Concurrency::Forbid, vec![RunState::Active], 1),
        (Concurrency::Allow, vec![RunState::Active; 3], 3),
        (Concurrency::Replace, vec![RunState::Replaced, RunState::Replaced, RunState::Active], 1),
    ] {
        let mut world = World::new(&["a"]);
        world.create_service("backup", 1, as_cron_job("* * * * *", concurrency));
        world.advance_secs(180);
        assert_eq!(run_states(&world, "backup"), expected, "{concurrency:?}");
        assert_eq!(world.running_count("backup"), running, "{concurrency:?}");
        let skipped: u64 = runs(&world, "backup").iter().map(|run| run.skipped).sum();
        assert_eq!(skipped, if concurrency == Concurrency::Forbid { 2 } else { 0 });
    }
}

#[test]
fn missed_occurrences_coalesce_into_one_run() {
    let mut world = World::new(&["a"]);
    world.create_service("backup", 1, as_cron_job("*/5 * * * *", Concurrency::Allow));
    world.converge();
    world.now += 3600 * SECOND;
    world.converge();
    let runs = runs(&world, "backup");
    assert_eq!(runs.len(), 1);
    assert!(runs[0].message.starts_with("was due 12 times since 1970-01-01 00:20 UTC"), "{runs:?}");
}

#[test]
fn run_is_stopped_at_its_time_limit_and_the_next_one_starts() {
    let mut world = World::new(&["a"]);
    world.create_service("backup", 1, |spec| {
        as_cron_job("*/5 * * * *", Concurrency::Forbid)(spec);
        spec.schedule.as_mut().unwrap().timeout = seconds(100);
    });
    // The first run is due after 200 seconds.
    world.advance_secs(299);
    assert_eq!(world.running_count("backup"), 1);

    world.advance_secs(60);
    assert_eq!(world.running_count("backup"), 0);
    assert!(runs(&world, "backup")[0].message.starts_with("exceeded its time limit"));

    world.advance_secs(150);
    assert_eq!(run_states(&world, "backup"), [RunState::Failed, RunState::Active]);
    assert_eq!(world.running_count("backup"), 1);
}
