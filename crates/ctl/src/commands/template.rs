//! `swarmctl template`: finds and installs applications. The managers read the catalog, convert its
//! templates and decide which settings need consent.

mod install;
mod ls;
mod render;
mod selection;

use anyhow::Result;
use clap::Subcommand;

use crate::client::Client;

/// Subcommands of `swarmctl template`.
#[derive(Subcommand, Debug)]
#[command(defer = true)]
pub enum TemplateCommand {
    /// Show the Compose file of a template, and deploy it as a new stack
    Install(install::InstallFlags),
    /// List or search templates
    #[command(aliases = ["list", "search"])]
    Ls(ls::LsFlags),
    /// Output the Compose file of a template, to edit it before 'stack deploy'
    Render(render::RenderFlags),
}

impl TemplateCommand {
    /// Runs the subcommand.
    pub async fn run(self, client: &Client) -> Result<()> {
        match self {
            Self::Install(flags) => flags.run(client).await,
            Self::Ls(flags) => flags.run(client).await,
            Self::Render(flags) => flags.run(client).await,
        }
    }
}
