//! Tracker tests with simulated manager responses.

use swarm_api::{
    Annotations, Meta, ReplicatedJobMode, RestartPolicy, ServiceSpec, TaskSpec, TaskStatus,
    UpdateConfig, UpdateStatus, service_spec,
};

use super::*;

/// A tracker and the service that it observes.
struct Fixture {
    tracker: Tracker,
    service: Service,
    volume: Volume,
    /// Time of the next observation, in seconds since the start of the wait.
    now: u64,
    /// The fields of the manager's status that [`Self::observe`] does not set.
    rollout: RolloutStatus,
}

impl Fixture {
    fn new(target: fn(&str, &str) -> WaitTarget) -> Self {
        let service = Service { spec: Some(ServiceSpec::default()), ..Service::default() };
        Self {
            tracker: Tracker::new(&target("id", "web")),
            service,
            volume: Volume::default(),
            now: 0,
            rollout: RolloutStatus::default(),
        }
    }

    fn converging() -> Self {
        Self::new(WaitTarget::converge)
    }

    fn with_update(mut self, state: UpdateState) -> Self {
        self.service.update_status =
            Some(UpdateStatus { state: state.into(), ..Default::default() });
        self
    }

    fn spec(&mut self) -> &mut ServiceSpec {
        self.service.spec.as_mut().unwrap()
    }

    fn at(&mut self, seconds: u64) -> &mut Self {
        self.now = seconds;
        self
    }

    /// Observes a rollout of one slot, of which `done` are complete.
    fn observe(&mut self, state: State, done: u64, tasks: &[Task]) -> Progress {
        let reason =
            if matches!(state, State::Progressing | State::Converged) { "" } else { "why" };
        let rollout = &RolloutStatus {
            state: state.into(),
            done,
            total: 1,
            reason: reason.into(),
            ..self.rollout.clone()
        };
        let (tasks, elapsed) = (&tasks.iter().collect::<Vec<_>>(), Duration::from_secs(self.now));
        let (service, volumes) = (&self.service, &[&self.volume]);
        let now = UnixTime::from_nanos(swarm_api::time::nanos(elapsed));
        self.tracker.advance(&Observation { service, rollout, tasks, volumes, elapsed, now })
    }

    fn converged(&mut self) -> Status {
        self.observe(State::Converged, 1, &[running(1)]).status
    }

    fn progressing(&mut self, tasks: &[Task]) -> Progress {
        self.observe(State::Progressing, 0, tasks)
    }
}

fn roll_back(id: &str, name: &str) -> WaitTarget {
    WaitTarget::converge(id, name).rolling_back()
}

fn task(slot: u64, created_index: u64, state: TaskState, desired: TaskState) -> Task {
    Task {
        id: format!("{slot}-{created_index}"),
        slot,
        service_annotations: Some(Annotations { name: "web".into(), ..Default::default() }),
        meta: Some(Meta { created_index, ..Meta::default() }),
        status: Some(TaskStatus { state: state.into(), ..TaskStatus::default() }),
        desired_state: desired.into(),
        ..Task::default()
    }
}

fn running(slot: u64) -> Task {
    task(slot, 1, TaskState::Running, TaskState::Running)
}

fn failed(created_index: u64) -> Task {
    let mut task = task(1, created_index, TaskState::Failed, TaskState::Shutdown);
    task.status.as_mut().unwrap().err = "exit 1".into();
    task
}

#[test]
fn converges_after_monitor_period() {
    let mut wait = Fixture::converging();
    let progress = wait.progressing(&[]);
    assert_eq!((progress.done_and_desired, progress.status), ((0, 1), Status::InProgress));
    let period = Duration::from_secs(5);
    assert_eq!(wait.at(1).converged(), Status::Stabilizing { remaining: period, total: period });
    assert_eq!(wait.at(6).converged(), Status::Done);
}

