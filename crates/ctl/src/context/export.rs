//! `swarmctl context export`.

use std::io::IsTerminal;
use std::path::{Path, PathBuf};

use anyhow::{Result, bail};
use clap::Args;

use super::store::ContextStore;
use crate::output;
use crate::private_file::save;

/// Arguments of `context export`.
#[derive(Args, Debug)]
pub struct ExportFlags {
    /// Name
    #[arg(value_name = "CONTEXT")]
    name: String,
    /// File, which must not exist; "-" is stdout (default: ./CONTEXT.dockercontext)
    #[arg(value_name = "FILE|-")]
    file: Option<PathBuf>,
}

impl ExportFlags {
    /// Writes the file.
    pub fn run(self) -> Result<()> {
        let data = ContextStore::open()?.get(&self.name)?.archive()?;
        let file = self.file.unwrap_or_else(|| format!("{}.dockercontext", self.name).into());
        if file == Path::new("-") {
            if std::io::stdout().is_terminal() {
                bail!("a context is nothing for a terminal: name a file, or redirect it");
            }
            return Ok(output::raw(&data)?);
        }
        save(&file, &data)?;
        output::diagnostic(format_args!("Written file \"{}\"", file.display()));
        Ok(())
    }
}
