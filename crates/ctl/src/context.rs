//! Commands on contexts: clusters that this user has the addresses and files for. They need no daemon.

mod create;
mod export;
pub mod format;
mod import;
mod inspect;
mod ls;
mod rm;
mod show;
pub mod store;
mod switch;

use anyhow::Result;
use clap::Subcommand;

/// Commands on contexts.
#[derive(Subcommand, Debug)]
pub enum ContextCommand {
    /// Make a context of addresses and files
    Create(create::CreateFlags),
    /// Write a context with all its files to one file
    Export(export::ExportFlags),
    /// Make a context of such a file, as 'client create' also writes it
    Import(import::ImportFlags),
    /// Show contexts in full, without their keys
    Inspect(inspect::InspectFlags),
    /// List contexts
    #[command(alias = "list")]
    Ls(ls::LsFlags),
    /// Remove contexts, with their files
    #[command(alias = "remove")]
    Rm(rm::RmFlags),
    /// Show the name of the context that counts
    Show(show::ShowFlags),
    /// Have a context count from now on
    Use(switch::UseFlags),
}

impl ContextCommand {
    /// Runs it.
    pub async fn run(self) -> Result<()> {
        match self {
            Self::Create(flags) => flags.run(),
            Self::Export(flags) => flags.run(),
            Self::Import(flags) => flags.run().await,
            Self::Inspect(flags) => flags.run(),
            Self::Ls(flags) => flags.run(),
            Self::Rm(flags) => flags.run(),
            Self::Show(flags) => flags.run(),
            Self::Use(flags) => flags.run(),
        }
    }
}
