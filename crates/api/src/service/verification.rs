//! The evidence that a deployment has for its success. The command and the recorded outcome both
//! state it, so that neither claims more than was observed.

use crate::object::Stored;
use crate::service::readiness::{ContainerPorts, describe_ports};
use crate::{Service, Task, TaskState};

impl Service {
    /// Returns the newest running task with the current spec. The proxies do not count by task, so
    /// its log stands for all when requests fail.
    pub fn newest_running_task<'a>(
        &self,
        tasks: impl IntoIterator<Item = &'a Task>,
    ) -> Option<&'a Task> {
        let serving = tasks.into_iter().filter(|task| self.is_serving(task));
        serving.max_by_key(|task| task.created_index())
    }

    /// States what the running tasks of a converged service have shown, as in `2 tasks are running and
    /// listening on port 80`. Returns `None` for a job, whose exit code is its result, and if no task runs.
    pub fn describe_verification(&self, tasks: &[&Task]) -> Option<String> {
        let running: Vec<&Task> = tasks.iter().copied().filter(|t| self.is_serving(t)).collect();
        if running.is_empty() || self.is_job() {
            return None;
        }

        let subject = match running.len() {
            1 => "1 task is".to_owned(),
            count => format!("{count} tasks are"),
        };
        let is_health_checked =
            running.iter().all(|task| task.observations().is_some_and(|seen| seen.health_checked));
        let state = if is_health_checked { "healthy" } else { "running" };
        let mut text = format!("{subject} {state}");

        let mut ports = common_ports(&running);
        let public = self.public_ports();
        ports.retain(|port| public.is_empty() || public.contains(port));
        if !ports.is_empty() {
            text = format!("{text} and listening on {}", describe_ports(&ports));
        }

        if let Some(response) = self.describe_response(&running) {
            text = format!("{text}; {response}");
        }
        Some(text)
    }

    /// Describes the responses of the newest task to the requests for its routes, if there were any.
    fn describe_response(&self, running: &[&Task]) -> Option<String> {
        let task = self.newest_running_task(running.iter().copied())?;
        let check = task.readiness.as_ref()?;
        let result = task.readiness_result();

        let mut texts = Vec::new();
        for (request, status) in check.responses(&result) {
            if status != 0 {
                texts.push(request.describe(status));
            }
        }
        (result.revision == check.revision && !texts.is_empty()).then(|| texts.join("; "))
    }

    pub(crate) fn is_serving(&self, task: &Task) -> bool {
        self.is_current_task(task) && task.should_run() && task.state() == TaskState::Running
    }
}

/// Returns the ports on which every one of `tasks` is known to listen.
fn common_ports(tasks: &[&Task]) -> ContainerPorts {
    let open = |task: &&Task| task.listening().map(|all| all.open_ports()).unwrap_or_default();
    tasks.iter().map(open).reduce(|common, next| &common & &next).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ListeningSockets, TaskObservations, TaskStatus};

    fn running(addresses: &[&str], health_checked: bool) -> Task {
        let addresses = addresses.iter().map(ToString::to_string).collect();
        let listening = Some(ListeningSockets { addresses, ..Default::default() });
        let observations =
            Some(TaskObservations { listening, health_checked, ..Default::default() });
        let state = TaskState::Running.into();
        let status = Some(TaskStatus { state, observations, ..Default::default() });
        Task { status, desired_state: state, ..Default::default() }
    }

    #[test]
    fn states_only_what_every_task_has_shown() {
        let service = Service::default();
        let healthy = running(&["[::]:80", "[::]:81"], true);
        let unchecked = running(&["[::]:80", "127.0.0.1:81"], false);

        assert_eq!(service.describe_verification(&[]), None);
        assert_eq!(
            service.describe_verification(&[&healthy]).unwrap(),
            "1 task is healthy and listening on ports 80, 81"
        );
        assert_eq!(
            service.describe_verification(&[&healthy, &unchecked]).unwrap(),
            "2 tasks are running and listening on port 80"
        );
    }
}
