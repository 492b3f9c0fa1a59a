//! The actor of one task. It drives the task's controller step by step and reports each state. It lives until the task is no
//! longer assigned to this node, and removes the container then. Restarts are the managers' decision.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use swarm_api::time::timestamp;
use swarm_api::{NetworkAttachment, Task, TaskState, TaskStatus, TerminationReason};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::tasks::controller::{Controller, Exit, StepError, desired_networks};
use crate::tasks::report::StatusQueue;
use crate::tasks::step::{Step, failure_state, next};

/// Pause after a temporary failure of a step.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// A task fails after so many temporary failures of a step, so that the managers can try it elsewhere.
const MAX_RETRIES: u32 = 30;

/// Message of a running task.
const STARTED: &str = "started";

/// What an actor must do.
#[derive(Debug, Clone)]
pub enum TaskCommand {
    /// Bring the task to its desired state.
    Run(Box<Task>),
    /// End the task and remove its container.
    Remove,
}

/// One task on this node.
pub struct TaskActor {
    task: Task,
    status: TaskStatus,
    controller: Arc<dyn Controller>,
    commands: watch::Receiver<TaskCommand>,
    reports: StatusQueue,
    cancel: CancellationToken,
    /// The networks that the container is attached to, or is being attached to.
    networks: Vec<NetworkAttachment>,
    /// Whether the container is attached to all of `networks`, and to no others.
    is_attached: bool,
    /// The controller's messages during a slow preparation.
    progress: watch::Receiver<String>,
}

/// What may happen while a container runs.
enum Event {
    Exited(Result<Exit, StepError>),
    Attached(Result<(), StepError>),
}

impl TaskActor {
    /// The task goes on from the state in its status.
    pub fn new(
        task: Task,
        controller: Arc<dyn Controller>,
        commands: watch::Receiver<TaskCommand>,
        reports: StatusQueue,
        cancel: CancellationToken,
    ) -> Self {
        let status = task.status.clone().unwrap_or_default();
        let networks = desired_networks(&task);
        // An earlier daemon may have been interrupted while it attached the container to more networks.
        let is_attached =
            status.connected_networks.is_empty() && task.networks.iter().all(|n| !n.dynamic);
        let progress = controller.progress();
        Self {
            task,
            status,
            controller,
            commands,
            reports,
            cancel,
            networks,
            is_attached,
            progress,
        }
    }

    /// Returns true when the task was removed, and false when the daemon stops, where the container goes on.
    pub async fn run(mut self) -> bool {
        self.resume().await;
        loop {
            if self.read_command() {
                self.remove().await;
                return true;
            }
            match next(self.status.state(), self.task.desired_state()) {
                Step::Accept => self.transition(TaskState::Accepted, "accepted").await,
                Step::Prepare => self.prepare().await,
                Step::Start => self.start().await,
                Step::Wait => self.wait().await,
                Step::Shutdown => self.shutdown().await,
                Step::Idle => {
                    let cancel = self.cancel.clone();
                    tokio::select! {
                        () = cancel.cancelled() => {}
                        changed = self.commands.changed() => if changed.is_err() { return false },
                    }
                }
            }
            if self.cancel.is_cancelled() {
                return false;
            }
        }
    }

    /// Continues what a restart of the daemon has interrupted.
    async fn resume(&mut self) {
        let result = match self.status.state() {
            TaskState::Ready | TaskState::Starting | TaskState::Running => {
                self.controller.resume().await
            }
            state if state > TaskState::Running => self.controller.release().await,
            _ => return,
        };
        if let Err(error) = result {
            tracing::warn!(
                task = %self.task.id, %error,
                "could not continue a task after a restart"
            );
        }
    }

    /// Whether the task or the daemon must end.
    fn should_stop(&mut self) -> bool {
        self.cancel.is_cancelled()
            || self.read_command()
            || self.task.desired_state() >= TaskState::Shutdown
    }

