//! Task actor. Drives the task's controller through its states and reports its status. When the
//! task is unassigned from this node, the actor removes the container and exits. Restarts are
//! handled by the managers.
//!
//! A task moves through `Accepted`, `Preparing`, `Ready`, `Starting` and `Running` to a terminal
//! state, and never moves back. The managers set the *desired* state, and only the actor changes
//! the actual one. Three events interrupt a step:
//!
//! - a command that stops or removes the task, or changes its networks;
//! - a shutdown of the host, for which the task stops as soon as the [`ShutdownGate`] releases it;
//! - a stop of the daemon, which leaves the container running for the next daemon to resume.
//!
//! The one exception to restarts by the managers is a reboot while none is reachable; see
//! [`reboot`].

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use swarm_api::time::timestamp;
use swarm_api::{
    NetworkAttachment, Task, TaskObservations, TaskState, TaskStatus, TerminationReason,
};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use crate::tasks::controller::{Exit, Progress, StepError, TaskController, desired_networks};
use crate::tasks::reboot;
use crate::tasks::shutdown_gate::ShutdownGate;
use crate::tasks::status_queue::StatusQueue;
use crate::tasks::step::{Step, failure_state, is_transient, next_step};

/// Delay before retrying a step after a temporary failure.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Maximum number of temporary failures of a step, after which the task fails so that the managers
/// can reschedule it.
const MAX_RETRIES: u32 = 30;
/// Delay before a short-lived state (see [`is_transient`]) is reported. Most tasks are running by
/// then, and skipping the state saves a Raft commit and a file write.
const TRANSIENT_REPORT_DELAY: Duration = Duration::from_millis(100);

/// Time that a task has to stop if its own settings do not apply; see [`Task::force_stop`].
const FORCED_STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// Status message of a running task.
const STARTED_MESSAGE: &str = "started";
/// Status message of a task that its node started again without the managers.
const RESTARTED_MESSAGE: &str = "restarted after a reboot of the node";
/// Status message of a task that is stopped by a host shutdown.
const HOST_SHUTDOWN_MESSAGE: &str = "stopped by a shutdown of the node";
/// Maximum time for the managers to record that a task is stopping.
const STOPPING_REPORT_TIMEOUT: Duration = Duration::from_secs(5);

/// Command sent to a task actor.
#[derive(Debug, Clone)]
pub enum TaskCommand {
    /// Drive the task to its desired state.
    Run(Box<Task>),
    /// Stop the task and remove its container.
    Remove,
}

/// Actor that manages one task on this node.
pub struct TaskActor {
    task: Task,
    status: TaskStatus,
    controller: Arc<dyn TaskController>,
    commands: watch::Receiver<TaskCommand>,
    /// Whether the last command that was applied is [`TaskCommand::Remove`].
    is_removal_requested: bool,
    status_queue: StatusQueue,
    /// Time at which `status` must be reported, if it has not been reported yet.
    report_at: Option<Instant>,
    cancel: CancellationToken,
    /// The networks that the container is attached to, or is being attached to.
    networks: Vec<NetworkAttachment>,
    /// Whether the container is attached to exactly `networks`.
    is_attached: bool,
    /// The controller's progress until the task runs.
    progress: watch::Receiver<Progress>,
    gate: ShutdownGate,
}

/// Event that occurs while the container is running.
enum Event {
    Exited(Result<Exit, StepError>),
    Attached(Result<(), StepError>),
    Observed(Option<Box<TaskObservations>>),
}

impl TaskActor {
    /// Creates an actor that resumes from the state in the task's status.
    pub fn new(
        task: Task,
        controller: Arc<dyn TaskController>,
        commands: watch::Receiver<TaskCommand>,
        status_queue: StatusQueue,
        cancel: CancellationToken,
    ) -> Self {
        let status = task.status.clone().unwrap_or_default();
        let networks = desired_networks(&task);
        // If networks were connected to the running task (`dynamic`), a previous daemon may have
        // exited while attaching or detaching them, so they must be applied again.
        let is_attached = status.connected_networks.is_empty()
            && task.networks.iter().all(|network| !network.dynamic);
        let progress = controller.progress();

        Self {
            task,
            status,
            controller,
            commands,
            is_removal_requested: false,
            status_queue,
            report_at: None,
            cancel,
            networks,
            is_attached,
            progress,
            gate: ShutdownGate::default(),
        }
    }

    /// Sets the gate that stops the task when the host shuts down.
    pub fn with_shutdown_gate(self, gate: ShutdownGate) -> Self {
        Self { gate, ..self }
    }

