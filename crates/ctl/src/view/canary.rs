//! Formats the comparison of the versions in a canary release.

use swarm_api::CanaryStatus;

/// Returns the state of the current step, as pairs of a label and a value.
pub fn describe(status: &CanaryStatus) -> [(&'static str, String); 4] {
    let tasks = format!("{}/{} tasks", status.running_tasks, status.desired_tasks);
    let errors = status.errors().name();
    let latency = status.latency().name();
    let reason = if status.reason.is_empty() { "starting" } else { &status.reason };

    [
        ("Canary", format!("{}, {tasks}: {reason}", status.describe_step())),
        (" New", status.canary.unwrap_or_default().describe()),
        (" Stable", status.stable.unwrap_or_default().describe()),
        (" Verdict", format!("errors: {errors}; latency: {latency}")),
    ]
}
