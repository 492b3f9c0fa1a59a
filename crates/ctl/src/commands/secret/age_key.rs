//! `swarmctl secret age-key`.

use anyhow::{Result, ensure};
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use swarm_rpc::EnsureAgeKeyRequest;

use crate::client::{Client, call};
use crate::output;

#[derive(Args, Debug)]
pub struct AgeKeyFlags {
    /// Use the key that decrypts only the files of this stack
    #[arg(long, value_name = "STACK", value_parser = NonEmptyStringValueParser::new())]
    stack: Option<String>,
    /// Use the cluster-wide key, whose files every operator and followed repository can read
    #[arg(long, conflicts_with = "stack")]
    cluster: bool,
    /// Create a new key; files that are encrypted to previous keys can still be decrypted
    #[arg(long)]
    rotate: bool,
    /// Delete the previous keys; files that are encrypted only to them can no longer be decrypted
    #[arg(long)]
    remove_previous: bool,
    /// Also print the previous public keys, newest first
    #[arg(short, long)]
    all: bool,
}

impl AgeKeyFlags {
    /// Prints the public key, which the managers create on first use.
    pub async fn run(self, client: &Client) -> Result<()> {
        let Self { stack, cluster, rotate, remove_previous, all } = self;
        ensure!(
            stack.is_some() || cluster,
            "select a key: --stack STACK for the files of one stack, or --cluster for files that \
             every operator and followed repository may read"
        );

        let request =
            EnsureAgeKeyRequest { stack: stack.unwrap_or_default(), rotate, remove_previous };
        let response = call!(client, ensure_age_key, request)?;

        output::line(response.recipient)?;
        if all {
            for recipient in response.previous_recipients.into_iter().rev() {
                output::line(recipient)?;
            }
        }
        Ok(())
    }
}