    /// Runs the actor. Returns `true` if the task was removed, or `false` if the daemon is
    /// stopping, in which case the container keeps running.
    pub async fn run(mut self) -> bool {
        self.resume().await;

        loop {
            self.apply_latest_command();
            if self.is_removal_requested {
                self.remove().await;
                return true;
            }

            match next_step(self.status.state(), self.task.desired_state()) {
                // Do not accept a task during a host shutdown. It would end at once, and managers
                // that have missed the shutdown would assign one replacement after another.
                Step::Accept if self.gate.has_begun() => self.idle().await,
                _ if self.must_stop_for_host() => self.stop_for_host().await,
                Step::Accept => self.transition(TaskState::Accepted, "accepted").await,
                Step::Prepare => self.prepare().await,
                Step::Start => self.start().await,
                Step::Wait => self.wait().await,
                Step::Shutdown => self.shutdown().await,
                Step::Idle => self.idle().await,
            }

            if self.is_daemon_stopping() {
                if self.report_at.is_some() {
                    self.report();
                }
                return false;
            }
        }
    }

    /// Waits for a command, or until the task or the daemon must stop.
    async fn idle(&mut self) {
        let is_active = self.is_active();
        tokio::select! {
            () = self.cancel.cancelled() => {}
            () = self.gate.wait_released(self.task.id()), if is_active => {}
            _ = self.commands.changed() => {}
        }
    }

    /// Returns whether the task was accepted and has not terminated.
    fn is_active(&self) -> bool {
        (TaskState::Accepted..=TaskState::Running).contains(&self.status.state())
    }

    /// Returns whether the actor was canceled, or the worker that sends its commands has exited.
    fn is_daemon_stopping(&self) -> bool {
        self.cancel.is_cancelled() || self.commands.has_changed().is_err()
    }

    fn must_stop_for_host(&self) -> bool {
        self.is_active() && self.gate.is_released(self.task.id())
    }

    /// Removes the task from load balancing and stops it, because the host is shutting down.
    async fn stop_for_host(&mut self) {
        let was_running = self.status.state() == TaskState::Running;
        self.status.stopping = true;
        self.report();

        let stop = async {
            // Other nodes stop routing to the task only after the managers have stored the
            // `stopping` flag. A drain that began earlier would not wait for that.
            let delivered = self.status_queue.wait_delivered(self.task.id());
            let _ = tokio::time::timeout(STOPPING_REPORT_TIMEOUT, delivered).await;
            self.controller.shutdown().await?;
            if was_running { self.controller.wait().await.map(Some) } else { Ok(None) }
        };
        let Some(result) = self.cancel.run_until_cancelled(stop).await else { return };
        match result {
            Ok(Some(exit)) => self.handle_exit(exit).await,
            Ok(None) => self.transition(TaskState::Shutdown, HOST_SHUTDOWN_MESSAGE).await,
            Err(error) => self.fail(error).await,
        }
    }

    /// Restores the task after a daemon restart.
    async fn resume(&mut self) {
        // If the previous daemon began a host shutdown that did not complete, the task is still
        // marked as stopping. Clear the mark, so that it returns to load balancing.
        if self.status.stopping {
            self.status.stopping = false;
            self.report();
        }

        if reboot::was_interrupted(&self.task) && self.controller.status().await.was_lost_in_reboot
        {
            // Boxed, because every task keeps the future of `run` in memory.
            if Box::pin(self.restart_after_reboot()).await {
                return;
            }
        }

        let result = match self.status.state() {
            TaskState::Ready | TaskState::Starting | TaskState::Running => {
                self.controller.resume().await
            }
            state if state > TaskState::Running => self.controller.release_networks().await,
            _ => return,
        };

        if let Err(error) = result {
            tracing::warn!(
                task = %self.task.id, %error,
                "failed to resume task after restart"
            );
        }
    }

    /// Starts the container again unless the managers respond or must decide. Returns whether that
    /// was attempted.
    async fn restart_after_reboot(&mut self) -> bool {
        if let Some(reason) = reboot::obstacle(&self.task) {
            tracing::info!(task = %self.task.slot_name(), reason, "task waits for the managers");
            return false;
        }

        let controller = self.controller.clone();
        if self.unless_interrupted(controller.wait_for_managers()).await != Some(false) {
            return false;
        }

        // If the managers have learned of the shutdown after all, they ignore this state and stop
        // the task.
        tracing::warn!(task = %self.task.slot_name(), "no manager is reachable; restarting task");
        self.status.set_state(TaskState::Running);
        self.status.set_termination_reason(TerminationReason::Unspecified);
        self.status.err.clear();

        match self.unless_interrupted(controller.restart()).await {
            Some(Ok(())) => {
                RESTARTED_MESSAGE.clone_into(&mut self.status.message);
                self.status.timestamp = Some(timestamp(SystemTime::now()));
                self.refresh_container_status().await;
                self.report();
            }
            Some(Err(error)) => {
                self.stop_container().await;
                self.status.set_termination_reason(TerminationReason::NodeRestarted);
                self.fail(error).await;
            }
            // The container may be running, so the next daemon must not take the task for ended.
            None => self.report(),
        }
        true
    }

