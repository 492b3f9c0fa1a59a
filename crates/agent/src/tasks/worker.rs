//! Keeps one actor for each assigned task: starts actors for new tasks, tells the others what has changed, and has them remove
//! tasks that are no longer assigned. After a restart of the daemon, the tasks in the ledger go on before any manager answers.

use std::collections::HashMap;
use std::io;
use std::sync::Arc;

use swarm_api::Task;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::assignment::Assignments;
use crate::tasks::controller::Executor;
use crate::tasks::report::StatusQueue;
use crate::tasks::store::TaskStore;
use crate::tasks::task::{TaskActor, TaskCommand};

/// The task actors of this node.
pub struct Worker {
    executor: Arc<dyn Executor>,
    reports: StatusQueue,
    commands: HashMap<String, watch::Sender<TaskCommand>>,
    actors: JoinSet<ActorExit>,
    cancel: CancellationToken,
}

/// An actor that has ended.
struct ActorExit {
    task_id: String,
    /// Whether its task was removed. Else the daemon stops.
    removed: bool,
}

impl Worker {
    /// Starts actors for the tasks in `ledger`.
    pub fn restore(
        executor: Arc<dyn Executor>,
        store: &TaskStore,
        reports: StatusQueue,
        cancel: CancellationToken,
    ) -> io::Result<Self> {
        let tasks = store.tasks()?;
        let mut worker =
            Self { executor, reports, commands: HashMap::new(), actors: JoinSet::new(), cancel };
        for task in tasks {
            // The managers may not have got the last status.
            worker.reports.put(&task, task.status.clone().unwrap_or_default());
            worker.spawn(task);
        }
        Ok(worker)
    }

    /// Follows the assignments until cancelled, then waits for the actors. Containers go on.
    pub async fn run(mut self, mut assignments: watch::Receiver<Option<Arc<Assignments>>>) {
        loop {
            // Until the first assignments arrive, the tasks of the ledger go on as they were.
            if let Some(set) = assignments.borrow_and_update().clone() {
                self.sync(&set);
            }
            tokio::select! {
                () = self.cancel.cancelled() => break,
                changed = assignments.changed() => if changed.is_err() { break },
                Some(result) = self.actors.join_next() => self.handle_actor_exit(result),
            }
        }
        while self.actors.join_next().await.is_some() {}
    }

    fn sync(&mut self, set: &Assignments) {
        for task in set.tasks.values() {
            match self.commands.get(&task.id) {
                Some(commands) => {
                    commands.send_if_modified(|command| update(command, task));
                }
                None => self.spawn(Task::clone(task)),
            }
        }
        for (id, commands) in &self.commands {
            if !set.tasks.contains_key(id) {
                commands.send_if_modified(|command| {
                    !matches!(std::mem::replace(command, TaskCommand::Remove), TaskCommand::Remove)
                });
            }
        }
    }

    fn spawn(&mut self, task: Task) {
        let id = task.id.clone();
        let (commands, receiver) = watch::channel(TaskCommand::Run(Box::new(task.clone())));
        self.commands.insert(id.clone(), commands);
        let actor = TaskActor::new(
            task.clone(),
            self.executor.controller(&task),
            receiver,
            self.reports.clone(),
            self.cancel.child_token(),
        );
        self.actors.spawn(async move { ActorExit { task_id: id, removed: actor.run().await } });
    }

    fn handle_actor_exit(&mut self, result: Result<ActorExit, tokio::task::JoinError>) {
        match result {
            Ok(ActorExit { task_id, removed }) => {
                self.commands.remove(&task_id);
                if removed {
                    self.reports.remove(&task_id);
                }
            }
            // An actor that panicked leaves its task in an unknown state: the daemon must end too.
            Err(error) => std::panic::resume_unwind(error.into_panic()),
        }
    }
}

/// Replaces the order if the task differs in anything that an actor follows. Returns whether it did.
fn update(command: &mut TaskCommand, task: &Task) -> bool {
    match command {
        TaskCommand::Run(current)
            if (current.desired_state, &current.networks)
                == (task.desired_state, &task.networks) =>
        {
            false
        }
        TaskCommand::Run(current) => {
            **current = task.clone();
            true
        }
        TaskCommand::Remove => false,
    }
}
