//! `swarmctl trust key ls`.

use std::time::SystemTime;

use anyhow::Result;
use clap::Args;
use swarm_api::{TrustKey, TrustRule};
use swarm_docker_types::display::format_ago;
use swarm_rpc::ListTrustKeysRequest;

use crate::client::{Client, call};
use crate::output::listing::{Column, ListFlags, Listing};
use crate::output::record::Record;

const COLUMNS: &[Column] = &[
    ("NAME", "Name"),
    ("ID", "ID"),
    ("TYPE", "Type"),
    ("AUTO-SIGN", "AutoSign"),
    ("RULES", "Rules"),
    ("CREATED", "CreatedAt"),
];

#[derive(Args, Debug)]
pub struct LsFlags {
    #[command(flatten)]
    list: ListFlags,
}

impl LsFlags {
    /// Lists the keys.
    pub async fn run(self, client: &Client) -> Result<()> {
        let response = call!(client, list_trust_keys, ListTrustKeysRequest {})?;
        let now = SystemTime::now();
        let rows = response.keys.iter().map(|key| row(key, &response.rules, now)).collect();
        Listing { columns: COLUMNS, rows, quiet_field: "Name" }.print(&self.list)
    }
}

fn row(key: &TrustKey, rules: &[TrustRule], now: SystemTime) -> Record {
    let rules = rules.iter().filter(|rule| rule.keys.contains(&key.name));
    let prefixes: Vec<&str> = rules.map(|rule| rule.prefix.as_str()).collect();
    Record::new()
        .set("Name", &key.name)
        .set("ID", format!("{:.12}", key.fingerprint.trim_start_matches("sha256:")))
        .set("Fingerprint", &key.fingerprint)
        .set("Type", if key.has_private_key { "private" } else { "public" })
        .set("AutoSign", key.auto_sign)
        .set("Rules", prefixes.join(","))
        .set("PublicKey", &key.public_key_pem)
        .set("CreatedAt", format_ago(key.created_at.as_ref(), now))
}
