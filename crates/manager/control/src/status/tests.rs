//! Status tests on a store without Raft.

use swarm_api::id::Id;
use swarm_api::rollout_status::State;
use swarm_api::time::UnixTime;
use swarm_api::*;
use swarm_raft_store::{Store, StoreError};

use super::{StatusCache, affected_statuses, crash_loop, service_status};

fn service(mode: service_spec::Mode, restart: RestartPolicy) -> Service {
    let spec = ServiceSpec {
        annotations: Some(Annotations { name: "web".into(), ..Annotations::default() }),
        mode: Some(mode),
        task: Some(TaskSpec { restart: Some(restart), ..TaskSpec::default() }),
        ..ServiceSpec::default()
    };
    Service { id: "s".into(), spec: Some(spec), ..Service::default() }
}

fn replicated(condition: RestartCondition, max_attempts: u64) -> Service {
    let restart = RestartPolicy { condition: condition.into(), max_attempts, ..Default::default() };
    service(service_spec::Mode::Replicated(ReplicatedMode { replicas: 1 }), restart)
}

fn task(slot: u64, state: TaskState, desired: TaskState) -> Task {
    let err = if state == TaskState::Failed { "exit 1" } else { "" };
    Task {
        id: id::random_id(),
        service_id: "s".into(),
        slot,
        node_id: "n".into(),
        service_annotations: Some(Annotations { name: "web".into(), ..Annotations::default() }),
        status: Some(TaskStatus { state: state.into(), err: err.into(), ..TaskStatus::default() }),
        desired_state: desired.into(),
        ..Task::default()
    }
}

fn running() -> Task {
    task(1, TaskState::Running, TaskState::Running)
}

fn failed() -> Task {
    task(1, TaskState::Failed, TaskState::Shutdown)
}

fn lease_expired() -> Task {
    let mut task = failed();
    task.status.as_mut().unwrap().set_termination_reason(TerminationReason::LeaseExpired);
    task
}

/// Returns a store with the service and its tasks, which are created in order.
async fn store_with(service: &Service, tasks: &[Task]) -> Store {
    let store = Store::standalone();
    store
        .transact::<_, StoreError>(UnixTime::EPOCH, |tx| tx.create(service.clone()))
        .await
        .unwrap();
    for task in tasks {
        store
            .transact::<_, StoreError>(UnixTime::EPOCH, |tx| tx.create(task.clone()))
            .await
            .unwrap();
    }
    store
}

async fn status(service: &Service, tasks: &[Task]) -> ServiceStatus {
    service_status(&store_with(service, tasks).await.view(), service)
}

async fn rollout(service: &Service, tasks: &[Task]) -> (State, String) {
    let rollout = status(service, tasks).await.rollout.unwrap();
    (rollout.state(), rollout.reason)
}

#[tokio::test]
async fn only_current_running_tasks_complete_rollout() {
    let service = replicated(RestartCondition::Any, 0);
    assert_eq!(rollout(&service, &[running()]).await.0, State::Converged);
    for task in [
        Task { spec_version: 7, ..running() },
        task(1, TaskState::Running, TaskState::Remove),
        task(1, TaskState::Complete, TaskState::Running),
    ] {
        assert_eq!(rollout(&service, &[task]).await.0, State::Progressing);
    }
}

#[tokio::test]
async fn rollout_follows_update_state_even_if_task_failed() {
    for (update, task, expected) in [
        (UpdateState::Updating, failed(), State::Progressing),
        (UpdateState::Updating, running(), State::Progressing),
        (UpdateState::UpdatePaused, failed(), State::Paused),
        (UpdateState::RollbackStarted, failed(), State::RollingBack),
        (UpdateState::RollbackPaused, failed(), State::Paused),
        (UpdateState::RollbackCompleted, running(), State::RolledBack),
        (UpdateState::UpdateCompleted, running(), State::Converged),
    ] {
        let status =
            UpdateStatus { state: update.into(), reason: "why".into(), ..Default::default() };
        let service =
            Service { update_status: Some(status), ..replicated(RestartCondition::None, 0) };

        // The message of a converged service names only the nodes that are down.
        let reason = if expected == State::Converged { "" } else { "why" };
        assert_eq!(rollout(&service, &[task]).await, (expected, reason.into()), "{update:?}");
    }
}

