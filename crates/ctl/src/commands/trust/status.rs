//! `swarmctl trust status`.

use anyhow::Result;
use clap::Args;
use swarm_rpc::{GetTrustStatusRequest, WorkloadViolation};

use crate::client::{Client, call};
use crate::output::listing::{Column, ListFlags, Listing};
use crate::output::record::Record;

const COLUMNS: &[Column] = &[
    ("TYPE", "Type"),
    ("NAME", "Name"),
    ("NODE", "Node"),
    ("IMAGE", "Image"),
    ("RULE", "Rule"),
    ("MODE", "Mode"),
    ("PROBLEM", "Problem"),
];

#[derive(Args, Debug)]
pub struct StatusFlags {
    #[command(flatten)]
    list: ListFlags,
}

impl StatusFlags {
    /// Lists the violations.
    pub async fn run(self, client: &Client) -> Result<()> {
        let client = client.with_repository_timeout();
        let status = call!(client, get_trust_status, GetTrustStatusRequest {})?;
        super::policy::print_warnings(&status.warnings);
        let rows = status.violations.iter().map(row).collect();
        Listing { columns: COLUMNS, rows, quiet_field: "Name" }.print(&self.list)
    }
}

fn row(violation: &WorkloadViolation) -> Record {
    let without_digest = violation.image.split('@').next().unwrap_or_default();
    Record::new()
        .set("Type", violation.kind().as_str_name().to_lowercase())
        .set("Name", &violation.name)
        .set("Node", &violation.node)
        .set("Image", without_digest)
        .set("Reference", &violation.image)
        .set("Rule", &violation.rule)
        .set("Mode", violation.mode().name())
        .set("Problem", &violation.problem)
        .set("Message", &violation.message)
}