    /// Returns whether the task or the daemon is stopping.
    fn should_stop(&mut self) -> bool {
        if self.is_daemon_stopping() || self.must_stop_for_host() {
            return true;
        }

        self.apply_latest_command();
        self.is_stop_requested()
    }

    /// Returns whether the managers have stopped or unassigned the task.
    fn is_stop_requested(&self) -> bool {
        self.is_removal_requested || self.task.desired_state() >= TaskState::Shutdown
    }

    fn apply_latest_command(&mut self) {
        match &*self.commands.borrow_and_update() {
            TaskCommand::Run(task) => {
                // Desired states only move forward.
                if task.desired_state() > self.task.desired_state() {
                    self.task.desired_state = task.desired_state;
                }
                self.task.networks.clone_from(&task.networks);
                self.is_removal_requested = false;
            }
            TaskCommand::Remove => self.is_removal_requested = true,
        }
    }

    async fn prepare(&mut self) {
        self.transition(TaskState::Preparing, "preparing").await;

        let controller = self.controller.clone();
        match self.run_with_retries(|| controller.prepare()).await {
            Some(Ok(())) => self.transition(TaskState::Ready, "prepared").await,
            Some(Err(error)) => {
                // A previous daemon may have started the container, and exited before it stored a
                // state later than `Preparing`. That container must not outlive the failed task.
                self.stop_container().await;
                self.fail(error).await;
            }
            None => {}
        }
    }

    async fn start(&mut self) {
        self.transition(TaskState::Starting, "starting").await;

        let controller = self.controller.clone();
        match self.run_with_retries(|| controller.start()).await {
            Some(Ok(())) => self.transition(TaskState::Running, STARTED_MESSAGE).await,
            Some(Err(error)) => {
                self.stop_container().await;
                self.fail(error).await;
            }
            None => {}
        }
    }

    /// Waits for the container to exit, applying network attachment changes while it runs.
    async fn wait(&mut self) {
        let controller = self.controller.clone();
        let mut wait = std::pin::pin!(controller.wait());

        let result = loop {
            let networks = self.networks_to_attach();
            // An observation would cancel an attachment that is in progress.
            let may_observe = networks.is_none();
            let observed = controller.observe(self.status.observations.clone());
            let next = async {
                tokio::select! {
                    biased;
                    result = &mut wait => Event::Exited(result),
                    result = attach(&*controller, networks) => Event::Attached(result),
                    observations = observed, if may_observe => Event::Observed(observations.map(Box::new)),
                }
            };
            match self.unless_interrupted(next).await {
                Some(Event::Exited(result)) => break result,
                Some(Event::Attached(result)) => self.handle_attach_result(result).await,
                Some(Event::Observed(observations)) => {
                    self.status.observations = observations.map(|boxed| *boxed);
                    self.report();
                }
                None if self.should_stop() => return,
                // The networks have changed, and the next iteration attaches them.
                None => {}
            }
        };

        match result {
            Ok(exit) => self.handle_exit(exit).await,
            Err(error) => self.fail(error).await,
        }
    }

    async fn handle_exit(&mut self, exit: Exit) {
        if self.is_successful_exit(&exit) {
            return self.transition(TaskState::Complete, "finished").await;
        }

        if exit.node_restarted {
            self.status.set_termination_reason(TerminationReason::NodeRestarted);
        }
        self.fail(StepError::Fatal(exit.to_string())).await;
    }

    /// Returns whether the exit is a successful completion. Exit code 0 is not sufficient, because
    /// many processes return it when they are asked to stop:
    ///
    /// - During a host shutdown, no exit is a completion, because even a job may have been stopped
    ///   before it finished its work.
    /// - If the node restarted before the exit was observed, it is a completion only for a job.
    fn is_successful_exit(&self, exit: &Exit) -> bool {
        let is_job = self.task.desired_state() == TaskState::Complete;
        let was_interrupted = self.gate.has_begun() || (exit.node_restarted && !is_job);
        exit.code == 0 && exit.detail.is_none() && !was_interrupted
    }

