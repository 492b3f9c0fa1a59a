//! `swarmctl context show`.

use anyhow::Result;
use clap::Args;
use swarm_client::config::store::ContextStore;

use crate::output;

#[derive(Args, Debug)]
pub struct ShowFlags {}

impl ShowFlags {
    /// Prints the name of the active context.
    pub fn run(self) -> Result<()> {
        Ok(output::line(ContextStore::open()?.effective_name()?)?)
    }
}
