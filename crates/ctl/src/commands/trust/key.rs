//! `swarmctl trust key`: manages the keys that sign and verify images.

mod create;
mod ls;

use anyhow::{Context, Result};
use clap::{ArgAction, Args, Subcommand};
use swarm_rpc::{ListTrustKeysRequest, RemoveTrustKeyRequest, UpdateTrustKeyRequest};

use crate::client::{Client, call};
use crate::{batch, output};

/// Subcommands of `swarmctl trust key`.
#[derive(Subcommand, Debug)]
#[command(defer = true)]
pub enum KeyCommand {
    /// Generate a signing key on the managers
    Create(create::CreateFlags),
    /// Import a public key, or a private key for signing
    Import(create::ImportFlags),
    /// Print a public key in PEM format
    Export {
        /// Name of the key
        #[arg(value_name = "TRUST_KEY")]
        name: String,
    },
    /// List keys
    #[command(alias = "list")]
    Ls(ls::LsFlags),
    /// Enable or disable automatic signing with keys
    Update(UpdateFlags),
    /// Remove keys, so that their signatures are no longer accepted
    #[command(alias = "remove")]
    Rm {
        /// Names of the keys
        #[arg(value_name = "TRUST_KEY", required = true)]
        names: Vec<String>,
    },
}

#[derive(Args, Debug)]
pub struct UpdateFlags {
    /// Sign the images that builds push
    #[arg(long, value_name = "BOOL", required = true, action = ArgAction::Set)]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    auto_sign: bool,
    /// Names of the keys
    #[arg(value_name = "TRUST_KEY", required = true)]
    names: Vec<String>,
}

impl KeyCommand {
    /// Runs the subcommand.
    pub async fn run(self, client: &Client) -> Result<()> {
        match self {
            Self::Create(flags) => flags.run(client, None).await,
            Self::Import(flags) => flags.run(client).await,
            Self::Export { name } => export(client, &name).await,
            Self::Ls(flags) => flags.run(client).await,
            Self::Update(UpdateFlags { auto_sign, names }) => {
                batch::apply(&names, async |name| {
                    let request = UpdateTrustKeyRequest { name: name.into(), auto_sign };
                    call!(client, update_trust_key, request)
                })
                .await
            }
            Self::Rm { names } => {
                batch::apply(&names, async |name| remove(client, name).await).await
            }
        }
    }
}

async fn export(client: &Client, name: &str) -> Result<()> {
    let keys = call!(client, list_trust_keys, ListTrustKeysRequest {})?.keys;
    let key = keys.iter().find(|key| key.name == name);
    let key = key.with_context(|| format!("key {name} not found"))?;
    Ok(output::line(key.public_key_pem.trim_end())?)
}

async fn remove(client: &Client, name: &str) -> Result<()> {
    let response = call!(client, remove_trust_key, RemoveTrustKeyRequest { name: name.into() })?;
    for warning in response.warnings {
        output::warning(warning);
    }
    Ok(())
}
