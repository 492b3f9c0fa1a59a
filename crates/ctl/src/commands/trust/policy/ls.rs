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
    ("ALLOW LOCAL", "AllowLocal"),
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
    let mut signers = Vec::new();
    for name in &rule.keys {
        let exists = keys.iter().any(|key| key.name == *name);
        signers.push(if exists { name.clone() } else { format!("{name} (removed)") });
    }
    for KeylessIdentity { subject, issuer } in &rule.identities {
        signers.push(format!("{subject} ({issuer})"));
    }

    let severity = if rule.max_severity.is_some() { rule.max_severity().as_str() } else { "" };
    Record::new()
        .set("Prefix", &rule.prefix)
        .set("Mode", rule.mode().name())
        .set("Action", if rule.deny { "deny" } else { "allow" })
        .set("Signers", signers.join(", "))
        .set("RequireRepository", if rule.require_repository { "yes" } else { "no" })
        .set("MaxSeverity", severity)
        .set("AllowIncomplete", if rule.allow_incomplete { "yes" } else { "no" })
        .set("AllowLocal", if rule.allow_local { "yes" } else { "no" })
}
