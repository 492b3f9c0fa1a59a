//! `swarmctl secret inspect`.

use anyhow::Result;
use clap::Args;
use swarm_api::object::Stored;
use swarm_api::{GetSecretRequest, Secret};

use crate::client::{Client, call};
use crate::view::inspect::PrettyFlags;
use swarm_docker_types::time::rfc3339;

/// Options for `secret inspect`.
#[derive(Args, Debug)]
pub struct InspectFlags {
    #[command(flatten)]
    pretty: PrettyFlags,
    /// Secret names or IDs
    #[arg(value_name = "SECRET", required = true)]
    secrets: Vec<String>,
}

impl InspectFlags {
    /// Prints detailed information on each secret.
    pub async fn run(self, client: &Client) -> Result<()> {
        let (mut secrets, mut errors) = (Vec::new(), Vec::new());
        for secret in self.secrets {
            match call!(client, get_secret, GetSecretRequest { secret: secret.clone() }) {
                Ok(response) => secrets.extend(response.secret),
                Err(error) => errors.push(error),
            }
        }
        self.pretty.print(&secrets, errors, swarm_docker_types::secret::secret, format_secret)
    }
}

fn format_secret(secret: &Secret) -> String {
    let meta = secret.meta.unwrap_or_default();
    let mut lines =
        vec![format!("ID:\t\t\t{}", secret.id), format!("Name:\t\t\t{}", secret.name())];
    lines.push("Labels:".into());
    for (key, value) in secret.labels().into_iter().flatten() {
        lines.push(format!(" - {key}={value}"));
    }
    lines.push(format!("Created at:\t\t{}", rfc3339(meta.created_at.as_ref())));
    lines.push(format!("Updated at:\t\t{}", rfc3339(meta.updated_at.as_ref())));
    lines.join("\n") + "\n"
}
