//! `swarmctl client ls`.

use std::time::{Duration, SystemTime};

use anyhow::Result;
use clap::Args;
use serde_json::{Value, json};
use swarm_api::ApiClient;
use swarm_api::time::{nanos_of, to_nanos};
use swarm_docker_json::time::rough;

use crate::age::ago;
use crate::client::Client;
use crate::cluster::cluster;
use crate::listing::{Column, ListFlags, Listing};
use crate::order::natural;

const COLUMNS: &[Column] = &[
    ("ID", "ID"),
    ("NAME", "Name"),
    ("ROLE", "Role"),
    ("STACKS", "Stacks"),
    ("IMAGES", "Images"),
    ("CREATED", "CreatedAt"),
    ("EXPIRES", "ExpiresAt"),
];

/// Flags of `client ls`.
#[derive(Args, Debug)]
pub struct LsFlags {
    #[command(flatten)]
    list: ListFlags,
}

impl LsFlags {
    /// Lists clients.
    pub async fn run(self, client: &Client) -> Result<()> {
        let mut clients = cluster(client).await?.api_clients;
        clients.sort_by(|a, b| natural(&a.name, &b.name));
        let now = SystemTime::now();
        let rows = clients.iter().map(|client| row(client, now)).collect();
        Listing { columns: COLUMNS, rows, key: "ID" }.print(&self.list)
    }
}

fn row(client: &ApiClient, now: SystemTime) -> Value {
    json!({
        "ID": client.id,
        "Name": client.name,
        "Role": client.role().word(),
        "Stacks": client.stacks.join(","),
        "Images": client.images.join(","),
        "CreatedAt": ago(client.created_at.as_ref(), now),
        "ExpiresAt": end(client, now),
    })
}

fn end(client: &ApiClient, now: SystemTime) -> String {
    let end = client.expires_at.as_ref().map_or(0, to_nanos);
    match u64::try_from(end.saturating_sub(nanos_of(now))) {
        Ok(left) if left > 0 => format!("in {}", rough(Duration::from_nanos(left)).to_lowercase()),
        _ => "expired".into(),
    }
}

#[cfg(test)]
mod tests {
    use swarm_api::time::timestamp;

    use super::*;

    #[test]
    fn a_client_is_listed_with_what_is_left_of_its_time() {
        let now = SystemTime::UNIX_EPOCH + Duration::from_secs(1_000_000);
        let until = |end: SystemTime| {
            let client = ApiClient { expires_at: Some(timestamp(end)), ..ApiClient::default() };
            row(&client, now)
        };
        let listed = until(now + Duration::from_secs(30 * 24 * 3600));
        assert_eq!(listed["Role"], json!("viewer"));
        assert_eq!(listed["ExpiresAt"], json!("in 4 weeks"));
        assert_eq!(until(now)["ExpiresAt"], json!("expired"));
    }
}
