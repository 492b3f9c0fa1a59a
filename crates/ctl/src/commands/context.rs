//! `swarmctl context`: manages saved cluster endpoints and credentials. Does not require a daemon.

mod create;
mod export;
mod import;
mod inspect;
mod login;
mod ls;
mod rm;
mod show;
mod switch;

use anyhow::Result;
use clap::Subcommand;

/// Subcommands of `context`.
#[derive(Subcommand, Debug)]
#[command(defer = true)]
pub enum ContextCommand {
    /// Create a context
    Create(create::CreateFlags),
    /// Export a context and its credentials to a tar archive
    Export(export::ExportFlags),
    /// Import a context from an archive written by 'context export' or 'client create'
    Import(import::ImportFlags),
    /// Show details of contexts
    Inspect(inspect::InspectFlags),
    /// Sign in through the cluster's identity provider, and save a short-lived certificate
    Login(login::LoginFlags),
    /// List contexts
    #[command(alias = "list")]
    Ls(ls::LsFlags),
    /// Remove contexts and their credentials
    #[command(alias = "remove")]
    Rm(rm::RmFlags),
    /// Print the current context's name
    Show(show::ShowFlags),
    /// Set the current context
    Use(switch::UseFlags),
}

impl ContextCommand {
    /// Runs the subcommand.
    pub async fn run(self) -> Result<()> {
        match self {
            Self::Create(flags) => flags.run(),
            Self::Export(flags) => flags.run(),
            Self::Import(flags) => flags.run().await,
            Self::Inspect(flags) => flags.run(),
            Self::Login(flags) => flags.run().await,
            Self::Ls(flags) => flags.run(),
            Self::Rm(flags) => flags.run(),
            Self::Show(flags) => flags.run(),
            Self::Use(flags) => flags.run(),
        }
    }
}
