//! `swarmctl stack config`.

use anyhow::Result;
use clap::Args;

use super::{environment, read_sources, report_warnings};
use crate::output;

/// Flags of `stack config`.
#[derive(Args, Debug)]
pub struct ConfigFlags {
    /// Compose file; "-" is stdin; repeatable, later ones add to earlier ones
    #[arg(short, long, value_name = "FILE|-", required = true)]
    compose_file: Vec<String>,
    /// Leave variables as they are written
    #[arg(long)]
    skip_interpolation: bool,
    /// Refuse the files if there is anything to warn of
    #[arg(long)]
    strict: bool,
}

impl ConfigFlags {
    /// Prints the merged file. This needs no daemon.
    pub async fn run(self) -> Result<()> {
        let sources = read_sources(&self.compose_file).await?;
        let rendered = swarm_compose::render(&sources, &environment(), !self.skip_interpolation)?;
        report_warnings(&rendered.warnings, self.strict)?;
        Ok(output::raw(rendered.text.as_bytes())?)
    }
}
