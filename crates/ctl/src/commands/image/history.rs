//! `swarmctl image history`.

use std::time::SystemTime;

use anyhow::Result;
use clap::Args;
use prost_types::Timestamp;
use swarm_api::text::size::format_decimal;
use swarm_docker_types::display::format_ago;
use swarm_docker_types::image::HistoryEntry;
use swarm_docker_types::time::rfc3339;

use super::NodeFlag;
use crate::client::Client;
use crate::output::ellipsize;
use crate::output::listing::{Column, ListFlags, Listing};
use crate::output::record::Record;

const COLUMNS: &[Column] = &[
    ("IMAGE", "ID"),
    ("CREATED", "CreatedSince"),
    ("CREATED BY", "CreatedBy"),
    ("SIZE", "Size"),
    ("COMMENT", "Comment"),
];
/// Length of truncated commands in characters.
const MAX_COMMAND_LEN: usize = 45;

#[derive(Args, Debug)]
pub struct HistoryFlags {
    /// Do not truncate output
    #[arg(long)]
    no_trunc: bool,
    #[command(flatten)]
    list: ListFlags,
    #[command(flatten)]
    node: NodeFlag,
    /// Image name or ID
    #[arg(value_name = "IMAGE")]
    image: String,
}

impl HistoryFlags {
    /// Lists the image history, newest first.
    pub async fn run(self, client: &Client) -> Result<()> {
        let steps = self.node.engine(client).image_history(&self.image).await?;
        let now = SystemTime::now();
        let rows = steps.iter().map(|step| row(step, self.no_trunc, now)).collect();
        Listing { columns: COLUMNS, rows, quiet_field: "ID" }.print(&self.list)
    }
}

fn row(step: &HistoryEntry, no_trunc: bool, now: SystemTime) -> Record {
    let mut id = step.id.as_str();
    let mut command = step.created_by.clone();
    if !no_trunc {
        id = swarm_api::id::short(id.trim_start_matches("sha256:"));
        command = ellipsize(&command, MAX_COMMAND_LEN);
    }

    let created = (step.created > 0).then_some(Timestamp { seconds: step.created, nanos: 0 });

    Record::new()
        .set("ID", id)
        .set("CreatedSince", created.as_ref().map_or("N/A".into(), |at| format_ago(Some(at), now)))
        .set("CreatedAt", rfc3339(created.as_ref()))
        .set("CreatedBy", command)
        .set("Size", format_decimal(step.size))
        .set("Comment", &step.comment)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn truncates_long_commands_unless_no_trunc() {
        let step = json!({"Id": "<missing>", "CreatedBy": "é".repeat(50), "Size": 1500});
        let step = serde_json::from_value(step).unwrap();
        let truncated = row(&step, false, SystemTime::UNIX_EPOCH);
        assert_eq!(truncated["CreatedBy"], format!("{}…", "é".repeat(44)));
        assert_eq!((&truncated["ID"], &truncated["Size"]), (&json!("<missing>"), &json!("1.5kB")));
        assert_eq!(truncated["CreatedSince"], "N/A");
        let full = row(&step, true, SystemTime::UNIX_EPOCH);
        assert_eq!(full["CreatedBy"], "é".repeat(50));
    }
}
