//! Maintains one actor per assigned task: spawns actors for new tasks, forwards updates, and
//! removes tasks that are no longer assigned. After a daemon restart, stored tasks resume without
//! waiting for a manager.

use std::collections::HashMap;
use std::io;
use std::sync::Arc;

use swarm_api::Task;
use swarm_api::id::IdBuf;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::assignment::Assignments;
use crate::tasks::controller::Executor;
use crate::tasks::shutdown_gate::ShutdownGate;
use crate::tasks::status_queue::StatusQueue;
use crate::tasks::store::TaskStore;
use crate::tasks::task::{TaskActor, TaskCommand};

/// Supervises the task actors of this node.
pub struct Worker {
    executor: Arc<dyn Executor>,
    status_queue: StatusQueue,
    commands: HashMap<IdBuf<Task>, watch::Sender<TaskCommand>>,
    actors: JoinSet<ActorExit>,
    gate: ShutdownGate,
    cancel: CancellationToken,
}

/// Result of an actor that has exited.
struct ActorExit {
    task_id: IdBuf<Task>,
    /// Whether the task was removed. If `false`, the daemon is stopping.
    removed: bool,
}

impl Worker {
    /// Starts actors for the tasks in `store`.
    pub fn restore(
        executor: Arc<dyn Executor>,
        store: &TaskStore,
        status_queue: StatusQueue,
        gate: ShutdownGate,
        cancel: CancellationToken,
    ) -> io::Result<Self> {
        let tasks = store.load_tasks()?;
        let mut worker = Self {
            executor,
            status_queue,
            commands: HashMap::new(),
            actors: JoinSet::new(),
            gate,
            cancel,
        };

        for task in tasks {
            // The managers may not have received the last status.
            worker.status_queue.push(&task, task.status.clone().unwrap_or_default());
            worker.spawn(task);
        }
        Ok(worker)
    }

    /// Applies assignments until canceled, then waits for the actors to exit. Containers keep
    /// running.
    pub async fn run(mut self, mut assignments: watch::Receiver<Option<Arc<Assignments>>>) {
        let mut session_id = None;

        loop {
            // Stored tasks keep running unchanged until the first assignments arrive.
            if let Some(assignments) = assignments.borrow_and_update().clone() {
                // Only the first assignments of a session have the managers' current statuses.
                if assignments.session_id != session_id {
                    session_id.clone_from(&assignments.session_id);
                    self.resend_forgotten_statuses(&assignments);
                }
                self.sync(&assignments);
            }
            tokio::select! {
                () = self.cancel.cancelled() => break,
                changed = assignments.changed() => if changed.is_err() { break },
                Some(result) = self.actors.join_next() => self.handle_actor_exit(result),
            }
        }

        while self.actors.join_next().await.is_some() {}
    }

    fn resend_forgotten_statuses(&self, assignments: &Assignments) {
        for task in assignments.tasks.values() {
            self.status_queue.resend_if_ahead(task);
        }
    }

    /// Starts, updates and removes actors so that they match the assigned tasks.
    fn sync(&mut self, assignments: &Assignments) {
        for task in assignments.tasks.values() {
            match self.commands.get(task.id()) {
                Some(commands) => {
                    commands.send_if_modified(|command| update_command(command, task));
                }
                None => self.spawn(Task::clone(task)),
            }
        }

        for (id, commands) in &self.commands {
            if !assignments.tasks.contains_key(id) {
                commands.send_if_modified(request_removal);
            }
        }
    }

    fn spawn(&mut self, task: Task) {
        let id = task.id().to_owned();
        let (commands, receiver) = watch::channel(TaskCommand::Run(Box::new(task.clone())));
        self.commands.insert(id.clone(), commands);

        let actor = TaskActor::new(
            task.clone(),
            self.executor.controller(&task),
            receiver,
            self.status_queue.clone(),
            self.cancel.child_token(),
        )
        .with_shutdown_gate(self.gate.clone());
        self.actors.spawn(async move { ActorExit { task_id: id, removed: actor.run().await } });
    }

    fn handle_actor_exit(&mut self, result: Result<ActorExit, tokio::task::JoinError>) {
        match result {
            Ok(ActorExit { task_id, removed }) => {
                self.commands.remove(&task_id);
                if removed {
                    self.status_queue.remove(&task_id);
                }
            }
            // Propagate the panic to stop the daemon, because the task is in an unknown state.
            Err(error) => std::panic::resume_unwind(error.into_panic()),
        }
    }
}

/// Replaces the command with a removal. Returns whether it was updated.
fn request_removal(command: &mut TaskCommand) -> bool {
    if matches!(command, TaskCommand::Remove) {
        return false;
    }

    *command = TaskCommand::Remove;
    true
}

/// Updates the command if the task's desired state or networks have changed, or if its stop has
/// become forced. Returns whether it was updated.
fn update_command(command: &mut TaskCommand, task: &Task) -> bool {
    let TaskCommand::Run(current) = command else { return false };
    if current.desired_state == task.desired_state
        && current.force_stop == task.force_stop
        && current.networks == task.networks
    {
        return false;
    }

    **current = task.clone();
    true
}
