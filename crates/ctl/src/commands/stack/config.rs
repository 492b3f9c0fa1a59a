//! `swarmctl stack config`.

use anyhow::Result;
use clap::Args;

use super::{process_environment, read_sources, report_warnings};
use crate::output;

/// Options for `stack config`.
#[derive(Args, Debug)]
pub struct ConfigFlags {
    /// Compose file ("-" for STDIN; later files are merged over earlier ones)
    #[arg(short, long, value_name = "FILE|-", required = true)]
    compose_file: Vec<String>,
    /// Merge the files without substituting variables
    #[arg(long)]
    skip_interpolation: bool,
    /// Treat warnings as errors
    #[arg(long)]
    strict: bool,
}

impl ConfigFlags {
    /// Prints the merged Compose file. Does not require a daemon.
    pub async fn run(self) -> Result<()> {
        let sources = read_sources(&self.compose_file).await?;
        let rendered =
            swarm_compose::render(&sources, &process_environment(), !self.skip_interpolation)?;
        report_warnings(&rendered.warnings, self.strict)?;
        Ok(output::write_bytes(rendered.text.as_bytes())?)
    }
}
