//! `swarmctl registry inspect`.

use anyhow::Result;
use clap::Args;

use crate::client::Client;
use crate::output::record::Record;
use crate::registry_auth::cluster::{REGISTRY_SERVICE, cluster_registry};
use crate::view::inspect::{self, FormatFlags};

#[derive(Args, Debug)]
pub struct InspectFlags {
    #[command(flatten)]
    format: FormatFlags,
}

impl InspectFlags {
    /// Prints the connection details for external clients.
    pub async fn run(self, client: &Client) -> Result<()> {
        let registry = cluster_registry(client).await?;
        let auth = registry.auth.unwrap_or_default();
        let details = Record::new()
            .set("Registry", &auth.registry)
            .set("Hosts", &registry.hosts)
            .set("Service", REGISTRY_SERVICE)
            .set("Username", &auth.username)
            .set("Password", &auth.password)
            .set("Certificate", &registry.certificate_pem);
        inspect::print(&[details.into()], Vec::new(), &self.format)
    }
}
