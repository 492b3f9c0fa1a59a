//! `swarmctl secret rm`.

use anyhow::Result;
use clap::Args;
use swarm_api::RemoveSecretRequest;

use crate::client::{Client, call};
use crate::error::join_errors;
use crate::output;

/// Options for `secret rm`.
#[derive(Args, Debug)]
pub struct RmFlags {
    /// Secret names or IDs
    #[arg(value_name = "SECRET", required = true)]
    secrets: Vec<String>,
}

impl RmFlags {
    /// Removes each secret.
    pub async fn run(self, client: &Client) -> Result<()> {
        let mut errors = Vec::new();
        for secret in self.secrets {
            match call!(client, remove_secret, RemoveSecretRequest { secret: secret.clone() }) {
                Ok(_) => output::line(secret)?,
                Err(error) => errors.push(error),
            }
        }
        join_errors(errors)
    }
}