    /// Takes over the newest order. Returns true if the task must be removed.
    fn read_command(&mut self) -> bool {
        match &*self.commands.borrow_and_update() {
            TaskCommand::Run(task) => {
                // Desired states only move forward.
                if task.desired_state() > self.task.desired_state() {
                    self.task.desired_state = task.desired_state;
                }
                self.task.networks.clone_from(&task.networks);
                false
            }
            TaskCommand::Remove => true,
        }
    }

    async fn prepare(&mut self) {
        self.transition(TaskState::Preparing, "preparing").await;
        let controller = self.controller.clone();
        match self.attempt(move || prepare_once(controller.clone())).await {
            Some(Ok(())) => self.transition(TaskState::Ready, "prepared").await,
            Some(Err(error)) => self.fail(error.to_string()).await,
            None => {}
        }
    }

    async fn start(&mut self) {
        self.transition(TaskState::Starting, "starting").await;
        let controller = self.controller.clone();
        match self.attempt(move || start_once(controller.clone())).await {
            Some(Ok(())) => self.transition(TaskState::Running, STARTED).await,
            Some(Err(error)) => {
                let _ = self.controller.shutdown().await;
                self.fail(error.to_string()).await;
            }
            None => {}
        }
    }

    /// Waits for the container's end. Meanwhile, attaches it to networks and detaches it, as ordered.
    async fn wait(&mut self) {
        let controller = self.controller.clone();
        let mut wait = std::pin::pin!(controller.wait());
        let result = loop {
            let networks = self.networks_to_attach();
            let next = async {
                tokio::select! {
                    biased;
                    result = &mut wait => Event::Exited(result),
                    result = attach(&*controller, networks) => Event::Attached(result),
                }
            };
            match self.unless_interrupted(next).await {
                Some(Event::Exited(result)) => break result,
                Some(Event::Attached(result)) => self.handle_attach_result(result).await,
                None if self.should_stop() => return,
                None => {}
            }
        };
        match result {
            Ok(exit) if self.has_finished(&exit) => {
                self.transition(TaskState::Complete, "finished").await;
            }
            Ok(exit) => {
                if exit.node_restarted {
                    self.status.set_termination_reason(TerminationReason::NodeRestarted);
                }
                self.fail(exit.to_string()).await;
            }
            Err(error) => self.fail(error.to_string()).await,
        }
    }

    /// Whether the program has done what it was to do. Many end without an error when their node is shut down, but only a job is
    /// meant to end.
    fn has_finished(&self, exit: &Exit) -> bool {
        let is_job = self.task.desired_state() == TaskState::Complete;
        exit.code == 0 && exit.detail.is_none() && (is_job || !exit.node_restarted)
    }

    /// The networks that the container must be attached to; `None` if it is.
    fn networks_to_attach(&mut self) -> Option<Vec<NetworkAttachment>> {
        if self.networks_changed() {
            (self.networks, self.is_attached) = (desired_networks(&self.task), false);
        }
        (!self.is_attached).then(|| self.networks.clone())
    }

    async fn handle_attach_result(&mut self, result: Result<(), StepError>) {
        if let Err(error) = result {
            return self.set_message(&error.to_string()).await;
        }
        self.is_attached = true;
        let connected = self.networks.iter().filter(|n| n.dynamic);
        self.status.connected_networks = connected.map(|n| n.network_id.clone()).collect();
        STARTED.clone_into(&mut self.status.message);
        self.reports.put(&self.task, self.status.clone());
    }

    /// Whether the task runs and has been ordered into other networks.
    fn networks_changed(&self) -> bool {
        self.status.state() == TaskState::Running && self.networks != desired_networks(&self.task)
    }

    async fn shutdown(&mut self) {
        let (controller, cancel) = (self.controller.clone(), self.cancel.clone());
        // A daemon that stops does not wait for grace periods: the next one continues the shutdown.
        match cancel.run_until_cancelled(controller.shutdown()).await {
            Some(Ok(())) => self.transition(TaskState::Shutdown, "shutdown").await,
            Some(Err(error)) => self.fail(error.to_string()).await,
            None => {}
        }
    }

