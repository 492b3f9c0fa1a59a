//! Commands on images, of the connected node or of another one. They speak with the node's engine, in Docker's API
//! ([`crate::engine`]).

mod build;
mod history;
mod import;
mod inspect;
mod load;
pub mod ls;
mod prune;
mod pull;
mod push;
mod rm;
mod save;
mod tag;
mod transfer;

use anyhow::Result;
use clap::{Args, Subcommand};

use crate::client::Client;
use crate::engine::Engine;

pub use build::BuildFlags;
pub use load::load;
pub use prune::prune;
pub use tag::tag;
pub use transfer::{copy, find_source, pull, push};

/// Whose images a command is about.
#[derive(Args, Debug, Default, Clone)]
pub struct NodeFlag {
    /// Node whose images they are, by its name or id; without it, this node
    #[arg(long, value_name = "NODE")]
    node: Option<String>,
}

impl NodeFlag {
    fn is_set(&self) -> bool {
        self.node.is_some()
    }

    fn engine(&self, client: &Client) -> Engine {
        Engine::new(client, self.node.as_deref())
    }
}

/// Commands on images.
#[derive(Subcommand, Debug)]
pub enum ImageCommand {
    /// Build an image from a Dockerfile
    Build(Box<build::BuildFlags>),
    /// List images
    #[command(alias = "list")]
    Ls(ls::LsFlags),
    /// Pull an image from its registry
    Pull(pull::PullFlags),
    /// Push an image to the registry that its name says
    Push(push::PushFlags),
    /// Give an image another name
    Tag(tag::TagFlags),
    /// Remove images
    #[command(alias = "remove")]
    Rm(rm::RmFlags),
    /// Remove images that nobody needs
    Prune(prune::PruneFlags),
    /// Show all there is to say of images
    Inspect(inspect::InspectFlags),
    /// Show the steps by which an image was made
    History(history::HistoryFlags),
    /// Write images to an archive
    Save(save::SaveFlags),
    /// Load images from an archive (docker save, OCI layout)
    Load(load::LoadFlags),
    /// Make an image from the archive of a root file system
    Import(import::ImportFlags),
}

/// Commands on images under the names that they have in Docker without `image`.
#[derive(Subcommand, Debug)]
pub enum ImageShortcut {
    /// Build an image from a Dockerfile
    Build(Box<build::BuildFlags>),
    /// List images: 'image ls'
    Images(ls::LsFlags),
    /// Pull an image from its registry
    Pull(pull::PullFlags),
    /// Push an image to the registry that its name says
    Push(push::PushFlags),
    #[command(hide = true)]
    Tag(tag::TagFlags),
    #[command(hide = true)]
    Rmi(rm::RmFlags),
    #[command(hide = true)]
    History(history::HistoryFlags),
    #[command(hide = true)]
    Save(save::SaveFlags),
    #[command(hide = true)]
    Load(load::LoadFlags),
    #[command(hide = true)]
    Import(import::ImportFlags),
}

impl ImageCommand {
    /// Runs it.
    pub async fn run(self, client: &Client) -> Result<()> {
        match self {
            Self::Build(flags) => flags.run(client).await,
            Self::Ls(flags) => flags.run(client).await,
            Self::Pull(flags) => flags.run(client).await,
            Self::Push(flags) => flags.run(client).await,
            Self::Tag(flags) => flags.run(client).await,
            Self::Rm(flags) => flags.run(client).await,
            Self::Prune(flags) => flags.run(client).await,
            Self::Inspect(flags) => flags.run(client).await,
            Self::History(flags) => flags.run(client).await,
            Self::Save(flags) => flags.run(client).await,
            Self::Load(flags) => flags.run(client).await,
            Self::Import(flags) => flags.run(client).await,
        }
    }
}

impl From<ImageShortcut> for ImageCommand {
    fn from(shortcut: ImageShortcut) -> Self {
        match shortcut {
            ImageShortcut::Build(flags) => Self::Build(flags),
            ImageShortcut::Images(flags) => Self::Ls(flags),
            ImageShortcut::Pull(flags) => Self::Pull(flags),
            ImageShortcut::Push(flags) => Self::Push(flags),
            ImageShortcut::Tag(flags) => Self::Tag(flags),
            ImageShortcut::Rmi(flags) => Self::Rm(flags),
            ImageShortcut::History(flags) => Self::History(flags),
            ImageShortcut::Save(flags) => Self::Save(flags),
            ImageShortcut::Load(flags) => Self::Load(flags),
            ImageShortcut::Import(flags) => Self::Import(flags),
        }
    }
}
