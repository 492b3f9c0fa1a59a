//! Notes about services that fell back to the host user namespace.

use std::collections::BTreeSet;

use swarm_api::Task;

/// Returns one line for each distinct service and reason among the tasks that have not been shut down.
pub fn notes(tasks: &[Task]) -> BTreeSet<String> {
    let note = |task: &Task| {
        let (service, reason) = (task.service_name(), task.userns_fallback()?);
        Some(format!("service {service} uses the host user namespace: {reason}"))
    };
    tasks.iter().filter(|task| task.should_run()).filter_map(note).collect()
}
