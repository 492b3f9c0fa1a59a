//! Tests for status reports, network changes and host shutdowns, using a fake controller that
//! records its calls.

use futures::future::BoxFuture;
use parking_lot::Mutex;
use swarm_api::id::{Id, IdBuf};
use tokio::sync::Notify;

use super::*;
use crate::tasks::controller::ControllerStatus;
use crate::tasks::store::TaskStore;

/// Runs until `exit` is notified. Attaching to a network named `slow` never completes.
#[derive(Default)]
struct FakeController {
    connect_calls: Mutex<Vec<Vec<String>>>,
    connect_called: Notify,
    exit: Notify,
    node_restarted: bool,
    /// Held by a test to block `start`.
    start_lock: tokio::sync::Mutex<()>,
    /// Held by a test to block `shutdown`, like a long grace period.
    shutdown_lock: tokio::sync::Mutex<()>,
}

impl TaskController for FakeController {
    fn prepare(&self) -> BoxFuture<'_, Result<(), StepError>> {
        Box::pin(async move { Ok(()) })
    }
    fn start(&self) -> BoxFuture<'_, Result<(), StepError>> {
        Box::pin(async move {
            drop(self.start_lock.lock().await);
            Ok(())
        })
    }
    fn wait(&self) -> BoxFuture<'_, Result<Exit, StepError>> {
        Box::pin(async move {
            self.exit.notified().await;
            let detail = (!self.node_restarted).then(|| "unhealthy container".into());
            Ok(Exit { code: 0, detail, node_restarted: self.node_restarted })
        })
    }
    fn resume(&self) -> BoxFuture<'_, Result<(), StepError>> {
        Box::pin(async move { Ok(()) })
    }
    fn set_networks<'a>(
        &'a self,
        networks: &'a [NetworkAttachment],
    ) -> BoxFuture<'a, Result<(), StepError>> {
        Box::pin(async move {
            let ids: Vec<String> = networks.iter().map(|n| n.network_id.clone()).collect();
            let is_slow = ids.iter().any(|id| id == "slow");
            self.connect_calls.lock().push(ids);
            self.connect_called.notify_one();
            if is_slow {
                std::future::pending::<()>().await;
            }
            Ok(())
        })
    }
    fn release_networks(&self) -> BoxFuture<'_, Result<(), StepError>> {
        Box::pin(async move { Ok(()) })
    }
    fn shutdown(&self) -> BoxFuture<'_, Result<(), StepError>> {
        Box::pin(async move {
            drop(self.shutdown_lock.lock().await);
            Ok(())
        })
    }
    fn kill(&self) -> BoxFuture<'_, Result<(), StepError>> {
        Box::pin(async move { Ok(()) })
    }
    fn remove(&self) -> BoxFuture<'_, Result<(), StepError>> {
        Box::pin(async move { Ok(()) })
    }
    fn status(&self) -> BoxFuture<'_, ControllerStatus> {
        Box::pin(async move { ControllerStatus::default() })
    }
}

fn task(networks: &[(&str, bool)]) -> Task {
    let attachment = |(id, detaching): &(&str, bool)| NetworkAttachment {
        network_id: (*id).to_owned(),
        dynamic: *id != "own",
        detaching: *detaching,
        ..NetworkAttachment::default()
    };
    Task {
        id: "t1".into(),
        desired_state: TaskState::Running.into(),
        networks: networks.iter().map(attachment).collect(),
        ..Task::default()
    }
}

