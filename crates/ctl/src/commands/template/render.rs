//! `swarmctl template render`.

use std::path::PathBuf;
use std::{fs, io};

use anyhow::{Context, Result, ensure};
use clap::Args;

use super::selection::{TemplateFlags, write_project};
use crate::client::Client;
use crate::output;

#[derive(Args, Debug)]
pub struct RenderFlags {
    /// Write compose.yaml and any other files to this new directory instead of STDOUT
    #[arg(short, long, value_name = "DIR")]
    output: Option<PathBuf>,
    #[command(flatten)]
    template: TemplateFlags,
}

impl RenderFlags {
    /// Prints or writes the files.
    pub async fn run(self, client: &Client) -> Result<()> {
        let (template, variables) = self.template.fetch(client).await?;
        ensure!(
            variables.is_empty(),
            "a built-in template keeps its variables: omit --env, and set them for 'stack deploy'"
        );
        for note in &template.notes {
            output::warning(note);
        }

        let Some(dir) = &self.output else {
            ensure!(template.files.is_empty(), "the template has several files: add --output DIR");
            return Ok(print(&template.compose)?);
        };
        fs::create_dir(dir).with_context(|| format!("failed to create {}", dir.display()))?;
        write_project(&template, dir)
    }
}

/// Escapes control characters for a terminal, but not for a file.
fn print(text: &str) -> io::Result<()> {
    if output::stdout_is_terminal() {
        output::multiline(text)
    } else {
        output::write_bytes(text.as_bytes())
    }
}