    async fn remove(&mut self) {
        // What a failure leaves is removed when the daemon starts the next time.
        if let Err(error) = self.controller.shutdown().await {
            tracing::warn!(task = %self.task.id, %error, "could not stop the container of a task");
        }
        if let Err(error) = self.controller.remove().await {
            tracing::warn!(
                task = %self.task.id, %error,
                "could not remove the container of a task"
            );
        }
    }

    /// Runs a step, and again after temporary errors. Returns `None` if an order interrupts it.
    async fn attempt<T, F>(&mut self, step: impl Fn() -> F) -> Option<Result<T, StepError>>
    where
        F: Future<Output = Result<T, StepError>>,
    {
        for _ in 0..MAX_RETRIES {
            match self.unless_interrupted(step()).await? {
                Err(StepError::Temporary(reason)) => {
                    self.set_message(&reason).await;
                    self.unless_interrupted(tokio::time::sleep(RETRY_DELAY)).await?;
                }
                other => return Some(other),
            }
        }
        Some(Err(StepError::Fatal(self.status.message.clone())))
    }

    /// The result of `future`; `None` if an order asks for something else or the daemon stops.
    async fn unless_interrupted<T>(&mut self, future: impl Future<Output = T>) -> Option<T> {
        let cancel = self.cancel.clone();
        tokio::pin!(future);
        loop {
            tokio::select! {
                result = &mut future => return Some(result),
                () = cancel.cancelled() => return None,
                Ok(()) = self.progress.changed() => {
                    let message = self.progress.borrow_and_update().clone();
                    if self.status.state() == TaskState::Preparing {
                        self.set_message(&message).await;
                    }
                }
                changed = self.commands.changed() => {
                    let removed = changed.is_err() || self.read_command();
                    let is_stopping = removed || self.task.desired_state() >= TaskState::Shutdown;
                    if is_stopping || self.networks_changed() {
                        // The main loop must see the order too.
                        self.commands.mark_changed();
                        return None;
                    }
                }
            }
        }
    }

    /// Reports why the present state lasts.
    async fn set_message(&mut self, message: &str) {
        if self.status.message != message {
            self.status.message = message.to_owned();
            self.reports.put(&self.task, self.status.clone());
        }
    }

    async fn fail(&mut self, error: String) {
        let state = failure_state(self.status.state());
        self.status.err = error.clone();
        self.transition(state, &error).await;
    }

    async fn transition(&mut self, state: TaskState, message: &str) {
        if state <= self.status.state() {
            return;
        }
        self.status.set_state(state);
        message.clone_into(&mut self.status.message);
        self.status.timestamp = Some(timestamp(SystemTime::now()));
        if state >= TaskState::Ready {
            self.status.container = self.controller.status().await.or(self.status.container.take());
            self.status.host_ports = self.controller.host_ports().await;
        }
        if state > TaskState::Running
            && let Err(error) = self.controller.release().await
        {
            tracing::warn!(
                task = %self.task.id, %error,
                "could not free the network of an ended task"
            );
        }
        self.reports.put(&self.task, self.status.clone());
    }
}

async fn prepare_once(controller: Arc<dyn Controller>) -> Result<(), StepError> {
    controller.prepare().await
}

async fn start_once(controller: Arc<dyn Controller>) -> Result<(), StepError> {
    controller.start().await
}

/// Attaches the container to `networks`. Returns after a pause if that fails, so that it can be tried again at once, and never if
/// there is nothing to attach.
async fn attach(
    controller: &dyn Controller,
    networks: Option<Vec<NetworkAttachment>>,
) -> Result<(), StepError> {
    let Some(networks) = networks else { return std::future::pending().await };
    let result = controller.connect(&networks).await;
    if result.is_err() {
        tokio::time::sleep(RETRY_DELAY).await;
    }
    result
}

#[cfg(test)]
mod tests;
