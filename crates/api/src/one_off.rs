//! One-off tasks: the jobs behind `swarmctl service run` and `swarmctl debug`.

use std::collections::BTreeMap;

/// Marks the job and the container of a one-off task. The value is the name of the source service.
pub const LABEL: &str = "swarm.one-off";
/// Container label with the ID of the task whose namespaces a debugging session joins.
pub const DEBUGGED_TASK_LABEL: &str = "swarm.debugged-task";

/// Returns whether the labels of a service or container mark it as one-off.
pub fn is_one_off(labels: &BTreeMap<String, String>) -> bool {
    labels.contains_key(LABEL)
}
