//! `swarmctl lab down`.

use anyhow::Result;
use clap::Args;
use swarm_lab::Labs;
use tokio::task::spawn_blocking;

use super::{NameFlag, print_step};

#[derive(Args, Debug)]
pub struct DownFlags {
    #[command(flatten)]
    lab: NameFlag,
}

impl DownFlags {
    /// Removes the lab, even if it is incomplete.
    pub async fn run(self) -> Result<()> {
        spawn_blocking(move || Ok(Labs::default().remove(&self.lab.name, &print_step)?)).await?
    }
}
