//! `swarmctl unlock-key`.

use anyhow::{Result, bail};
use clap::Args;
use swarm_api::GetUnlockKeyRequest;

use super::edit::update_cluster;
use crate::client::{Client, call};
use crate::output;

/// Flags of `unlock-key`.
#[derive(Args, Debug)]
pub struct UnlockKeyFlags {
    /// Make a new key. A manager that is down now needs the old one when it starts
    #[arg(long)]
    rotate: bool,
    /// Only show the key
    #[arg(short, long)]
    quiet: bool,
}

impl UnlockKeyFlags {
    /// Shows the key, rotated first if asked for.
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

/// Shows the key and explains its use.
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
