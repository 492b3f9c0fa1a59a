//! `swarmctl image pull`.

use anyhow::{Result, bail};
use clap::Args;
use swarm_api::RegistryAuth;
use swarm_reference::{ImageRef, strip_tag};

use super::NodeFlag;
use super::transfer::pull_with_auth;
use crate::client::Client;
use crate::output::json_progress::ProgressOutput;
use crate::{output, registry_auth};

#[derive(Args)]
pub struct PullFlags {
    /// Pull all tags of the repository
    #[arg(short, long)]
    all_tags: bool,
    /// Suppress verbose output
    #[arg(short, long)]
    quiet: bool,
    /// Registry username (default: the credentials from 'swarmctl login')
    #[arg(long, default_value = "", hide_default_value = true)]
    username: String,
    /// Registry password
    #[arg(long, env = "SWARM_REGISTRY_PASSWORD", default_value = "", hide_env_values = true)]
    #[arg(hide_default_value = true)]
    password: String,
    /// Platform of the image (e.g., linux/arm64; default: the node's platform)
    #[arg(long, default_value = "", hide_default_value = true)]
    platform: String,
    #[command(flatten)]
    node: NodeFlag,
    /// Image to pull
    #[arg(value_name = "NAME[:TAG|@DIGEST]")]
    reference: String,
}

/// Omits the password.
impl std::fmt::Debug for PullFlags {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PullFlags").field("reference", &self.reference).finish_non_exhaustive()
    }
}

impl PullFlags {
    /// Pulls the image on the node and displays progress.
    pub async fn run(self, client: &Client) -> Result<()> {
        let image = ImageRef::parse(&self.reference)?;
        if self.all_tags && strip_tag(&self.reference) != self.reference {
            bail!("--all-tags cannot be used with the tagged reference \"{}\"", self.reference);
        }

        let reference = if self.all_tags { image.familiar_name() } else { image.to_string() };
        let auth = if self.username.is_empty() {
            registry_auth::try_auth_for(&reference).await
        } else {
            Some(RegistryAuth {
                registry: image.registry,
                username: self.username,
                password: self.password,
                ..RegistryAuth::default()
            })
        };

        let progress = if self.quiet { ProgressOutput::Quiet } else { ProgressOutput::Stdout };
        pull_with_auth(&self.node.engine(client), &reference, &self.platform, auth, progress)
            .await?;
        Ok(output::line(reference)?)
    }
}
