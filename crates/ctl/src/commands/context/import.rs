//! `swarmctl context import`.

use anyhow::{Context as _, Result, bail};
use clap::Args;
use swarm_client::config::context::Context;
use swarm_client::config::store::ContextStore;

use crate::{input, output};

#[derive(Args, Debug)]
pub struct ImportFlags {
    /// Name for the imported context
    #[arg(value_name = "CONTEXT")]
    name: String,
    /// Archive from 'context export', 'client create' or Docker ('-' for STDIN)
    #[arg(value_name = "FILE|-")]
    file: String,
}

impl ImportFlags {
    /// Imports the context and prints its name.
    pub async fn run(self) -> Result<()> {
        let data = input::read(&self.file).await?;
        let context =
            Context::from_archive(&self.name, &data).with_context(|| self.file.clone())?;
        if context.hosts.is_empty() {
            bail!("{} contains no endpoints", self.file);
        }

        ContextStore::open()?.add(&context)?;
        output::line(&self.name)?;
        output::diagnostic(format_args!("Successfully imported context \"{}\"", self.name));
        Ok(())
    }
}
