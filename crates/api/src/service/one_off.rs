//! One-off tasks: the jobs behind `swarmctl service run` and `swarmctl debug`.

use std::collections::BTreeMap;

use crate::Service;
use crate::object::Stored;

/// Marks the job and the container of a one-off task. The value is the name of the source service.
pub const LABEL: &str = "swarm.one-off";
/// Container label with the ID of the task whose namespaces a debugging session joins.
pub const DEBUGGED_TASK_LABEL: &str = "swarm.debugged-task";

/// Returns whether the labels of a service or container mark it as one-off.
pub fn is_one_off(labels: &BTreeMap<String, String>) -> bool {
    labels.contains_key(LABEL)
}

impl Service {
    /// Returns whether the service is the job of a one-off task.
    pub fn is_one_off(&self) -> bool {
        self.is_job() && self.labels().is_some_and(is_one_off)
    }
}
