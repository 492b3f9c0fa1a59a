//! `swarmctl service failures`: prints the recorded task failures, also of removed tasks.

use std::time::SystemTime;

use anyhow::Result;
use clap::Args;
use prost_types::Timestamp;
use swarm_api::time::to_nanos;
use swarm_docker_types::display::without_digest;
use swarm_docker_types::time::rfc3339;
use swarm_rpc::{HistoryRange, ListFailuresRequest, ListFailuresResponse, TaskFailure};

use super::find;
use crate::client::Client;
use crate::input::time::parse_since;
use crate::output;
use crate::output::listing::{Column, ListFlags, Listing};
use crate::output::record::Record;

const COLUMNS: &[Column] = &[
    ("TIME", "Time"),
    ("TASK", "Name"),
    ("NODE", "Node"),
    ("IMAGE", "Image"),
    ("REASON", "Reason"),
];

#[derive(Args, Debug)]
pub struct FailuresFlags {
    /// Show failures since a timestamp (e.g., 2026-01-02T15:04:05Z) or relative time (e.g., 12h)
    #[arg(long, value_name = "TIME")]
    since: Option<String>,
    /// Show failures until a timestamp or relative time
    #[arg(long, value_name = "TIME")]
    until: Option<String>,
    #[command(flatten)]
    list: ListFlags,
    /// Service name or ID, or the name of a removed service (default: all services)
    #[arg(value_name = "SERVICE")]
    service: Option<String>,
}

impl FailuresFlags {
    /// Prints the failures, oldest first.
    pub async fn run(self, client: &Client) -> Result<()> {
        let now = SystemTime::now();
        let since = self.since.as_deref().map(|text| parse_since(text, now)).transpose()?;
        let until = self.until.as_deref().map(|text| parse_since(text, now)).transpose()?;
        let range = HistoryRange { since, until, limit: 0 };

        let reference = self.service.unwrap_or_default();
        let mut response = list(client, range, &reference).await?;
        if response.failures.is_empty() && !reference.is_empty() {
            // The reference is a prefix of an ID, or a typo that must not look like no failures.
            let service = find(client, &reference).await?;
            response = list(client, range, &service.id).await?;
        }

        if let Some(complete_since) = &response.complete_since
            && since.is_none_or(|since| to_nanos(&since) < to_nanos(complete_since))
        {
            let time = format_time(Some(*complete_since));
            output::diagnostic(format_args!("Showing the failures since {time}."));
        }

        crate::view::history::print_gaps(client, range).await;

        let failures = response.failures.iter().rev();
        if self.list.quiet || self.list.table.output.is_some() || self.list.table.format.is_some() {
            let rows = failures.map(row).collect();
            return Listing { columns: COLUMNS, rows, quiet_field: "ID" }.print(&self.list);
        }
        for failure in failures {
            print(failure)?;
        }
        Ok(())
    }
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
