//! `swarmctl context rm`.

use anyhow::{Result, anyhow};
use clap::Args;
use swarm_client::config::store::{ContextStore, DEFAULT_CONTEXT};

use crate::error::join_errors;
use crate::output;

#[derive(Args, Debug)]
pub struct RmFlags {
    /// Remove a context even if it is the current context, and switch to "default"
    #[arg(short, long)]
    force: bool,
    /// Contexts to remove
    #[arg(value_name = "CONTEXT", required = true)]
    names: Vec<String>,
}

impl RmFlags {
    /// Removes the contexts.
    pub fn run(self) -> Result<()> {
        let store = ContextStore::open()?;
        let mut errors = Vec::new();
        for name in self.names {
            match remove(&store, &name, self.force) {
                Ok(()) => output::line(name)?,
                Err(error) => errors.push(error),
            }
        }
        join_errors(errors)
    }
}

fn remove(store: &ContextStore, name: &str, force: bool) -> Result<()> {
    if name != DEFAULT_CONTEXT && store.saved_name()? == name {
        if !force {
            return Err(anyhow!(
                "context \"{name}\" is in use: switch to another context or pass --force"
            ));
        }
        store.set_current(DEFAULT_CONTEXT)?;
    }
    Ok(store.remove(name)?)
}
