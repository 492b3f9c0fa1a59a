//! `swarmctl notification ls`.

use std::time::SystemTime;

use anyhow::Result;
use clap::Args;
use swarm_api::NotificationTarget;
use swarm_api::object::Stored;
use swarm_docker_types::display::format_ago;
use swarm_rpc::ListNotificationTargetsRequest;

use crate::client::{Client, call};
use crate::output::listing::{Column, ListFlags, Listing};
use crate::output::record::Record;

const COLUMNS: &[Column] = &[
    ("NAME", "Name"),
    ("RECEIVER", "Receiver"),
    ("EVENTS", "Events"),
    ("PENDING", "Pending"),
    ("LAST DELIVERY", "LastDelivery"),
    ("ERROR", "Error"),
];

#[derive(Args, Debug)]
pub struct LsFlags {
    #[command(flatten)]
    list: ListFlags,
}

impl LsFlags {
    /// Lists the targets.
    pub async fn run(self, client: &Client) -> Result<()> {
        let response = call!(client, list_notification_targets, ListNotificationTargetsRequest {})?;
        let now = SystemTime::now();
        let rows = response.targets.iter().map(|target| row(target, now)).collect();
        Listing { columns: COLUMNS, rows, quiet_field: "Name" }.print(&self.list)
    }
}

fn row(target: &NotificationTarget, now: SystemTime) -> Record {
    Record::new()
        .set("Name", target.name())
        .set("Receiver", &target.origin)
        .set("Payload", target.format().name())
        .set("Events", target.event_names().join(","))
        .set("Pending", target.pending.len().to_string())
        .set("Delivered", target.delivered.to_string())
        .set("Dropped", target.dropped.to_string())
        .set("LastDelivery", format_ago(target.last_delivered_at.as_ref(), now))
        .set("Error", &target.error)
}
