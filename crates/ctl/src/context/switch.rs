//! `swarmctl context use`.

use anyhow::Result;
use clap::Args;

use super::store::ContextStore;
use crate::output;

/// Arguments of `context use`.
#[derive(Args, Debug)]
pub struct UseFlags {
    /// Name; "default" is the daemon of this host
    #[arg(value_name = "CONTEXT")]
    name: String,
}

impl UseFlags {
    /// Notes it and shows its name.
    pub fn run(self) -> Result<()> {
        ContextStore::open()?.set_current(&self.name)?;
        output::line(&self.name)?;
        output::diagnostic(format_args!("Current context is now \"{}\"", self.name));
        Ok(())
    }
}
