//! Notes from the managers' history that accompany the output of other commands.

use std::time::Duration;

use swarm_api::DeployOutcome;
use swarm_docker_types::time::rfc3339;
use swarm_rpc::{HistoryRange, ListEventsRequest};

use crate::client::Client;
use crate::output;

/// The events of a node are available without a leader.
const TIMEOUT: Duration = Duration::from_secs(3);

/// Prints the times in `range` before which the managers may have lost records.
pub async fn print_gaps(client: &Client, range: HistoryRange) {
    let mut history = client.history();
    let request = history.list_events(ListEventsRequest { range: Some(range) });
    let Ok(Ok(response)) = tokio::time::timeout(TIMEOUT, request).await else { return };

    for event in response.into_inner().events.iter().rev().filter(|event| event.kind == "history") {
        let time = rfc3339(event.timestamp.as_ref());
        let reason = event.attributes.get("reason").map_or("", String::as_str);
        output::warning(format_args!("records may be missing before {time}: {reason}"));
    }
}

/// Prints the recorded log lines of a failed revision. `name` is such as `revision 2`.
pub async fn print_log_lines(client: &Client, name: &str, outcome: &DeployOutcome) {
    let lines = client.recorded_log_lines(&outcome.task_id).await;
    if !lines.is_empty() {
        output::diagnostic(format_args!("Last log lines of {name}:"));
    }
    for line in lines {
        output::diagnostic(format_args!("    | {line}"));
    }
}