    /// Returns the desired networks, or `None` if the container is already attached to them.
    fn networks_to_attach(&mut self) -> Option<Vec<NetworkAttachment>> {
        if self.networks_changed() {
            self.networks = desired_networks(&self.task);
            self.is_attached = false;
        }
        if self.is_attached { None } else { Some(self.networks.clone()) }
    }

    async fn handle_attach_result(&mut self, result: Result<(), StepError>) {
        if let Err(error) = result {
            return self.set_message(&error.to_string()).await;
        }

        self.is_attached = true;
        self.status.connected_networks = self
            .networks
            .iter()
            .filter(|network| network.dynamic)
            .map(|network| network.network_id.clone())
            .collect();
        STARTED_MESSAGE.clone_into(&mut self.status.message);
        self.report();
    }

    /// Returns whether the task is running and its desired networks have changed.
    fn networks_changed(&self) -> bool {
        self.status.state() == TaskState::Running && self.networks != desired_networks(&self.task)
    }

    async fn shutdown(&mut self) {
        // A stopping daemon does not wait for the grace period. The next daemon completes the
        // shutdown.
        match self.cancel.run_until_cancelled(self.shut_down_container()).await {
            Some(Ok(())) => self.transition(TaskState::Shutdown, "shutdown").await,
            Some(Err(error)) => self.fail(error).await,
            None => {}
        }
    }

    /// Stops the container gracefully. Kills it if the stop is forced and takes too long, even if
    /// it is forced only after it has begun.
    async fn shut_down_container(&self) -> Result<(), StepError> {
        let mut commands = self.commands.clone();
        let is_restricted = self.task.restricted;
        let deadline = async move {
            let forced = commands.wait_for(|command| match command {
                TaskCommand::Run(task) => task.force_stop,
                // The managers no longer know the task, so nothing else would limit its time.
                TaskCommand::Remove => is_restricted,
            });
            let is_forced = forced.await.is_ok();
            if !is_forced {
                std::future::pending::<()>().await;
            }
            tokio::time::sleep(FORCED_STOP_TIMEOUT).await;
        };

        tokio::select! {
            result = self.controller.shutdown() => result,
            () = deadline => self.controller.kill().await,
        }
    }

    /// Stops the container of a task that is failing or being removed anyway. Only logs an error.
    async fn stop_container(&mut self) {
        if let Err(error) = self.shut_down_container().await {
            tracing::warn!(task = %self.task.id, %error, "failed to stop task container");
        }
    }

    async fn remove(&mut self) {
        // If removal fails, the container is removed as an orphan at the next daemon startup.
        self.stop_container().await;
        if let Err(error) = self.controller.remove().await {
            tracing::warn!(
                task = %self.task.id, %error,
                "failed to remove task container"
            );
        }
    }

    /// Runs a step, retrying temporary errors. Returns `None` if a command interrupts it.
    async fn run_with_retries<T, F>(&mut self, step: impl Fn() -> F) -> Option<Result<T, StepError>>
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