#[tokio::test]
async fn rollout_fails_when_restart_policy_allows_no_retry() {
    let one_shot = replicated(RestartCondition::None, 0);
    let completed = task(1, TaskState::Complete, TaskState::Running);
    assert_eq!(rollout(&one_shot, &[completed]).await.0, State::Converged);
    let reason = "web.1: failed: exit 1 (restart condition is none)";
    assert_eq!(rollout(&one_shot, &[failed()]).await, (State::Failed, reason.into()));
}

#[tokio::test]
async fn rollout_fails_after_the_last_attempt_even_if_the_history_is_incomplete() {
    let limited = replicated(RestartCondition::Any, 1);
    let first = Task { spec: limited.task_spec().cloned().map(Into::into), ..failed() };
    let restarted = |task| Task {
        spec: limited.task_spec().cloned().map(Into::into),
        restart_count: 1,
        ..task
    };

    for (history, expected) in [
        (vec![first.clone()], State::Progressing),
        (vec![first.clone(), restarted(failed())], State::Failed),
        (vec![first, restarted(lease_expired())], State::Progressing),
        (vec![restarted(lease_expired()), restarted(failed())], State::Failed),
    ] {
        assert_eq!(rollout(&limited, &history).await.0, expected);
    }
}

#[tokio::test]
async fn expired_leases_do_not_turn_one_crash_into_a_loop() {
    let service = replicated(RestartCondition::Any, 0);
    let current = Task { consecutive_failures: 3, ..running() };

    for (history, is_loop) in [
        (vec![failed(), current.clone()], true),
        (vec![failed(), lease_expired(), lease_expired(), current], false),
    ] {
        let view = store_with(&service, &history).await.view();
        assert_eq!(crash_loop::find(&view, &service, UnixTime::EPOCH).is_some(), is_loop);
    }
}

#[tokio::test]
async fn rejected_attempts_of_a_running_update_are_a_loop() {
    for (state, attempts, is_loop) in [
        (UpdateState::Updating, 2, false),
        (UpdateState::Updating, 3, true),
        (UpdateState::RollbackStarted, 3, true),
        (UpdateState::UpdateCompleted, 3, false),
    ] {
        let update_status = Some(UpdateStatus { state: state.into(), ..UpdateStatus::default() });
        let service = Service { update_status, ..replicated(RestartCondition::Any, 0) };
        let rejected = |_| task(1, TaskState::Rejected, TaskState::Shutdown);
        let history: Vec<Task> = (0..attempts).map(rejected).collect();

        let view = store_with(&service, &history).await.view();
        let found = crash_loop::find(&view, &service, UnixTime::EPOCH);
        assert_eq!(found.is_some(), is_loop, "{state:?}, {attempts} attempts");
    }
}

#[tokio::test]
async fn job_follows_run_state_and_is_never_degraded() {
    let mode = ReplicatedJobMode { max_concurrent: 2, total_completions: 2 };
    let mut job = service(service_spec::Mode::ReplicatedJob(mode), RestartPolicy::default());
    let tasks = [1, 2].map(|slot| task(slot, TaskState::Complete, TaskState::Complete));
    for (run, expected) in [
        (RunState::Active, State::Progressing),
        (RunState::Failed, State::Failed),
        (RunState::Complete, State::Converged),
    ] {
        let runs = vec![JobRun { state: run.into(), ..JobRun::default() }];
        job.job_status = Some(JobStatus { runs, ..JobStatus::default() });
        let status = status(&job, &tasks).await;
        let counts = ServiceCounts { running: 0, desired: 2, completed: 2, total_completions: 2 };
        assert_eq!((status.counts, status.degraded), (Some(counts), false));
        assert_eq!(status.rollout.unwrap().state(), expected);
    }
}

