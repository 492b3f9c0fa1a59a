//! `swarmctl certificate ls`.

use anyhow::Result;
use clap::Args;
use swarm_api::object::Stored;
use swarm_docker_types::time::rfc3339;

use super::summary::{self, Summary};
use crate::client::Client;
use crate::output::listing::{Column, ListFlags, Listing};
use crate::output::record::Record;

const COLUMNS: &[Column] = &[
    ("HOST", "Host"),
    ("ISSUER", "Issuer"),
    ("STATE", "State"),
    ("EXPIRES", "Expires"),
    ("SERVICES", "Services"),
    ("ERROR", "Error"),
];

#[derive(Args, Debug)]
pub struct LsFlags {
    #[command(flatten)]
    list: ListFlags,
}

impl LsFlags {
    /// Lists the certificates.
    pub async fn run(self, client: &Client) -> Result<()> {
        let rows = summary::list(client).await?.iter().map(row).collect();
        Listing { columns: COLUMNS, rows, quiet_field: "Host" }.print(&self.list)
    }
}

fn row(Summary { certificate, status, services }: &Summary) -> Record {
    let expiry = rfc3339(status.not_after.as_ref());
    Record::new()
        .set("ID", &certificate.id)
        .set("Host", certificate.name())
        .set("Issuer", status.issuer().label())
        .set("State", status.state().label())
        .set("Expires", expiry.split('T').next().unwrap_or_default())
        .set("Services", services.join(","))
        .set("Error", &status.error)
}
