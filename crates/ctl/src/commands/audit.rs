//! `swarmctl audit`.

use std::time::{Duration, SystemTime};

use anyhow::Result;
use clap::Args;
use swarm_api::AuditEvent;
use swarm_docker_types::display::format_ago;
use swarm_docker_types::time::rfc3339;
use swarm_rpc::ListAuditEventsRequest;
use tokio::time::sleep;

use crate::client::Client;
use crate::input::time::parse_since;
use crate::output;
use crate::output::listing::{Column, Listing, TableFlags};
use crate::output::record::Record;

const COLUMNS: &[Column] = &[
    ("TIME", "_Timestamp"),
    ("USER", "User"),
    ("FROM", "From"),
    ("ACTION", "Action"),
    ("OBJECT", "Object"),
    ("NODE", "Node"),
    ("OUTCOME", "Outcome"),
    ("COUNT", "Count"),
];
/// Poll interval for `--follow`. The managers persist audit events about once per second.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Args, Debug)]
pub struct AuditFlags {
    /// Show events since a timestamp (e.g., 2026-01-02T15:04:05Z) or relative time (e.g., 10m)
    #[arg(long, value_name = "TIME")]
    since: Option<String>,
    /// Filter by user (a client name or root@NODE)
    #[arg(long, value_name = "USER", default_value = "", hide_default_value = true)]
    user: String,
    /// Filter by object name (substring match)
    #[arg(long, value_name = "OBJECT", default_value = "", hide_default_value = true)]
    object: String,
    /// Stream new events as JSON lines
    #[arg(short, long, conflicts_with = "output")]
    follow: bool,
    #[command(flatten)]
    table: TableFlags,
}

impl AuditFlags {
    /// Prints audit events, oldest first.
    pub async fn run(self, client: &Client) -> Result<()> {
        let now = SystemTime::now();
        let since = self.since.as_deref().map(|text| parse_since(text, now)).transpose()?;
        let mut request = ListAuditEventsRequest {
            since,
            user: self.user,
            object: self.object,
            ..ListAuditEventsRequest::default()
        };

        let mut table = self.table;
        if self.follow && table.is_default_table() {
            table.format = Some("json".into());
        }
        let list_flags = table.into();

        loop {
            let response = match client.audit().list_audit_events(request.clone()).await {
                Ok(response) => response.into_inner(),
                Err(status) => return Err(client.status_to_error(status).await),
            };

            let rows = response.events.iter().map(|event| row(event, now)).collect();
            Listing { columns: COLUMNS, rows, quiet_field: "Object" }.print(&list_flags)?;
            if response.dropped > 0 {
                output::diagnostic(format_args!(
                    "{} events were dropped because the audit log was overloaded",
                    response.dropped
                ));
            }

            if !self.follow {
                return Ok(());
            }
            request.after = response.cursor;
            sleep(POLL_INTERVAL).await;
        }
    }
}

fn row(event: &AuditEvent, now: SystemTime) -> Record {
    let count = event.count.max(1);
    Record::new()
        .set("Timestamp", rfc3339(event.timestamp.as_ref()))
        .set("_Timestamp", format_ago(event.timestamp.as_ref(), now))
        .set("User", &event.user)
        .set("From", &event.source_addr)
        .set("Action", &event.action)
        .set("Object", &event.object)
        .set("Node", &event.node)
        .set("Outcome", &event.outcome)
        .set("Count", count)
}
