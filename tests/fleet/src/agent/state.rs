//! The tasks of a simulated node, and the facts that the benchmark reads from it. Performs no I/O.

use std::collections::BTreeMap;
use std::time::Instant;

use prost::Message;
use swarm_api::assignment::Item;
use swarm_api::assignment_change::Action;
use swarm_api::{ContainerStatus, Task, TaskState, TaskStatus, TaskStatusUpdate};
use swarm_rpc::assignments_message::Type;
use swarm_rpc::{AssignmentsMessage, AwaitDrainedRequest, TaskUsage};

use super::shared_items::SharedItems;
use crate::workload::PROBED_SERVICE;

#[derive(Default)]
pub struct State {
    tasks: BTreeMap<String, LocalTask>,
    pub shared: SharedItems,
    /// Number of sessions that were opened.
    pub sessions: usize,
    /// The reasons for which sessions or attempts have failed, until they are printed.
    pub failures: Vec<String>,
    /// Total size of the assignments messages.
    pub received_bytes: usize,
    pub last_message: Option<Instant>,
    /// Time at which the current session delivered the complete assignments.
    pub synced_at: Option<Instant>,
    /// Time at which a task last started.
    pub last_start: Option<Instant>,
}

struct LocalTask {
    service_id: String,
    network_ids: Vec<String>,
    is_probed: bool,
    desired: TaskState,
    state: TaskState,
    /// The state that the managers know.
    reported: TaskState,
}

impl LocalTask {
    fn new(task: &Task) -> Self {
        Self {
            service_id: task.service_id.clone(),
            network_ids: task.networks.iter().map(|network| network.network_id.clone()).collect(),
            is_probed: task.service_name() == PROBED_SERVICE,
            desired: task.desired_state(),
            state: task.state(),
            reported: task.state(),
        }
    }

    fn is_running(&self) -> bool {
        self.state == TaskState::Running
    }
}

impl State {
    /// Records the end of a session, or of an attempt to open one.
    pub fn record_failure(&mut self, status: &tonic::Status) {
        self.synced_at = None;
        self.failures.push(status.message().to_owned());
    }

    /// Applies a message, and returns whether it has changed a task.
    pub fn apply(&mut self, message: AssignmentsMessage) -> bool {
        let now = Instant::now();
        self.received_bytes += message.encoded_len();
        self.last_message = Some(now);
        if message.r#type() == Type::Complete {
            self.synced_at = Some(now);
        }
        self.shared.apply(&message, now);

        let mut has_task = false;
        for change in message.changes {
            let action = change.action();
            let Some(Item::Task(task)) = change.assignment.and_then(|a| a.item) else { continue };
            has_task = true;
            match action {
                Action::Update => self.update_task(&task, now),
                Action::Remove => drop(self.tasks.remove(&task.id)),
            }
        }
        has_task
    }

    fn update_task(&mut self, task: &Task, now: Instant) {
        let local = self.tasks.entry(task.id.clone()).or_insert_with(|| LocalTask::new(task));
        local.desired = task.desired_state();

        // A running task is stopped only after its drain.
        if local.state < TaskState::Running {
            local.state = local.desired.min(TaskState::Shutdown);
            if local.is_running() {
                self.last_start = Some(now);
            }
        }
    }

    /// Returns whether the task is on this node.
    pub fn set_task_state(&mut self, task_id: &str, state: TaskState) -> bool {
        let Some(task) = self.tasks.get_mut(task_id) else { return false };
        task.state = state;
        true
    }

    pub fn unreported_statuses(&self) -> Vec<TaskStatusUpdate> {
        let mut updates = Vec::new();
        for (id, task) in self.tasks.iter().filter(|(_, task)| task.reported != task.state) {
            // The container's ID becomes one of the DNS names of its backend.
            let container_id = format!("{:0<64}", hex(&id.as_bytes()[id.len() - 6..]));
            let status = TaskStatus {
                state: task.state.into(),
                container: Some(ContainerStatus { container_id, ..ContainerStatus::default() }),
                ..TaskStatus::default()
            };
            updates.push(TaskStatusUpdate { task_id: id.clone(), status: Some(status) });
        }
        updates
    }

    pub fn mark_reported(&mut self, updates: &[TaskStatusUpdate]) {
        for update in updates {
            if let Some(task) = self.tasks.get_mut(&update.task_id)
                && let Some(status) = &update.status
            {
                task.reported = status.state();
            }
        }
    }

    /// Returns the request for a task that runs but should not, without the session's ID.
    pub fn next_drain(&self) -> Option<AwaitDrainedRequest> {
        let (id, task) = self.running().find(|(_, task)| task.desired >= TaskState::Shutdown)?;
        Some(AwaitDrainedRequest {
            service_id: task.service_id.clone(),
            network_ids: task.network_ids.clone(),
            task_id: id.clone(),
            ..AwaitDrainedRequest::default()
        })
    }

    pub fn task_usage(&self) -> Vec<TaskUsage> {
        let usage =
            TaskUsage { nano_cpus: 1_000_000, memory_bytes: 64 << 20, ..Default::default() };
        self.running().map(|(id, _)| TaskUsage { task_id: id.clone(), ..usage.clone() }).collect()
    }

    /// Returns the IDs of the running tasks of the probed service.
    pub fn probed_tasks(&self) -> Vec<String> {
        self.running().filter(|(_, task)| task.is_probed).map(|(id, _)| id.clone()).collect()
    }

    /// Returns the networks of the probed service, if one of its tasks runs here.
    pub fn probed_networks(&self) -> Vec<String> {
        let task = self.running().find(|(_, task)| task.is_probed);
        task.map(|(_, task)| task.network_ids.clone()).unwrap_or_default()
    }

    pub fn has_task_on(&self, network_id: &str) -> bool {
        self.running().any(|(_, task)| task.network_ids.iter().any(|id| id == network_id))
    }

    fn running(&self) -> impl Iterator<Item = (&String, &LocalTask)> {
        self.tasks.iter().filter(|(_, task)| task.is_running())
    }
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}
