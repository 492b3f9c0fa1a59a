//! `swarmctl client`: manages credentials for remote access to the cluster.

mod create;
mod ls;
mod resume;
mod rm;

use anyhow::Result;
use clap::{Subcommand, ValueEnum};
use swarm_api::ClientRole;

pub use self::rm::revoke;
use crate::client::Client;

/// Subcommands of `client`.
#[derive(Subcommand, Debug)]
#[command(defer = true)]
pub enum ApiClientCommand {
    /// Create a client certificate for remote access to the cluster
    Create(create::CreateFlags),
    /// List API clients
    #[command(alias = "list")]
    Ls(ls::LsFlags),
    /// Give clients, users and identity providers back the access that a recovery has suspended
    Resume(resume::ResumeFlags),
    /// Revoke API clients and close their connections; for a person, end all sessions
    #[command(aliases = ["remove", "revoke"])]
    Rm(rm::RmFlags),
}

impl ApiClientCommand {
    /// Runs the subcommand.
    pub async fn run(self, client: &Client) -> Result<()> {
        match self {
            Self::Create(flags) => flags.run(client).await,
            Self::Ls(flags) => flags.run(client).await,
            Self::Resume(flags) => flags.run(client).await,
            Self::Rm(flags) => flags.run(client).await,
        }
    }
}

/// Access role of an API client.
#[derive(ValueEnum, Clone, Copy, Debug, PartialEq)]
pub enum Role {
    /// Full access to all nodes
    Admin,
    /// Deploy and scale services and access their containers (see --stack)
    Operator,
    /// Read-only access
    Viewer,
}

impl From<Role> for ClientRole {
    fn from(role: Role) -> Self {
        match role {
            Role::Admin => Self::Admin,
            Role::Operator => Self::Operator,
            Role::Viewer => Self::Viewer,
        }
    }
}
