//! `swarmctl client ls`.

use std::time::{Duration, SystemTime};

use anyhow::Result;
use clap::Args;
use swarm_api::ApiClient;
use swarm_api::time::{to_nanos, unix_nanos};
use swarm_docker_types::display::format_ago;
use swarm_docker_types::time::human_duration;

use crate::client::Client;
use crate::commands::cluster::get_cluster;
use crate::natural_sort::natural_cmp;
use crate::output::listing::{Column, ListFlags, Listing};
use crate::output::record::Record;

const COLUMNS: &[Column] = &[
    ("ID", "ID"),
    ("NAME", "Name"),
    ("ROLE", "Role"),
    ("STACKS", "Stacks"),
    ("CREATED", "CreatedAt"),
    ("EXPIRES", "ExpiresAt"),
];

#[derive(Args, Debug)]
pub struct LsFlags {
    #[command(flatten)]
    list: ListFlags,
}

impl LsFlags {
    /// Lists API clients.
    pub async fn run(self, client: &Client) -> Result<()> {
        let mut clients = get_cluster(client).await?.api_clients;
        clients.retain(ApiClient::is_listed);
        clients.sort_by(|a, b| natural_cmp(&a.name, &b.name));

        let now = SystemTime::now();
        let rows = clients.iter().map(|client| row(client, now)).collect();
        Listing { columns: COLUMNS, rows, quiet_field: "ID" }.print(&self.list)
    }
}

fn row(client: &ApiClient, now: SystemTime) -> Record {
    Record::new()
        .set("ID", &client.id)
        .set("Name", &client.name)
        .set("Role", client.role().as_str())
        .set("Stacks", client.stacks.join(","))
        .set("CreatedAt", format_ago(client.created_at.as_ref(), now))
        .set("ExpiresAt", format_expiry(client, now))
}

fn format_expiry(client: &ApiClient, now: SystemTime) -> String {
    let expiry = client.expires_at.as_ref().map_or(0, to_nanos);
    match u64::try_from(expiry.saturating_sub(unix_nanos(now))) {
        Ok(remaining) if remaining > 0 && !client.expired => {
            format!("in {}", human_duration(Duration::from_nanos(remaining)).to_lowercase())
        }
        _ if client.suspended => "suspended".into(),
        _ => "expired".into(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use swarm_api::time::timestamp;

    use super::*;

    #[test]
    fn row_shows_remaining_validity() {
        let now = SystemTime::UNIX_EPOCH + Duration::from_secs(1_000_000);
        let row_until = |expiry: SystemTime| {
            let client = ApiClient { expires_at: Some(timestamp(expiry)), ..ApiClient::default() };
            row(&client, now)
        };
        let actual = row_until(now + Duration::from_secs(30 * 24 * 3600));
        assert_eq!(actual["Role"], json!("viewer"));
        assert_eq!(actual["ExpiresAt"], json!("in 4 weeks"));
        assert_eq!(row_until(now)["ExpiresAt"], json!("expired"));
    }
}
