//! `swarmctl cluster snapshot key`.

use anyhow::Result;
use clap::Args;
use swarm_api::GetRecoveryKeyRequest;

use crate::client::{Client, call};
use crate::cluster::edit::update_cluster;
use crate::output;

/// Flags of `cluster snapshot key`.
#[derive(Args, Debug)]
pub struct KeyFlags {
    /// Make a new key for snapshots from now on; older ones still need the old key
    #[arg(long)]
    rotate: bool,
    /// Only show the key
    #[arg(short, long)]
    quiet: bool,
}

impl KeyFlags {
    /// Shows the key, rotated first if asked for.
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

/// Shows the key and explains its use.
pub async fn print_key(client: &Client) -> Result<()> {
    let key = fetch_key(client).await?;
    output::line("To read a snapshot of this cluster you need its recovery key:\n")?;
    output::line(format_args!("    {key}\n"))?;
    Ok(output::line(
        "Please remember to store this key in a password manager, apart from the snapshots:\n\
         without it nobody can read them.",
    )?)
}
