//! Service status: task counts, update progress and reasons why tasks are not running.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use prost_types::Timestamp;
use swarm_api::service_spec::Mode;
use swarm_api::{Service, ServiceCounts, Task, TaskState, UpdateState};
use swarm_docker_types::display::{status_reason, waiting_reason};

use super::ClusterState;
use super::task_style::TaskStyle;

/// A service with its tasks, newest first.
#[derive(Debug)]
pub struct ServiceStatus<'a> {
    pub service: &'a Service,
    pub tasks: &'a [&'a Task],
    pub counts: ServiceCounts,
}

/// The reason why a task is not running.
#[derive(Debug, Clone, PartialEq)]
pub struct TaskError {
    pub message: String,
    /// Time of the next start attempt.
    pub retry_at: Option<Timestamp>,
}

impl<'a> ServiceStatus<'a> {
    /// Computes the status of `service`.
    pub fn new(cluster: &ClusterState, service: &'a Service, tasks: &'a [&'a Task]) -> Self {
        Self { service, tasks, counts: count_tasks(cluster, service, tasks) }
    }

    /// Returns whether all desired tasks are running.
    pub fn is_converged(&self) -> bool {
        self.service.is_job() || self.counts.running >= self.counts.desired
    }

    /// Counts the running tasks that use the current spec.
    fn updated_count(&self) -> usize {
        let is_updated = |task: &&&Task| {
            let is_current = task.spec_version == self.service.spec_version;
            is_current && task.should_run() && task.state() == TaskState::Running
        };
        self.tasks.iter().filter(is_updated).count()
    }

    /// Describes the update if it is in progress, paused or rolled back.
    pub fn update_summary(&self) -> Option<String> {
        let status = self.service.update_status.as_ref()?;
        let progress = || format!("{} of {} done", self.updated_count(), self.counts.desired);
        let describe = |state: &str| match status.message.as_str() {
            "" | "rollback completed" => state.to_owned(),
            // The managers' messages already start with the state.
            detail if detail.starts_with(state) => detail.to_owned(),
            detail => format!("{state}: {detail}"),
        };
        match status.state() {
            UpdateState::UpdateNone | UpdateState::UpdateCompleted => None,
            UpdateState::Updating => Some(format!("updating, {}", progress())),
            UpdateState::RollbackStarted => Some(format!("rolling back, {}", progress())),
            UpdateState::UpdatePaused => Some(describe("update paused")),
            UpdateState::RollbackPaused => Some(describe("rollback paused")),
            UpdateState::RollbackCompleted => Some(describe("rolled back")),
        }
    }

    /// Returns the distinct reasons why tasks are not running.
    pub fn errors(&self) -> Vec<TaskError> {
        let mut slots: BTreeMap<(u64, &str), Vec<&Task>> = BTreeMap::new();
        for task in self.tasks {
            let node = if task.slot == 0 { task.node_id.as_str() } else { "" };
            slots.entry((task.slot, node)).or_default().push(task);
        }
        let mut errors: Vec<TaskError> = Vec::new();
        for error in slots.values().filter_map(|tasks| slot_error(tasks)) {
            if errors.iter().all(|existing| existing.message != error.message) {
                errors.push(error);
            }
        }
        errors
    }
}

/// Returns the reason why a slot's newest desired task is not running, or `None` if it is running or starting normally.
fn slot_error(tasks: &[&Task]) -> Option<TaskError> {
    let index = tasks.iter().position(|task| task.should_run())?;
    let task = tasks[index];
    if matches!(task.state(), TaskState::Running | TaskState::Complete) {
        return None;
    }
    let retry_at = task.start_after.filter(|_| is_delayed(task));
    let last_failed =
        tasks[index + 1..].iter().find(|task| TaskStyle::for_task(task, None) == TaskStyle::Failed);
    let message =
        match last_failed.map(|last| status_reason(last)).filter(|_| task.consecutive_failures > 0)
        {
            None => pending_reason(task),
            Some("") => format!("failed {}", format_times(task.consecutive_failures)),
            Some(message) if task.consecutive_failures > 1 => {
                format!("{message} ({})", format_times(task.consecutive_failures))
            }
            Some(message) => message.to_owned(),
        };
    (!message.is_empty()).then_some(TaskError { message, retry_at })
}

/// Returns whether the task is waiting for its restart delay.
pub fn is_delayed(task: &Task) -> bool {
    task.desired_state() == TaskState::Ready && task.start_after.is_some() && !task.is_terminal()
}

/// Describes why a task is not running. The text is independent of the current time; [`TaskError::retry_at`] provides
/// the time-dependent part.
pub fn pending_reason(task: &Task) -> String {
    if is_delayed(task) && task.consecutive_failures > 0 {
        return format!("failed {} in a row", format_times(task.consecutive_failures));
    }
    // Evaluate the reason at a time just after the scheduled start. The restart delay is then over, so the task can only
    // be waiting for its predecessor.
    let after_start_secs = task.start_after.map_or(0, |at| at.seconds.max(0).unsigned_abs() + 1);
    waiting_reason(task, SystemTime::UNIX_EPOCH + Duration::from_secs(after_start_secs))
}

fn format_times(count: u32) -> String {
    if count == 1 { "once".to_owned() } else { format!("{count} times") }
}

/// Counts tasks with the same rules that the managers use for `service ls`.
fn count_tasks(cluster: &ClusterState, service: &Service, tasks: &[&Task]) -> ServiceCounts {
    let latest_iteration = service.latest_run().map_or(0, |run| run.iteration);
    let is_node_up =
        |task: &Task| cluster.nodes.get(&task.node_id).is_some_and(|node| !node.is_down());
    let mut counts = ServiceCounts::default();
    for task in tasks {
        match task.state() {
            TaskState::Running if task.should_run() && is_node_up(task) => counts.running += 1,
            TaskState::Complete if task.job_iteration == latest_iteration => counts.completed += 1,
            _ => {}
        }
        if task.should_run() && !task.is_terminal() {
            counts.desired += 1;
        }
    }
    match service.mode() {
        Mode::Replicated(mode) => counts.desired = mode.replicas,
        Mode::ReplicatedJob(mode) => {
            (counts.desired, counts.total_completions) =
                (mode.max_concurrent, mode.total_completions);
        }
        Mode::GlobalJob(_) => counts.total_completions = counts.desired + counts.completed,
        Mode::Global(_) => {}
    }
    counts
}

#[cfg(test)]
mod tests {
    use swarm_api::{Node, TaskStatus, UpdateStatus};

