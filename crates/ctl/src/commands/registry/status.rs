//! `swarmctl registry status`.

use anyhow::Result;
use clap::Args;
use swarm_rpc::{GetRegistryRequest, GetServiceRequest};

use crate::client::{Client, call};
use crate::error::is_not_found;
use crate::output::listing::{Column, ListFlags, Listing};
use crate::output::record::Record;
use crate::registry_auth::cluster::REGISTRY_SERVICE;

const COLUMNS: &[Column] =
    &[("REGISTRY", "Registry"), ("SERVICE", "Service"), ("REPLICAS", "Replicas")];

#[derive(Args, Debug)]
pub struct StatusFlags {
    #[command(flatten)]
    list: ListFlags,
}

impl StatusFlags {
    /// Lists the cluster registry, if one exists.
    pub async fn run(self, client: &Client) -> Result<()> {
        let mut rows = Vec::new();
        if let Some(registry) = call!(client, get_registry, GetRegistryRequest {})?.registry {
            let request = GetServiceRequest { service: REGISTRY_SERVICE.to_owned() };
            let counts = match call!(client, get_service, request) {
                Ok(response) => response.counts.unwrap_or_default(),
                // The registry service was removed manually.
                Err(error) if is_not_found(&error) => swarm_api::ServiceCounts::default(),
                Err(error) => return Err(error),
            };

            rows.push(
                Record::new()
                    .set("Registry", registry.hosts.first())
                    .set("Service", REGISTRY_SERVICE)
                    .set("Replicas", format!("{}/{}", counts.running, counts.desired)),
            );
        }
        Listing { columns: COLUMNS, rows, quiet_field: "Registry" }.print(&self.list)
    }
}
