//! `swarmctl secret create`.

use anyhow::Result;
use clap::Args;
use swarm_api::limits::SECRET_SIZE_LIMIT;
use swarm_api::{Annotations, Secret, SecretSpec};
use swarm_rpc::CreateSecretRequest;

use super::sops::SopsFlags;
use crate::client::{Client, call};
use crate::commands::data_object::read_data;
use crate::error::reject_unsupported;
use crate::input::labels;
use crate::output;

#[derive(Args, Debug)]
pub struct CreateFlags {
    /// Set a secret label (repeatable)
    #[arg(short, long, value_name = "KEY=VALUE")]
    label: Vec<String>,
    #[arg(short, long, hide = true)]
    driver: Option<String>,
    /// Template driver ("golang" expands the data as a template for each task)
    #[arg(long, value_name = "DRIVER")]
    template_driver: Option<String>,
    #[command(flatten)]
    sops: SopsFlags,
    /// Secret name
    #[arg(value_name = "SECRET")]
    name: String,
    /// File to read the secret from, or "-" for STDIN
    #[arg(value_name = "FILE|-")]
    file: Option<String>,
}

impl CreateFlags {
    /// Creates the secret and prints its ID.
    pub async fn run(self, client: &Client) -> Result<()> {
        reject_unsupported("--driver", self.driver.is_some())?;
        let data = read_data::<Secret>(&self.name, self.file.as_deref(), SECRET_SIZE_LIMIT).await?;
        let annotations = Annotations { name: self.name, labels: labels::parse(&self.label)? };

        let request = CreateSecretRequest {
            spec: Some(SecretSpec {
                annotations: Some(annotations),
                data,
                template_driver: self.template_driver.unwrap_or_default(),
                sops: self.sops.into_source(self.file.as_deref().unwrap_or_default()),
            }),
        };
        let secret = call!(client, create_secret, request)?.secret.unwrap_or_default();
        Ok(output::line(secret.id)?)
    }
}