    use super::*;

    fn task(id: &str, slot: u64, state: TaskState, err: &str) -> Task {
        let status = TaskStatus { state: state.into(), err: err.into(), ..TaskStatus::default() };
        Task {
            id: id.into(),
            slot,
            node_id: "n".into(),
            status: Some(status),
            desired_state: TaskState::Running.into(),
            ..Task::default()
        }
    }

    fn cluster() -> ClusterState {
        let node = Node { id: "n".into(), ..Node::default() };
        ClusterState { nodes: BTreeMap::from([("n".into(), node)]), ..ClusterState::default() }
    }

    #[test]
    fn failing_slot_reports_last_error_and_retry_time() {
        let mut next = task("b", 1, TaskState::Ready, "");
        next.desired_state = TaskState::Ready.into();
        (next.consecutive_failures, next.start_after) =
            (3, Some(Timestamp { seconds: 90, nanos: 0 }));
        let mut last = task("a", 1, TaskState::Failed, "task: non-zero exit (1)");
        last.desired_state = TaskState::Shutdown.into();
        let healthy = task("c", 2, TaskState::Running, "");
        let (cluster, service) = (cluster(), Service::default());
        let tasks = [&next, &last, &healthy];
        let service_status = ServiceStatus::new(&cluster, &service, &tasks);
        let [error] = &service_status.errors()[..] else { panic!("{service_status:?}") };
        assert_eq!(error.message, "task: non-zero exit (1) (3 times)");
        assert_eq!(error.retry_at, next.start_after);
        assert!(service_status.is_converged(), "only one replica is desired");
    }

    #[test]
    fn update_summary_reports_progress() {
        let status = UpdateStatus { state: UpdateState::Updating.into(), ..Default::default() };
        let service =
            Service { spec_version: 7, update_status: Some(status), ..Service::default() };
        let new = Task { spec_version: 7, ..task("b", 1, TaskState::Running, "") };
        let old = task("a", 2, TaskState::Running, "");
        let (cluster, tasks) = (cluster(), [&new, &old]);
        let service_status = ServiceStatus::new(&cluster, &service, &tasks);
        assert_eq!(service_status.update_summary().as_deref(), Some("updating, 1 of 1 done"));
    }
}
