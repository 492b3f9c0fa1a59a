//! `swarmctl cluster unlock`.

use anyhow::{Context, Result, bail};
use clap::Args;
use swarm_rpc::{LocalState, UnlockRequest};

use crate::client::{Client, into_local_response};
use crate::input::terminal;

// Options for `unlock`. The key is read from the terminal or stdin.
#[derive(Args, Debug)]
pub struct UnlockFlags {}

impl UnlockFlags {
    /// Unlocks this manager.
    pub async fn run(self, client: &Client) -> Result<()> {
        // Prompt for the key only if the manager is locked.
        match client.info().await?.state() {
            LocalState::Inactive => bail!("this node is not part of a swarm"),
            LocalState::Locked => {}
            _ => bail!("swarm is not locked"),
        }

        let key = terminal::prompt_password("Enter unlock key: ")
            .context("failed to read the unlock key")?;
        into_local_response(client.node().unlock(UnlockRequest { key }).await).map(drop)
    }
}