#[test]
fn failure_restarts_verification_and_is_reported_once() {
    let mut wait = Fixture::converging();
    wait.converged();
    let after = [failed(1), task(1, 2, TaskState::Ready, TaskState::Ready)];
    let progress = wait.at(1).progressing(&after);
    assert_eq!(progress.messages, ["web.1: failed: exit 1", "Detected task failure"]);
    assert_eq!(progress.status, Status::InProgress);
    assert_eq!(progress.slots[0].reason, "failed: exit 1");
    assert!(wait.at(2).progressing(&after).messages.is_empty());
    assert!(matches!(wait.at(6).converged(), Status::Stabilizing { .. }));
}

#[test]
fn shows_volume_move_and_fails_with_it() {
    let mut wait = Fixture::converging();
    wait.volume.annotations = Some(Annotations { name: "db".into(), ..Default::default() });
    wait.volume.operation = Some(VolumeOperation { automatic: true, ..Default::default() });
    let progress = wait.progressing(&[]);
    assert_eq!((progress.volume_operations.len(), progress.status), (1, Status::InProgress));
    wait.volume.end_operation(VolumePhase::Failed, "disk full", UnixTime::EPOCH);
    let failure = Status::Failed("move of volume db failed: disk full".into());
    assert_eq!(wait.progressing(&[]).status, failure);
}

#[test]
fn pending_task_shows_reason() {
    let mut pending = task(1, 1, TaskState::Pending, TaskState::Running);
    pending.status.as_mut().unwrap().message = "no suitable node".into();
    let progress = Fixture::converging().progressing(&[pending]);
    assert_eq!(progress.reasons_suffix(), ": no suitable node");
}

#[test]
fn unsuccessful_rollout_fails_with_reason_and_task_failures() {
    for (update, state, summary) in [
        (UpdateState::UpdatePaused, State::Paused, "service update paused"),
        (UpdateState::RollbackPaused, State::Paused, "service rollback paused"),
        (UpdateState::RollbackCompleted, State::RolledBack, "service rolled back"),
    ] {
        let progress = Fixture::converging().with_update(update).observe(state, 0, &[failed(1)]);
        assert_eq!(progress.status, Status::Failed("why; web.1: failed: exit 1".into()));

        // A reason that ends with the ID of the failed task adds nothing to that task's failure.
        let task = Task { id: "why".into(), ..failed(1) };
        let progress = Fixture::converging().with_update(update).observe(state, 0, &[task]);
        assert_eq!(progress.status, Status::Failed(format!("{summary}: web.1: failed: exit 1")));
    }
    let progress = Fixture::converging().observe(State::Failed, 0, &[failed(1)]);
    assert_eq!(progress.status, Status::Failed("why".into()));
}

#[test]
fn requested_rollback_succeeds_when_all_tasks_run() {
    let mut wait = Fixture::new(roll_back);
    assert_eq!(wait.observe(State::RolledBack, 0, &[]).status, Status::InProgress);
    let progress = wait.observe(State::RolledBack, 1, &[running(1)]);
    assert_eq!((progress.rolling_back, progress.status), (true, Status::Done));
}

#[test]
fn earlier_rollback_of_an_unchanged_service_is_not_a_failure() {
    let mut wait =
        Fixture::new(WaitTarget::already_running).with_update(UpdateState::RollbackCompleted);
    assert_eq!(wait.observe(State::RolledBack, 1, &[running(1)]).status, Status::Done);
}

#[test]
fn automatic_rollback_never_succeeds() {
    for seconds in [0, 5] {
        let mut wait = Fixture::converging().with_update(UpdateState::RollbackStarted);
        let monitor = Some(swarm_api::time::to_proto(Duration::from_secs(seconds)));
        wait.spec().rollback = Some(UpdateConfig { monitor, ..UpdateConfig::default() });
        for now in [0, 60] {
            let status = wait.at(now).observe(State::RollingBack, 1, &[running(1)]).status;
            assert!(matches!(status, Status::Stabilizing { .. }), "{status:?}");
        }
        let status = wait.observe(State::RolledBack, 1, &[running(1)]).status;
        assert_eq!(status, Status::Failed("why".into()));
    }
}

