//! `swarmctl context use`.

use anyhow::Result;
use clap::Args;
use swarm_client::config::store::ContextStore;

use crate::output;

#[derive(Args, Debug)]
pub struct UseFlags {
    /// Context name ("default" for the local daemon)
    #[arg(value_name = "CONTEXT")]
    name: String,
}

impl UseFlags {
    /// Sets the current context and prints its name.
    pub fn run(self) -> Result<()> {
        ContextStore::open()?.set_current(&self.name)?;
        output::line(&self.name)?;
        output::diagnostic(format_args!("Current context is now \"{}\"", self.name));
        Ok(())
    }
}