/// Waits for a status in which the task is connected to the specified networks.
async fn wait_for_status(status_queue: &StatusQueue, connected: &[&str]) -> TaskStatus {
    loop {
        let batch = status_queue.take_batch().await;
        let status = batch.updates()[0].status.clone().unwrap();
        batch.complete(Vec::new());
        if status.state() >= TaskState::Running && status.connected_networks == connected {
            return status;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn reports_transient_states_only_if_they_last() {
    use TaskState::{Preparing, Ready, Running, Starting};
    for (desired, start_duration, expected) in [
        (Running, TRANSIENT_REPORT_DELAY / 2, &[Preparing, Running][..]),
        (Running, TRANSIENT_REPORT_DELAY * 2, &[Preparing, Starting, Running][..]),
        (Ready, Duration::ZERO, &[Ready][..]),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let queue = StatusQueue::new(TaskStore::open(dir.path()).unwrap());
        let fake = Arc::new(FakeController::default());
        let start_lock = fake.start_lock.lock().await;
        let task = Task { desired_state: desired.into(), ..task(&[]) };
        let (commands, receiver) = watch::channel(TaskCommand::Run(Box::new(task.clone())));
        let actor =
            TaskActor::new(task, fake.clone(), receiver, queue.clone(), CancellationToken::new());
        let actor = tokio::spawn(actor.run());
        let finish_start = async {
            tokio::time::sleep(start_duration).await;
            drop(start_lock);
        };
        let check_reports = async {
            for &state in expected {
                let batch = queue.take_batch().await;
                assert_eq!(batch.updates()[0].status.as_ref().unwrap().state(), state);
                batch.complete(Vec::new());
            }
        };
        tokio::join!(finish_start, check_reports);
        drop(commands);
        assert!(!actor.await.unwrap(), "the actor should exit without removing the task");
    }
}

#[tokio::test]
async fn new_command_interrupts_pending_attach() {
    let dir = tempfile::tempdir().unwrap();
    let status_queue = StatusQueue::new(TaskStore::open(dir.path()).unwrap());
    let (fake, cancel) = (Arc::new(FakeController::default()), CancellationToken::new());
    let initial = [("own", false)];
    let (commands, receiver) = watch::channel(TaskCommand::Run(Box::new(task(&initial))));
    let actor =
        TaskActor::new(task(&initial), fake.clone(), receiver, status_queue.clone(), cancel);
    let actor = tokio::spawn(actor.run());
    wait_for_status(&status_queue, &[]).await;
    let command = |networks: &[(&str, bool)]| {
        commands.send_replace(TaskCommand::Run(Box::new(task(networks))));
    };
    command(&[("own", false), ("lab", false)]);
    wait_for_status(&status_queue, &["lab"]).await;
    command(&[("own", false), ("lab", false), ("slow", false)]);
    while fake.connect_calls.lock().len() < 2 {
        fake.connect_called.notified().await;
    }
    // The abandoned attachment was never reported but must still be undone.
    command(&[("own", false), ("lab", false), ("slow", true)]);
    wait_for_status(&status_queue, &["lab"]).await;
    command(&[("own", false), ("lab", true)]);
    wait_for_status(&status_queue, &[]).await;
    // Removing the detached network from the task has no effect.
    command(&initial);
    fake.exit.notify_one();
    let status = wait_for_status(&status_queue, &[]).await;
    assert_eq!(status.err, "task: non-zero exit (0): unhealthy container");
    commands.send_replace(TaskCommand::Remove);
    assert!(actor.await.unwrap());
    let calls = fake.connect_calls.lock().clone();
    assert_eq!(
        calls,
        [vec!["own", "lab"], vec!["own", "lab", "slow"], vec!["own", "lab"], vec!["own"]]
    );
}

#[tokio::test]
async fn exit_on_node_restart_completes_only_jobs() {
    for (desired, expected) in
        [(TaskState::Running, TaskState::Failed), (TaskState::Complete, TaskState::Complete)]
    {
        let dir = tempfile::tempdir().unwrap();
        let status_queue = StatusQueue::new(TaskStore::open(dir.path()).unwrap());
        let fake = Arc::new(FakeController { node_restarted: true, ..FakeController::default() });
        fake.exit.notify_one();
        let task = Task { desired_state: desired.into(), ..task(&[]) };
        let (_commands, receiver) = watch::channel(TaskCommand::Run(Box::new(task.clone())));
        let cancel = CancellationToken::new();
        let actor = TaskActor::new(task, fake, receiver, status_queue.clone(), cancel.clone());
        let actor = tokio::spawn(actor.run());
        let status = loop {
            let status = wait_for_status(&status_queue, &[]).await;
            if status.state() > TaskState::Running {
                break status;
            }
        };
        assert_eq!(status.state(), expected);
        let restarted = status.termination_reason() == TerminationReason::NodeRestarted;
        assert_eq!(restarted, expected == TaskState::Failed, "{status:?}");
        cancel.cancel();
        actor.await.unwrap();
    }
}

#[tokio::test]
async fn host_shutdown_reports_stopping_before_stop_and_is_not_a_failure() {
    let dir = tempfile::tempdir().unwrap();
    let status_queue = StatusQueue::new(TaskStore::open(dir.path()).unwrap());
    let (fake, gate) = (Arc::new(FakeController::default()), ShutdownGate::default());
    let (_commands, receiver) = watch::channel(TaskCommand::Run(Box::new(task(&[]))));
    let cancel = CancellationToken::new();
    let actor =
        TaskActor::new(task(&[]), fake.clone(), receiver, status_queue.clone(), cancel.clone());
    let actor = tokio::spawn(actor.with_shutdown_gate(gate.clone()).run());
    assert!(!wait_for_status(&status_queue, &[]).await.stopping);
    gate.begin([IdBuf::new("t1")].into());
    assert!(!gate.is_released(Id::new("t1")) && gate.is_released(Id::new("t2")));
    gate.release(Id::new("t1"));
    let status = wait_for_status(&status_queue, &[]).await;
    assert!(status.stopping && status.state() == TaskState::Running, "{status:?}");
    fake.exit.notify_one();
    status_queue.wait_terminated(Id::new("t1")).await;
    let status = wait_for_status(&status_queue, &[]).await;
    assert!(status.state() == TaskState::Shutdown && status.err.is_empty(), "{status:?}");
    status_queue.wait_delivered(Id::new("t1")).await;
    cancel.cancel();
    actor.await.unwrap();
}

#[tokio::test]
async fn job_stopped_by_host_shutdown_is_not_complete() {
    let dir = tempfile::tempdir().unwrap();
    let status_queue = StatusQueue::new(TaskStore::open(dir.path()).unwrap());
    let (fake, gate) = (Arc::new(FakeController::default()), ShutdownGate::default());
    let job = Task { desired_state: TaskState::Complete.into(), ..task(&[]) };
    let (_commands, receiver) = watch::channel(TaskCommand::Run(Box::new(job.clone())));
    let actor = TaskActor::new(job, fake, receiver, status_queue, CancellationToken::new());
    let actor = actor.with_shutdown_gate(gate.clone());
    let exit = Exit { code: 0, detail: None, node_restarted: false };
    assert!(actor.is_successful_exit(&exit));
    gate.begin(std::collections::BTreeSet::new());
    assert!(!actor.is_successful_exit(&exit));
}

#[tokio::test(start_paused = true)]
async fn forced_stop_ends_a_grace_period_that_has_already_begun() {
    let running = Task { restricted: true, ..task(&[]) };
    let stopping = Task { desired_state: TaskState::Shutdown.into(), ..running.clone() };
    let forced = Task { force_stop: true, ..stopping.clone() };

    for command in [TaskCommand::Run(Box::new(forced)), TaskCommand::Remove] {
        let dir = tempfile::tempdir().unwrap();
        let queue = StatusQueue::new(TaskStore::open(dir.path()).unwrap());
        let fake = Arc::new(FakeController::default());
        let _grace_period = fake.shutdown_lock.lock().await;
        let (commands, receiver) = watch::channel(TaskCommand::Run(Box::new(running.clone())));
        let cancel = CancellationToken::new();
        let actor = TaskActor::new(running.clone(), fake.clone(), receiver, queue.clone(), cancel);
        let actor = tokio::spawn(actor.run());
        wait_for_status(&queue, &[]).await;

        commands.send_replace(TaskCommand::Run(Box::new(stopping.clone())));
        let day = Duration::from_secs(24 * 3600);
        assert!(tokio::time::timeout(day, wait_for_status(&queue, &[])).await.is_err());

        let forced_at = Instant::now();
        commands.send_replace(command);
        let status = tokio::time::timeout(day, wait_for_status(&queue, &[])).await.unwrap();
        assert_eq!(status.state(), TaskState::Shutdown);
        assert!(forced_at.elapsed() >= FORCED_STOP_TIMEOUT);
        actor.abort();
    }
}
