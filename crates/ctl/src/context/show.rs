//! `swarmctl context show`.

use anyhow::Result;
use clap::Args;

use super::store::ContextStore;
use crate::output;

/// It has no flags.
#[derive(Args, Debug)]
pub struct ShowFlags {}

impl ShowFlags {
    /// Shows the name.
    pub fn run(self) -> Result<()> {
        Ok(output::line(ContextStore::open()?.active()?)?)
    }
}