        // The status message holds the last temporary error.
        Some(Err(StepError::Fatal(self.status.message.clone())))
    }

    /// Awaits `future`. Returns `None` if a command supersedes it or the daemon stops.
    async fn unless_interrupted<T>(&mut self, future: impl Future<Output = T>) -> Option<T> {
        // Cloned, because the other branches borrow `self` mutably.
        let cancel = self.cancel.clone();
        let gate = self.gate.clone();
        let id = self.task.id().to_owned();
        tokio::pin!(future);

        loop {
            let report_at = self.report_at;
            let report_due = async move {
                match report_at {
                    Some(deadline) => sleep_until(deadline).await,
                    None => std::future::pending().await,
                }
            };

            tokio::select! {
                result = &mut future => return Some(result),
                () = report_due => self.report(),
                () = cancel.cancelled() => return None,
                () = gate.wait_released(&id) => return None,
                Ok(()) = self.progress.changed() => self.report_progress().await,
                changed = self.commands.changed() => {
                    let is_worker_gone = changed.is_err();
                    if !is_worker_gone {
                        self.apply_latest_command();
                    }
                    if is_worker_gone || self.is_stop_requested() || self.networks_changed() {
                        // The main loop must also observe the command.
                        self.commands.mark_changed();
                        return None;
                    }
                }
            }
        }
    }

    /// Copies the controller's latest progress to the status of a task that is not running yet.
    async fn report_progress(&mut self) {
        let progress = self.progress.borrow_and_update().clone();
        if !matches!(self.status.state(), TaskState::Preparing | TaskState::Starting) {
            return;
        }

        self.status.post_start_pending &= progress.is_post_start_pending;
        self.status.awaiting_volumes = progress.is_awaiting_volumes;

        // A task with a static address may create its container while starting.
        if self.status.state() == TaskState::Starting {
            let current = self.controller.status().await;
            self.status.container = current.container;
            // They show the managers whether the task is late, and why.
            self.status.observations = current.observations;
        }
        self.set_message(&progress.message).await;
    }

    /// Updates the status message without changing the state.
    async fn set_message(&mut self, message: &str) {
        if self.status.message != message {
            self.status.message = message.to_owned();
            self.report();
        }
    }

    /// Terminates the task with an error. During a host shutdown, the task is not at fault and uses
    /// no restart attempt.
    async fn fail(&mut self, error: StepError) {
        if self.gate.has_begun() {
            // The gate releases a running task only if the managers know of the shutdown.
            if self.status.state() == TaskState::Running && !self.gate.is_released(self.task.id()) {
                self.status.set_termination_reason(TerminationReason::NodeRestarted);
            }
            return self.transition(TaskState::Shutdown, HOST_SHUTDOWN_MESSAGE).await;
        }

        if self.controller.status().await.has_lost_lease {
            self.status.set_termination_reason(TerminationReason::LeaseExpired);
        }

        let state = failure_state(self.status.state());
        if state == TaskState::Failed {
            self.controller.observe_failure().await;
        }
        self.status.image_unavailable = matches!(error, StepError::ImageUnavailable(_));
        self.status.command_not_executable = matches!(error, StepError::NotExecutable(_));
        self.status.err = error.to_string();
        self.transition(state, &error.to_string()).await;
    }

    /// Moves the task to `state` and reports it. Does nothing unless `state` is later than the
    /// current state.
    async fn transition(&mut self, state: TaskState, message: &str) {
        if state <= self.status.state() {
            return;
        }

        let is_terminal = state > TaskState::Running;
        self.status.set_state(state);
        message.clone_into(&mut self.status.message);
        self.status.post_start_pending =
            state == TaskState::Starting && self.progress.borrow().is_post_start_pending;
        self.status.timestamp = Some(timestamp(SystemTime::now()));
        self.status.awaiting_volumes = false;
        self.status.stopping = false;
        if state >= TaskState::Ready {
            self.refresh_container_status().await;
        }

        if is_terminal && let Err(error) = self.controller.release_networks().await {
            tracing::warn!(
                task = %self.task.id, %error,
                "failed to release networks of terminated task"
            );
        }

        // A state that the task usually leaves at once is reported only if it lasts.
        if is_transient(&self.task, state) {
            self.status_queue.record(&self.task, self.status.clone());
            self.report_at.get_or_insert_with(|| Instant::now() + TRANSIENT_REPORT_DELAY);
        } else {
            self.report();
        }
    }

    /// Copies the controller's facts to the status. The last known container status is kept if the
    /// container no longer exists.
    async fn refresh_container_status(&mut self) {
        let current = self.controller.status().await;
        let status = &mut self.status;

        status.container = current.container.or(status.container.take());
        status.host_ports = current.host_ports;
        status.observations = current.observations;
        for (network_id, address) in current.allocated_addresses {
            status.allocated_addresses.insert(network_id.into(), address.to_string());
        }
        if status.created_volumes.is_empty() {
            status.created_volumes = current.created_volumes;
        }

        // These errors do not prevent the stop, so they do not affect the state.
        if status.state() > TaskState::Running {
            for error in current.pre_stop_errors {
                let separator = if status.err.is_empty() { "" } else { "; " };
                status.err = format!("{}{separator}{error}", status.err);
            }
        }
    }

    /// Stores the status and queues it for the managers.
    fn report(&mut self) {
        self.report_at = None;
        self.status_queue.push(&self.task, self.status.clone());
    }
}

/// Attaches the container to `networks`. Sleeps before returning an error, so that the caller can
/// retry immediately. Never returns if `networks` is `None`.
async fn attach(
    controller: &dyn TaskController,
    networks: Option<Vec<NetworkAttachment>>,
) -> Result<(), StepError> {
    let Some(networks) = networks else { return std::future::pending().await };
    let result = controller.set_networks(&networks).await;
    if result.is_err() {
        tokio::time::sleep(RETRY_DELAY).await;
    }
    result
}

#[cfg(test)]
mod tests;
