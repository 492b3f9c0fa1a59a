//! `swarmctl context export`.

use std::io::IsTerminal;
use std::path::{Path, PathBuf};

use anyhow::{Result, bail};
use clap::Args;
use swarm_client::config::private_file::write_private_file;
use swarm_client::config::store::ContextStore;

use crate::output;

#[derive(Args, Debug)]
pub struct ExportFlags {
    /// Context name
    #[arg(value_name = "CONTEXT")]
    name: String,
    /// Output file, which must not exist ('-' for STDOUT, default: ./CONTEXT.dockercontext)
    #[arg(value_name = "FILE|-")]
    file: Option<PathBuf>,
}

impl ExportFlags {
    /// Writes the context archive.
    pub fn run(self) -> Result<()> {
        let data = ContextStore::open()?.get(&self.name)?.to_archive()?;
        let file = self.file.unwrap_or_else(|| format!("{}.dockercontext", self.name).into());

        if file == Path::new("-") {
            if std::io::stdout().is_terminal() {
                bail!(
                    "cannot write a context archive to a terminal: specify a file or redirect \
                     the output"
                );
            }
            return Ok(output::write_bytes(&data)?);
        }

        write_private_file(&file, &data)?;
        output::diagnostic(format_args!("Written file \"{}\"", file.display()));
        Ok(())
    }
}
