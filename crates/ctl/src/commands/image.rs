//! `swarmctl image`: manages images on the connected node or another node, through the Docker API.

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
mod sbom;
mod scan;
mod sign;
mod tag;
pub mod transfer;
mod verify;

use anyhow::Result;
use clap::{Args, Subcommand};
use swarm_client::engine::Engine;

use crate::client::Client;

pub use load::load;
pub use prune::prune;
pub use transfer::{copy_image, find_image_source, pull, push};

// `--node` option of the image commands.
#[derive(Args, Debug, Default, Clone)]
pub struct NodeFlag {
    /// Node name or ID (default: the current node)
    #[arg(long, value_name = "NODE")]
    node: Option<String>,
}

impl NodeFlag {
    fn engine(&self, client: &Client) -> Engine {
        Engine::new(client, self.node.as_deref())
    }
}

/// Subcommands of `image`.
#[derive(Subcommand, Debug)]
#[command(defer = true)]
pub enum ImageCommand {
    /// Build an image using a Dockerfile
    Build(Box<build::BuildFlags>),
    /// List images
    #[command(alias = "list")]
    Ls(ls::LsFlags),
    /// Pull an image from its registry
    Pull(pull::PullFlags),
    /// Push an image to its registry
    Push(push::PushFlags),
    /// Create a tag TARGET that refers to SOURCE
    Tag(tag::TagFlags),
    /// Remove images
    #[command(alias = "remove")]
    Rm(rm::RmFlags),
    /// Remove unused images
    Prune(prune::PruneFlags),
    /// Show details of images
    Inspect(inspect::InspectFlags),
    /// Show an image's layer history
    History(history::HistoryFlags),
    /// Save images as a tar archive
    Save(save::SaveFlags),
    /// Load images from a Docker or OCI tar archive
    Load(load::LoadFlags),
    /// Create an image from a root filesystem archive
    Import(import::ImportFlags),
    /// Sign images in their registry
    Sign(sign::SignFlags),
    /// Verify the signatures of images in their registry
    Verify(verify::VerifyFlags),
    /// Write the software bill of materials (SBOM) of an image
    Sbom(sbom::SbomFlags),
    /// List the vulnerabilities of an image
    Scan(scan::ScanFlags),
}

/// Top-level aliases for image commands, as in Docker.
#[derive(Subcommand, Debug)]
#[command(defer = true)]
pub enum ImageShortcut {
    /// Build an image using a Dockerfile
    Build(Box<build::BuildFlags>),
    /// List images
    Images(ls::LsFlags),
    /// Pull an image from its registry
    Pull(pull::PullFlags),
    /// Push an image to its registry
    Push(push::PushFlags),
    /// Shortcut for 'image tag'
    #[command(hide = true)]
    Tag(tag::TagFlags),
    /// Shortcut for 'image rm'
    #[command(hide = true)]
    Rmi(rm::RmFlags),
    /// Shortcut for 'image history'
    #[command(hide = true)]
    History(history::HistoryFlags),
    /// Shortcut for 'image save'
    #[command(hide = true)]
    Save(save::SaveFlags),
    /// Shortcut for 'image load'
    #[command(hide = true)]
    Load(load::LoadFlags),
    /// Shortcut for 'image import'
    #[command(hide = true)]
    Import(import::ImportFlags),
}

impl ImageCommand {
    /// Runs the subcommand.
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
            Self::Sign(flags) => flags.run(client).await,
            Self::Verify(flags) => flags.run(client).await,
            Self::Sbom(flags) => flags.run(client).await,
            Self::Scan(flags) => flags.run(client).await,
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
