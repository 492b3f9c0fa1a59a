//! `swarmctl registry inspect`.

use anyhow::Result;
use clap::Args;
use serde_json::json;

use crate::client::Client;
use crate::registry_auth::cluster::{REGISTRY_SERVICE, cluster_registry};
use crate::view::inspect::{self, FormatFlags};

/// Options for `registry inspect`.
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
        let details = json!({
            "Registry": auth.registry,
            "Hosts": registry.hosts,
            "Service": REGISTRY_SERVICE,
            "Username": auth.username,
            "Password": auth.password,
            "Certificate": registry.certificate_pem,
        });
        inspect::print(&[details], Vec::new(), &self.format)
    }
}