#[test]
fn update_succeeds_only_when_manager_completes_it() {
    for target in [WaitTarget::converge, WaitTarget::already_running] {
        let mut wait = Fixture::new(target).with_update(UpdateState::Updating);
        for now in [0, 3600] {
            let status = wait.at(now).observe(State::Progressing, 1, &[running(1)]).status;
            assert!(!status.is_final(), "{status:?}");
        }
        assert_eq!(wait.with_update(UpdateState::UpdateCompleted).converged(), Status::Done);
    }
}

#[test]
fn requested_rollback_succeeds_only_when_manager_completes_it() {
    let mut wait = Fixture::new(roll_back).with_update(UpdateState::RollbackStarted);
    for now in [0, 3600] {
        let status = wait.at(now).observe(State::RollingBack, 1, &[running(1)]).status;
        assert!(!status.is_final(), "{status:?}");
    }
    assert_eq!(wait.observe(State::RolledBack, 1, &[running(1)]).status, Status::Done);
}

#[test]
fn skips_verification_if_unnecessary() {
    let mut updated = Fixture::converging().with_update(UpdateState::UpdateCompleted);
    assert_eq!(updated.progressing(&[]).status, Status::InProgress);
    assert_eq!(updated.converged(), Status::Done);
    assert_eq!(Fixture::new(WaitTarget::already_running).converged(), Status::Done);
    let mut unmonitored = Fixture::converging();
    let monitor = Some(swarm_api::time::to_proto(Duration::ZERO));
    unmonitored.spec().update = Some(UpdateConfig { monitor, ..UpdateConfig::default() });
    assert_eq!(unmonitored.converged(), Status::Done);
}

#[test]
fn unchanged_service_is_monitored_until_its_tasks_have_run_for_the_period() {
    let mut started = running(1);
    started.status.as_mut().unwrap().timestamp = Some(swarm_api::time::from_nanos(0));
    let observe = |wait: &mut Fixture, seconds| {
        wait.at(seconds).observe(State::Converged, 1, std::slice::from_ref(&started)).status
    };

    let mut concurrent = Fixture::new(WaitTarget::already_running);
    let (remaining, total) = (Duration::from_secs(3), Duration::from_secs(5));
    assert_eq!(observe(&mut concurrent, 2), Status::Stabilizing { remaining, total });
    assert_eq!(observe(&mut concurrent, 5), Status::Done);

    assert_eq!(observe(&mut Fixture::new(WaitTarget::already_running), 60), Status::Done);
    assert_eq!(observe(&mut Fixture::new(WaitTarget::restarted), 0), Status::Done);
}

#[test]
fn job_is_done_only_when_manager_completes_run() {
    let mut wait = Fixture::new(WaitTarget::already_running);
    wait.spec().mode = Some(service_spec::Mode::ReplicatedJob(ReplicatedJobMode::default()));
    assert_eq!(wait.observe(State::Progressing, 1, &[]).status, Status::InProgress);
    assert_eq!(wait.converged(), Status::Done);
}

#[test]
fn fails_on_crash_loop_but_not_on_earlier_failures() {
    let tasks = [failed(1), failed(2), failed(3), failed(4)];
    let mut wait = Fixture::converging();
    wait.progressing(&[]);
    assert_eq!(wait.progressing(&tasks[..2]).status, Status::InProgress);
    assert!(matches!(wait.progressing(&tasks[..3]).status, Status::Failed(_)));
    let mut wait = Fixture::converging();
    assert_eq!(wait.progressing(&tasks[..3]).status, Status::InProgress);
    // If the cause persists, one more failure aborts the wait.
    assert!(matches!(wait.progressing(&tasks).status, Status::Failed(_)));
}