#[tokio::test]
async fn failing_slot_reports_last_error_and_retry_time() {
    let retry_at = Some(UnixTime::from_nanos(90).into());
    let next = task(1, TaskState::Ready, TaskState::Ready);
    let next = Task { consecutive_failures: 3, start_after: retry_at, ..next };
    let status = status(&replicated(RestartCondition::Any, 0), &[failed(), next]).await;
    assert!(status.degraded);
    let expected = TaskError { message: "exit 1 (3 times)".into(), retry_at, is_progress: false };
    assert_eq!(status.errors, [expected]);
}

#[tokio::test]
async fn wait_for_the_previous_task_is_progress() {
    let stopping = task(1, TaskState::Running, TaskState::Shutdown);
    let next = task(1, TaskState::Ready, TaskState::Ready);
    let status = status(&replicated(RestartCondition::Any, 0), &[stopping, next]).await;
    assert!(status.errors[0].is_progress, "{status:?}");
}

#[tokio::test]
async fn node_change_affects_services_only_if_counts_can_change() {
    let store = store_with(&replicated(RestartCondition::Any, 0), &[running()]).await;
    let node = Node { id: "n".into(), ..Node::default() };
    store.transact::<_, StoreError>(UnixTime::EPOCH, |tx| tx.create(node.clone())).await.unwrap();
    let mut commits = store.subscribe();
    let mut statuses_after = async |status: NodeStatus| {
        let node = Node {
            status: Some(status),
            ..store.view().get::<Node>(Id::new("n")).unwrap().clone()
        };
        store
            .transact::<_, StoreError>(UnixTime::EPOCH, |tx| tx.update(node.clone()))
            .await
            .unwrap();
        let commit = commits.next().await.unwrap();
        let (view, other) = (store.view(), ["other".to_owned()].into());
        assert!(affected_statuses(&view, commit.changes.iter(), Some(&other)).is_empty());
        affected_statuses(&view, commit.changes.iter(), None)
    };
    let moved = NodeStatus { addr: "10.0.0.2".into(), ..NodeStatus::default() };
    assert!(statuses_after(moved).await.is_empty());
    let down = NodeStatus { state: NodeState::NodeDown.into(), ..NodeStatus::default() };
    assert!(statuses_after(down).await["s"].degraded);
}

#[tokio::test]
async fn cached_status_is_computed_once_per_change() {
    let tasks: Vec<Task> =
        (1..=20).map(|n| task(n, TaskState::Running, TaskState::Running)).collect();
    let store = store_with(&replicated(RestartCondition::Any, 0), &tasks).await;
    let (cache, computed) = (StatusCache::default(), std::cell::Cell::new(0));
    let check = |expected: u32| {
        let view = store.view();
        let service = view.get::<Service>(Id::new("s")).unwrap();
        let compute = || {
            computed.set(computed.get() + 1);
            service_status(&view, service)
        };
        assert_eq!(cache.get_or_compute(&view, service, compute), service_status(&view, service));
        assert_eq!(computed.get(), expected);
    };
    check(1);
    let other = Task { service_id: "other".into(), ..running() };
    store.transact::<_, StoreError>(UnixTime::EPOCH, |tx| tx.create(other.clone())).await.unwrap();
    check(1);
    let moved = Task { slot: 2, ..store.view().get::<Task>(tasks[0].id()).unwrap().clone() };
    store.transact::<_, StoreError>(UnixTime::EPOCH, |tx| tx.update(moved.clone())).await.unwrap();
    check(2);
    store
        .transact::<_, StoreError>(UnixTime::EPOCH, |tx| tx.remove::<Task>(tasks[1].id()))
        .await
        .unwrap();
    check(3);
    let status = Some(NodeStatus { state: NodeState::NodeDown.into(), ..NodeStatus::default() });
    let node = Node { id: "n".into(), status, ..Node::default() };
    store.transact::<_, StoreError>(UnixTime::EPOCH, |tx| tx.create(node.clone())).await.unwrap();
    check(4);
    check(4);
}
