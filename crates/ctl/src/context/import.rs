//! `swarmctl context import`.

use anyhow::{Context as _, Result, bail};
use clap::Args;

use super::format::Context;
use super::store::ContextStore;
use crate::{input, output};

/// Arguments of `context import`.
#[derive(Args, Debug)]
pub struct ImportFlags {
    /// Name that it gets here
    #[arg(value_name = "CONTEXT")]
    name: String,
    /// File of 'context export' or 'client create', or of Docker's; "-" is stdin
    #[arg(value_name = "FILE|-")]
    file: String,
}

impl ImportFlags {
    /// Makes the context and shows its name.
    pub async fn run(self) -> Result<()> {
        let data = input::read(&self.file).await?;
        let context = Context::unpack(&self.name, &data).with_context(|| self.file.clone())?;
        if context.hosts.is_empty() {
            bail!("{} names no daemon", self.file);
        }
        ContextStore::open()?.add(&context)?;
        output::line(&self.name)?;
        output::diagnostic(format_args!("Successfully imported context \"{}\"", self.name));
        Ok(())
    }
}
