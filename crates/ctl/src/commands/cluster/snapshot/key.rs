//! `swarmctl cluster snapshot key`.

use anyhow::Result;
use clap::Args;
use swarm_rpc::GetRecoveryKeyRequest;

use crate::client::{Client, call};
use crate::commands::cluster::edit::update_cluster;
use crate::output;

#[derive(Args, Debug)]
pub struct KeyFlags {
    /// Rotate the recovery key; existing snapshots still require the previous key
    #[arg(long)]
    rotate: bool,
    /// Only display the key
    #[arg(short, long)]
    quiet: bool,
}

impl KeyFlags {
    /// Prints the key, rotating it first if requested.
    pub async fn run(self, client: &Client) -> Result<()> {
        if self.rotate {
            update_cluster(client, |request| request.rotate_recovery_key = true).await?;
            if !self.quiet {
                output::line("Successfully rotated recovery key.\n")?;
            }
        }

        if self.quiet {
            Ok(output::line(fetch_key(client).await?)?)
        } else {
            print_key(client).await
        }
    }
}

async fn fetch_key(client: &Client) -> Result<String> {
    Ok(call!(client, get_recovery_key, GetRecoveryKeyRequest {})?.recovery_key)
}

/// Prints the key with usage instructions.
pub async fn print_key(client: &Client) -> Result<()> {
    let key = fetch_key(client).await?;
    output::line(
        "The following recovery key is required to read snapshot files of this cluster:\n",
    )?;
    output::line(format_args!("    {key}\n"))?;
    Ok(output::line(
        "Please remember to store this key in a password manager, separately from the \
         snapshots.\nSnapshots cannot be decrypted without it.",
    )?)
}