#[test]
fn repeated_successful_exits_fail_with_hint() {
    let tasks = [1, 2, 3].map(|index| task(1, index, TaskState::Complete, TaskState::Shutdown));
    let status_for = |condition: RestartCondition| {
        let mut wait = Fixture::converging();
        let restart = Some(RestartPolicy { condition: condition.into(), ..Default::default() });
        wait.spec().task = Some(TaskSpec { restart, ..TaskSpec::default() });
        wait.progressing(&[]);
        wait.progressing(&tasks).status
    };
    let Status::Failed(text) = status_for(RestartCondition::Any) else {
        panic!("wait should have failed")
    };
    assert!(text.starts_with("web.1 has exited with code 0 (3 times"), "{text}");
    assert_eq!(status_for(RestartCondition::OnFailure), Status::InProgress);
}

#[test]
fn hides_slots_removed_by_scale_down() {
    for desired in [TaskState::Shutdown, TaskState::Remove] {
        let tasks = [running(1), task(2, 1, TaskState::Running, desired)];
        assert_eq!(Fixture::converging().observe(State::Converged, 1, &tasks).slots.len(), 1);
    }
}

#[test]
fn task_without_a_node_fails_the_wait_at_the_ready_timeout() {
    let mut rollout = Fixture::converging();
    let pending = [task(1, 1, TaskState::Pending, TaskState::Running)];
    assert_eq!(rollout.at(1).progressing(&pending).status, Status::InProgress);
    assert_eq!(rollout.at(120).progressing(&pending).status, Status::InProgress);
    assert!(matches!(rollout.at(121).progressing(&pending).status, Status::Failed(_)));
}

#[test]
fn running_task_must_answer_within_the_ready_timeout() {
    for target in [WaitTarget::converge, WaitTarget::already_running] {
        for (answers, seconds) in [(true, 60), (false, 121)] {
            let mut wait = Fixture::new(target);
            wait.rollout.unanswered = Some("status 500".into());
            assert_eq!(wait.at(1).converged(), Status::InProgress);
            assert_eq!(wait.at(59).converged(), Status::InProgress);

            wait.rollout.unanswered.take_if(|_| answers);
            let status = wait.at(seconds).converged();
            assert!(status.is_final() && (status == Status::Done) == answers, "{status:?}");
        }
    }

    let mut moved = Fixture::new(WaitTarget::restarted);
    moved.rollout.unanswered = Some("status 500".into());
    assert_eq!(moved.converged(), Status::Done);
}

#[test]
fn only_the_callers_revision_can_succeed() {
    let own =
        |id: &str, name: &str| WaitTarget { revision: Some(2), ..WaitTarget::converge(id, name) };
    let superseded = Status::Failed("revision 2 was superseded by revision 3 (ann)".into());

    for (revision, expected) in [(1, Status::InProgress), (2, Status::Done), (3, superseded)] {
        let mut wait = Fixture::new(own).with_update(UpdateState::UpdateCompleted);
        wait.service.author = "ann".into();
        wait.rollout.revision = revision;
        assert_eq!(wait.converged(), expected);
    }

    let mut wait = Fixture::new(own).with_update(UpdateState::RollbackCompleted);
    wait.rollout.revision = 3;
    assert_eq!(wait.observe(State::RolledBack, 1, &[]).status, Status::Failed("why".into()));

    let mut wait = Fixture::converging();
    wait.progressing(&[]);
    wait.spec().mode = Some(service_spec::Mode::Replicated(Default::default()));
    assert!(matches!(wait.at(60).converged(), Status::Failed(_)));
}

#[test]
fn deployment_does_not_report_an_earlier_scheduled_run() {
    let mut wait = Fixture::converging();
    wait.spec().schedule = Some(Default::default());
    let progress = wait.observe(State::Failed, 0, &[failed(1)]);
    assert_eq!((progress.is_scheduled, progress.status), (true, Status::Done));
}

#[test]
fn task_of_a_node_that_was_removed_earlier_is_not_reported() {
    let tasks = [task(1, 0, TaskState::Orphaned, TaskState::Shutdown), running(1)];
    assert!(Fixture::converging().observe(State::Converged, 1, &tasks).messages.is_empty());
}
