//! `swarmctl join-token`.

use anyhow::{Context, Result};
use clap::Args;
use swarm_api::{Cluster, JoinTokens, UpdateClusterRequest};

use super::Role;
use super::edit::{get_cluster, update_cluster};
use crate::client::Client;
use crate::output;

/// Options for `join-token`.
#[derive(Args, Debug)]
pub struct JoinTokenFlags {
    /// Node role that the token grants
    #[arg(value_enum)]
    role: Role,
    /// Rotate the join token, invalidating the previous token
    #[arg(long)]
    rotate: bool,
    /// Only display the token
    #[arg(short, long)]
    quiet: bool,
}

impl JoinTokenFlags {
    /// Prints the token, rotating it first if requested.
    pub async fn run(self, client: &Client) -> Result<()> {
        let role = self.role.name();
        if self.rotate {
            rotate_token(client, self.role).await?;
        }
        if self.quiet {
            let cluster = get_cluster(client).await?;
            return Ok(output::line(join_token(&cluster, self.role)?)?);
        }
        if self.rotate {
            output::line(format_args!("Successfully rotated {role} join token.\n"))?;
        }
        let command = join_command(client, self.role).await?;
        output::line(format_args!("To add a {role} to this swarm, run the following command:\n"))?;
        Ok(output::line(format_args!("    {command}\n"))?)
    }
}

/// Returns the command for joining the cluster as `role` through this node.
pub async fn join_command(client: &Client, role: Role) -> Result<String> {
    let cluster = get_cluster(client).await?;
    let addr = client.info().await?.addr;
    Ok(format!("swarmctl join --token {} {addr}", join_token(&cluster, role)?))
}

/// Returns the join token for `role`.
pub fn join_token(cluster: &Cluster, role: Role) -> Result<&str> {
    let tokens: &JoinTokens =
        cluster
            .root_ca
            .as_ref()
            .and_then(|root| root.join_tokens.as_ref())
            .context("manager response contains no join tokens: the admin role is required")?;
    Ok(match role {
        Role::Worker => &tokens.worker,
        Role::Manager => &tokens.manager,
    })
}

async fn rotate_token(client: &Client, role: Role) -> Result<Cluster> {
    let rotate = |request: &mut UpdateClusterRequest| {
        request.rotate_worker_token = role == Role::Worker;
        request.rotate_manager_token = role == Role::Manager;
    };
    update_cluster(client, rotate).await
}
