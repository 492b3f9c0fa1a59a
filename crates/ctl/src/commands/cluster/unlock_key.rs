//! `swarmctl cluster unlock-key`, and the creation of the first unlock key.
//!
//! A new key is printed before it is sent to the manager. Otherwise a crash or a power failure could
//! leave all managers locked with a key that was never displayed.

use std::io;

use anyhow::{Context, Result, anyhow, bail};
use clap::Args;
use swarm_ca::UnlockKey;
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
    /// Prints the key, or a new one if a rotation is requested.
    pub async fn run(self, client: &Client) -> Result<()> {
        if self.rotate {
            return self.rotate(client).await;
        }

        let key = fetch_key(client).await?.context("no unlock key is set")?;
        Ok(print_key(&key, self.quiet)?)
    }

    async fn rotate(&self, client: &Client) -> Result<()> {
        if fetch_key(client).await?.is_none() {
            bail!("cannot rotate because autolock is not turned on");
        }

        let key = generate_and_print_key(self.quiet)?;
        update_cluster(client, |request| request.new_unlock_key = key.bytes().to_vec())
            .await
            .context(
                "keep both the previous and the new key, because managers may require either",
            )?;

        if !self.quiet {
            output::line("Successfully rotated manager unlock key.")?;
        }
        Ok(())
    }
}

/// Prints a new unlock key and enables autolock. Does nothing if autolock is already enabled.
pub async fn enable_autolock(client: &Client) -> Result<()> {
    if fetch_key(client).await?.is_some() {
        return Ok(());
    }

    let key = generate_and_print_key(false)?;
    let current_key = send_first_key(client, &key)
        .await
        .context("keep the unlock key, because autolock may have been enabled")?;

    if current_key != Some(key) {
        bail!(
            "the printed key is not in effect, because another client has changed autolock: run \
             'swarmctl cluster unlock-key' to display the current key"
        );
    }
    Ok(())
}

/// Enables autolock with `key`, unless another client was faster. Returns the key in effect.
async fn send_first_key(client: &Client, key: &UnlockKey) -> Result<Option<UnlockKey>> {
    update_cluster(client, |request| {
        let spec = request.spec.get_or_insert_default();
        if !spec.autolock {
            spec.autolock = true;
            request.new_unlock_key = key.bytes().to_vec();
        }
    })
    .await?;

    fetch_key(client).await
}

/// Returns the current key, or `None` if autolock is disabled.
async fn fetch_key(client: &Client) -> Result<Option<UnlockKey>> {
    let text = call!(client, get_unlock_key, GetUnlockKeyRequest {})?.unlock_key;
    if text.is_empty() {
        return Ok(None);
    }
    Ok(Some(text.parse()?))
}

fn generate_and_print_key(quiet: bool) -> Result<UnlockKey> {
    let key = UnlockKey::generate()?;

    // The I/O error is not kept as the source, because a broken pipe would then count as success.
    print_key(&key, quiet).map_err(|error| {
        anyhow!("failed to print the new unlock key, so it was not set: {error}")
    })?;
    Ok(key)
}

/// Prints the key, with usage instructions unless `quiet` is set.
fn print_key(key: &UnlockKey, quiet: bool) -> io::Result<()> {
    if quiet {
        return output::line(key);
    }

    output::line(format_args!(
        "To unlock a swarm manager after it restarts, run the 'swarmctl cluster unlock'\n\
         command and provide the following key:\n\n    {key}\n\n\
         Please remember to store this key in a password manager, since without it you\n\
         will not be able to restart the manager.\n"
    ))
}
