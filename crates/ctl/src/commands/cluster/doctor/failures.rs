//! `swarmctl doctor --since` and `--until`: the recorded task failures, also of removed tasks.

use std::time::SystemTime;

use anyhow::Result;
use clap::Args;
use prost_types::Timestamp;
use swarm_api::time::to_nanos;
use swarm_docker_types::display::without_digest;
use swarm_docker_types::time::rfc3339;
use swarm_rpc::{
    HistoryRange, ListFailuresRequest, ListFailuresResponse, ListProblemsRequest, TaskFailure,
};

use crate::client::{Client, call};
use crate::input::time::parse_since;
use crate::output;
use crate::output::record::Record;
use crate::view::inspect::InspectFormat;

// Options that select a period in the past.
#[derive(Args, Debug)]
pub struct PeriodFlags {
    /// Show the task failures since a timestamp (e.g., 2026-01-02T15:04:05Z) or relative time (e.g.,
    /// 12h) instead of the current problems. Failures are kept for seven days
    #[arg(long, value_name = "TIME", conflicts_with = "port")]
    since: Option<String>,
    /// Show the task failures until a timestamp or relative time
    #[arg(long, value_name = "TIME", conflicts_with = "port")]
    until: Option<String>,
}

impl PeriodFlags {
    /// Returns the period, or `None` if the options select none.
    pub fn range(&self, now: SystemTime) -> Result<Option<HistoryRange>> {
        let since = self.since.as_deref().map(|text| parse_since(text, now)).transpose()?;
        let until = self.until.as_deref().map(|text| parse_since(text, now)).transpose()?;
        Ok(since.or(until).map(|_| HistoryRange { since, until, limit: 0 }))
    }
}

/// Prints the failures of a stack or service, or of all services, oldest first.
pub async fn show(
    client: &Client,
    range: HistoryRange,
    reference: Option<&str>,
    format: Option<InspectFormat>,
) -> Result<()> {
    // The history knows the names of removed services, so it is asked first.
    let ListFailuresResponse { mut failures, complete_since } =
        list(client, range, reference.unwrap_or_default()).await?;
    if let Some(reference) = reference.filter(|_| failures.is_empty()) {
        // The reference is a stack, an ID prefix, or a typo that must not look like no failures.
        let request = ListProblemsRequest { probe: false, reference: reference.to_owned() };
        let listed = call!(client, list_problems, request)?;
        for service in &listed.services {
            failures.extend(list(client, range, service).await?.failures);
        }
    }
    failures.sort_by_key(|failure| failure.timestamp.as_ref().map(to_nanos));

    if let Some(complete_since) = complete_since
        && range.since.is_none_or(|since| to_nanos(&since) < to_nanos(&complete_since))
    {
        let time = format_time(Some(complete_since));
        output::diagnostic(format_args!("Showing the failures since {time}."));
    }
    crate::view::history::print_gaps(client, range).await;

    if let Some(format) = format {
        let json = Record::new().set("Failures", failures.iter().map(row).collect::<Vec<_>>());
        return Ok(output::write_bytes(format.render(&json)?.as_bytes())?);
    }
    if failures.is_empty() {
        output::line("No task has failed in this period.")?;
    }
    for failure in &failures {
        print(failure)?;
    }
    Ok(())
}

async fn list(client: &Client, range: HistoryRange, service: &str) -> Result<ListFailuresResponse> {
    let request =
        ListFailuresRequest { range: Some(range), service: service.into(), ..Default::default() };
    match client.history().list_failures(request).await {
        Ok(response) => Ok(response.into_inner()),
        Err(status) => Err(client.status_to_error(status).await),
    }
}

fn print(failure: &TaskFailure) -> Result<()> {
    let TaskFailure { task_name, node_name, service_name, reason, omitted, .. } = failure;
    if *omitted > 0 {
        output::line(format_args!("({omitted} more of {service_name} not recorded)"))?;
    }

    let time = format_time(failure.timestamp);
    let node = if node_name.is_empty() { String::new() } else { format!(" on {node_name}") };
    let image = without_digest(&failure.image);
    output::line(format_args!("{time} {task_name}{node} ({image}) {reason}"))?;

    for line in &failure.log_lines {
        output::line(format_args!("    | {line}"))?;
    }
    Ok(())
}

fn row(failure: &TaskFailure) -> Record {
    Record::new()
        .set("ID", &failure.task_id)
        .set("Time", format_time(failure.timestamp))
        .set("Name", &failure.task_name)
        .set("Service", &failure.service_name)
        .set("Node", &failure.node_name)
        .set("Image", without_digest(&failure.image))
        .set("Reason", &failure.reason)
        .set("LogLines", &failure.log_lines)
        .set("Omitted", failure.omitted)
}

fn format_time(time: Option<Timestamp>) -> String {
    let time = time.map(|time| Timestamp { nanos: 0, ..time });
    rfc3339(time.as_ref()).replace(".000000000", "")
}
