//! Progress tracking tests with simulated manager responses.

use prost_types::Timestamp;
use swarm_api::{
    Annotations, JobRun, JobStatus, Meta, ReplicatedMode, RunState, ServiceSpec, TaskSpec,
    TaskStatus, UpdateConfig, UpdateStatus, service_spec,
};

use super::*;

fn service(replicas: u64) -> Service {
    Service {
        spec: Some(ServiceSpec {
            mode: Some(service_spec::Mode::Replicated(ReplicatedMode { replicas })),
            ..ServiceSpec::default()
        }),
        ..Service::default()
    }
}

fn with_restart(mut service: Service, condition: RestartCondition, attempts: u64) -> Service {
    let policy = RestartPolicy {
        condition: condition.into(),
        max_attempts: attempts,
        ..RestartPolicy::default()
    };
    let task = TaskSpec { restart: Some(policy), ..TaskSpec::default() };
    service.spec.as_mut().unwrap().task = Some(task);
    service
}

fn with_update(mut service: Service, state: UpdateState) -> Service {
    let status = UpdateStatus { state: state.into(), message: "why".into(), ..Default::default() };
    service.update_status = Some(status);
    service
}

fn task(slot: u64, created: i64, state: TaskState, desired: TaskState) -> Task {
    Task {
        id: format!("{slot}-{created}"),
        slot,
        service_annotations: Some(Annotations { name: "web".into(), ..Default::default() }),
        meta: Some(Meta {
            created_at: Some(Timestamp { seconds: created, nanos: 0 }),
            created_index: created.unsigned_abs(),
            ..Meta::default()
        }),
        status: Some(TaskStatus { state: state.into(), ..TaskStatus::default() }),
        desired_state: desired.into(),
        ..Task::default()
    }
}

fn running(slot: u64) -> Task {
    task(slot, 1, TaskState::Running, TaskState::Running)
}

fn failed(slot: u64, created: i64) -> Task {
    let mut task = task(slot, created, TaskState::Failed, TaskState::Shutdown);
    task.status.as_mut().unwrap().err = "task: non-zero exit (1)".into();
    task
}

fn advance(
    tracker: &mut ProgressState,
    service: &Service,
    tasks: &[Task],
    seconds: u64,
) -> Progress {
    let tasks: Vec<&Task> = tasks.iter().collect();
    let counts = ServiceCounts::default();
    tracker.advance(&Observation {
        service,
        counts,
        tasks: &tasks,
        elapsed: Duration::from_secs(seconds),
    })
}

fn evaluate(service: &Service, tasks: &[Task]) -> Progress {
    advance(&mut ProgressState::new(false, true, None), service, tasks, 0)
}

#[test]
fn converges_after_monitor_period() {
    let (mut tracker, service) = (ProgressState::new(false, true, None), service(2));
    let progress = advance(&mut tracker, &service, &[running(1)], 0);
    assert_eq!((progress.done_and_desired, progress.status), ((1, 2), Status::InProgress));
    let tasks = [running(1), running(2)];
    let progress = advance(&mut tracker, &service, &tasks, 1);
    let period = Duration::from_secs(5);
    assert_eq!(progress.status, Status::Stabilizing { remaining: period, total: period });
    assert_eq!(advance(&mut tracker, &service, &tasks, 6).status, Status::Done);
}

#[test]
fn failure_restarts_verification_and_is_reported_once() {
    let (mut tracker, service) = (ProgressState::new(false, true, None), service(1));
    advance(&mut tracker, &service, &[running(1)], 0);
    let after = [failed(1, 1), task(1, 2, TaskState::Ready, TaskState::Ready)];
    let progress = advance(&mut tracker, &service, &after, 1);
    assert_eq!(
        progress.messages,
        ["web.1: failed: task: non-zero exit (1)", "Detected task failure"]
    );
    assert_eq!(progress.status, Status::InProgress);
    assert_eq!(progress.slots[0].reason, "failed: task: non-zero exit (1)");
    assert!(advance(&mut tracker, &service, &after, 2).messages.is_empty());
    let restarted = [failed(1, 1), task(1, 2, TaskState::Running, TaskState::Running)];
    let progress = advance(&mut tracker, &service, &restarted, 6);
    assert!(matches!(progress.status, Status::Stabilizing { .. }));
}

#[test]
fn pending_task_shows_reason() {
    let mut pending = task(1, 1, TaskState::Pending, TaskState::Running);
    pending.status.as_mut().unwrap().message = "no suitable node (1 node not available)".into();
    let progress = evaluate(&service(1), &[pending]);
    assert_eq!(progress.reasons_suffix(), ": no suitable node (1 node not available)");
}

#[test]
fn paused_or_rolled_back_update_fails() {
    let cases = [
        (UpdateState::UpdatePaused, "service update paused: why"),
        (UpdateState::RollbackPaused, "service rollback paused: why"),
        (UpdateState::RollbackCompleted, "service rolled back: why"),
    ];
    for (state, expected) in cases {
        let progress = evaluate(&with_update(service(1), state), &[running(1)]);
        assert_eq!(progress.status, Status::Failed(expected.into()));
    }
}

#[test]
fn requested_rollback_succeeds_on_completion() {
    let service = with_update(service(1), UpdateState::RollbackCompleted);
    let progress = advance(&mut ProgressState::new(true, true, None), &service, &[running(1)], 0);
    assert_eq!((progress.rolling_back, progress.status), (true, Status::Done));
}

#[test]
fn completed_update_skips_verification() {
    let service = with_update(service(1), UpdateState::UpdateCompleted);
    assert_eq!(evaluate(&service, &[running(1)]).status, Status::Done);
    assert_eq!(evaluate(&service, &[]).status, Status::InProgress);
}

