//! `swarmctl trust policy ls`.

use anyhow::Result;
use clap::Args;
use swarm_api::{KeylessIdentity, TrustKey, TrustRule};
use swarm_rpc::ListTrustKeysRequest;

use crate::client::{Client, call};
use crate::output::listing::{Column, ListFlags, Listing};
use crate::output::record::Record;

const COLUMNS: &[Column] = &[
    ("PREFIX", "Prefix"),
    ("MODE", "Mode"),
    ("ACTION", "Action"),
    ("SIGNERS", "Signers"),
    ("REQUIRE REPOSITORY", "RequireRepository"),
    ("MAX SEVERITY", "MaxSeverity"),
];

#[derive(Args, Debug)]
pub struct LsFlags {
    #[command(flatten)]
    list: ListFlags,
}

impl LsFlags {
    /// Lists the rules.
    pub async fn run(self, client: &Client) -> Result<()> {
        let policy = call!(client, list_trust_keys, ListTrustKeysRequest {})?;
        let rows = policy.rules.iter().map(|rule| row(rule, &policy.keys)).collect();
        Listing { columns: COLUMNS, rows, quiet_field: "Prefix" }.print(&self.list)
    }
}

fn row(rule: &TrustRule, keys: &[TrustKey]) -> Record {
    let key = |name: &String| match keys.iter().any(|key| key.name == *name) {
        true => name.clone(),
        false => format!("{name} (removed)"),
    };
    let identity = |i: &KeylessIdentity| format!("{} ({})", i.subject, i.issuer);
    let signers = rule.keys.iter().map(key).chain(rule.identities.iter().map(identity));
    let severity = rule.max_severity.map_or("", |_| rule.max_severity().as_str());
    Record::new()
        .set("Prefix", &rule.prefix)
        .set("Mode", rule.mode().name())
        .set("Action", if rule.deny { "deny" } else { "allow" })
        .set("Signers", signers.collect::<Vec<_>>().join(", "))
        .set("RequireRepository", if rule.require_repository { "yes" } else { "no" })
        .set("MaxSeverity", severity)
}
