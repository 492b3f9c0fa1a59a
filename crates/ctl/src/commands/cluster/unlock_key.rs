//! `swarmctl unlock-key`.

use anyhow::{Result, bail};
use clap::Args;
use swarm_rpc::GetUnlockKeyRequest;

use super::edit::update_cluster;
use crate::client::{Client, call};
use crate::output;

#[derive(Args, Debug)]
pub struct UnlockKeyFlags {
    /// Rotate the unlock key; managers that are currently down still require the previous key
    #[arg(long)]
    rotate: bool,
    /// Only display the key
    #[arg(short, long)]
    quiet: bool,
}

impl UnlockKeyFlags {
    /// Prints the key, rotating it first if requested.
    pub async fn run(self, client: &Client) -> Result<()> {
        if self.rotate {
            update_cluster(client, |request| request.rotate_unlock_key = true).await?;
            if !self.quiet {
                output::line("Successfully rotated manager unlock key.\n")?;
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
    let key = call!(client, get_unlock_key, GetUnlockKeyRequest {})?.unlock_key;
    if key.is_empty() {
        bail!("no unlock key is set");
    }
    Ok(key)
}

/// Prints the key with usage instructions.
pub async fn print_key(client: &Client) -> Result<()> {
    let key = fetch_key(client).await?;
    output::line(
        "To unlock a swarm manager after it restarts, run the 'swarmctl unlock'\n\
         command and provide the following key:\n",
    )?;
    output::line(format_args!("    {key}\n"))?;
    Ok(output::line(
        "Please remember to store this key in a password manager, since without it you\n\
         will not be able to restart the manager.",
    )?)
}