#[test]
fn allows_grace_period_while_manager_monitors() {
    let service = with_update(service(1), UpdateState::Updating);
    let mut tracker = ProgressState::new(false, true, None);
    advance(&mut tracker, &service, &[running(1)], 0);
    let progress = advance(&mut tracker, &service, &[running(1)], 6);
    assert!(matches!(progress.status, Status::Stabilizing { .. }));
    assert_eq!(advance(&mut tracker, &service, &[running(1)], 7).status, Status::Done);
}

#[test]
fn one_shot_task_result_determines_status() {
    let one_shot = with_restart(service(1), RestartCondition::None, 0);
    let completed = task(1, 1, TaskState::Complete, TaskState::Running);
    let progress = evaluate(&one_shot, std::slice::from_ref(&completed));
    assert_eq!(progress.done_and_desired, (1, 1));
    assert_eq!(evaluate(&service(1), &[completed]).status, Status::InProgress);
    let progress = evaluate(&one_shot, &[failed(1, 1)]);
    let Status::Failed(reason) = progress.status else { panic!("{progress:?}") };
    assert_eq!(reason, "web.1: failed: task: non-zero exit (1) (restart condition is none)");
}

#[test]
fn fails_when_restart_attempts_are_exhausted() {
    let service = with_restart(service(1), RestartCondition::Any, 1);
    assert_eq!(evaluate(&service, &[failed(1, 1)]).status, Status::InProgress);
    let progress = evaluate(&service, &[failed(1, 1), failed(1, 2)]);
    assert!(matches!(progress.status, Status::Failed(_)), "{progress:?}");
}

#[test]
fn job_failure_follows_run_state() {
    let mut job = with_restart(service(1), RestartCondition::Any, 1);
    let run = |state: RunState| JobRun { state: state.into(), ..JobRun::default() };
    for (state, is_failed) in [(RunState::Active, false), (RunState::Failed, true)] {
        job.job_status = Some(JobStatus { runs: vec![run(state)], ..JobStatus::default() });
        let progress = evaluate(&job, &[failed(1, 1), failed(1, 2)]);
        assert_eq!(matches!(progress.status, Status::Failed(_)), is_failed, "{progress:?}");
    }
}

#[test]
fn fails_on_crash_loop() {
    let tasks = [failed(1, 1), failed(1, 2), failed(1, 3)];
    let mut tracker = ProgressState::new(false, true, Some(3));
    assert_eq!(advance(&mut tracker, &service(1), &tasks[..2], 0).status, Status::InProgress);
    let progress = advance(&mut tracker, &service(1), &tasks, 0);
    assert!(matches!(progress.status, Status::Failed(_)), "{progress:?}");
    assert_eq!(evaluate(&service(1), &tasks).status, Status::InProgress);
}

#[test]
fn repeated_successful_exits_fail_with_hint() {
    let complete = |created| task(1, created, TaskState::Complete, TaskState::Shutdown);
    let tasks = [complete(1), complete(2), complete(3)];
    let status_for = |condition| {
        let service = with_restart(service(1), condition, 0);
        let mut tracker = ProgressState::new(false, true, Some(3));
        advance(&mut tracker, &service, &[], 0);
        advance(&mut tracker, &service, &tasks, 1).status
    };
    let Status::Failed(text) = status_for(RestartCondition::Any) else {
        panic!("wait should have failed")
    };
    assert!(text.starts_with("web.1: process exited successfully 3 times"), "{text}");
    assert!(!matches!(status_for(RestartCondition::OnFailure), Status::Failed(_)));
}

#[test]
fn ignores_failures_from_before_deploy() {
    let tasks = [failed(1, 1), failed(1, 2), failed(1, 3), failed(1, 4)];
    let mut tracker = ProgressState::new(false, true, Some(3));
    assert_eq!(advance(&mut tracker, &service(1), &tasks[..3], 0).status, Status::InProgress);
    // If the cause persists, one more failure aborts the wait.
    let progress = advance(&mut tracker, &service(1), &tasks, 1);
    assert!(matches!(progress.status, Status::Failed(_)), "{progress:?}");
}

#[test]
fn ignores_tasks_pending_removal() {
    let removed = task(2, 1, TaskState::Running, TaskState::Remove);
    let progress = evaluate(&service(1), &[running(1), removed]);
    assert_eq!((progress.done_and_desired, progress.slots.len()), ((1, 1), 1));
}

#[test]
fn hides_task_stopped_by_scale_down() {
    let stopping = task(2, 1, TaskState::Running, TaskState::Shutdown);
    let progress = evaluate(&service(1), &[running(1), stopping]);
    assert_eq!((progress.done_and_desired, progress.slots.len()), ((1, 1), 1));
}

#[test]
fn zero_monitor_period_skips_verification() {
    let mut service = service(1);
    let update = UpdateConfig {
        monitor: Some(swarm_api::time::to_proto(Duration::ZERO)),
        ..UpdateConfig::default()
    };
    service.spec.as_mut().unwrap().update = Some(update);
    assert_eq!(evaluate(&service, &[running(1)]).status, Status::Done);
    assert_eq!(evaluate(&super::tests::service(0), &[]).status, Status::Done);
}

#[test]
fn unchanged_service_skips_verification() {
    let mut tracker = ProgressState::new(false, false, None);
    assert_eq!(advance(&mut tracker, &service(1), &[running(1)], 0).status, Status::Done);
}

#[test]
fn paused_update_reports_task_failure() {
    let paused = with_update(service(1), UpdateState::UpdatePaused);
    let progress = evaluate(&paused, &[failed(1, 1)]);
    let expected = "service update paused: why; web.1: failed: task: non-zero exit (1)";
    assert_eq!(progress.status, Status::Failed(expected.into()));
}
