//! `swarmctl cluster join-token`.

mod cloud_init;

use std::net::SocketAddrV4;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use clap::Args;
use swarm_api::text::duration;
use swarm_api::time::to_proto;
use swarm_api::{Cluster, NodeRole};
use swarm_ca::JoinToken;
use swarm_rpc::CreateJoinTokenRequest;

use super::Role;
use super::edit::{get_cluster, update_cluster};
use crate::client::{Client, call};
use crate::output;
use cloud_init::CloudInitFlags;

/// Default lifetime of a temporary token.
const DEFAULT_TTL: Duration = Duration::from_secs(3600);

#[derive(Args, Debug)]
pub struct JoinTokenFlags {
    /// Node role that the token grants
    #[arg(value_enum)]
    role: Role,
    /// Rotate the join token, invalidating the previous token and the temporary tokens for this
    /// role
    #[arg(long)]
    rotate: bool,
    /// Only display the token
    #[arg(short, long)]
    quiet: bool,
    /// Create a temporary token that expires after this time (default with --single-use or
    /// --cloud-init: 1h)
    #[arg(long, value_name = "DURATION", value_parser = duration::parse, conflicts_with = "rotate")]
    ttl: Option<Duration>,
    /// Create a temporary token that admits only one node
    #[arg(long, conflicts_with = "rotate")]
    single_use: bool,
    #[command(flatten)]
    user_data: CloudInitFlags,
}

impl JoinTokenFlags {
    /// Prints the token, rotating it first if requested.
    pub async fn run(self, client: &Client) -> Result<()> {
        if self.ttl.is_some() || self.single_use || self.user_data.cloud_init {
            return self.print_temporary(client).await;
        }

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
        output::line(format_args!("    {command}\n"))?;
        print_address_note(client, self.role).await
    }

    async fn print_temporary(&self, client: &Client) -> Result<()> {
        let install_commands = self.user_data.install_commands()?;
        let ttl = self.ttl.unwrap_or(DEFAULT_TTL);
        let token = create_token(client, self.role, ttl, self.single_use).await?.to_string();

        if self.quiet {
            return Ok(output::line(token)?);
        }

        let info = client.info().await?;
        let ttl = duration::format(ttl);
        if self.user_data.cloud_init {
            let mut managers = vec![info.addr.clone()];
            managers.extend(info.managers.into_iter().filter(|addr| *addr != info.addr));
            output::diagnostic(format_args!("The token in this user data expires in {ttl}."));
            return Ok(output::line(cloud_init::user_data(&install_commands, &token, &managers)?)?);
        }

        let role = self.role.name();
        output::line(format_args!(
            "To add a {role} to this swarm, run the following command within {ttl}:\n"
        ))?;
        output::line(format_args!("    swarmctl join --token {token} {}\n", info.addr))?;
        print_address_note(client, self.role).await
    }
}

/// Says how to join from another network if the only manager has a private address. Behind the NAT
/// of a cloud, a manager learns its public address only from other managers.
pub(super) async fn print_address_note(client: &Client, role: Role) -> Result<()> {
    let info = client.info().await?;
    if info.managers.len() <= 1
        && let Some(note) = address_note(&info.addr, role)
    {
        output::diagnostic(format_args!("{note}"));
    }
    Ok(())
}

fn address_note(addr: &str, role: Role) -> Option<String> {
    let ip = *addr.parse::<SocketAddrV4>().ok()?.ip();
    let remedy = match role {
        Role::Worker => "to add a worker from another network, use the manager's public address",
        Role::Manager => {
            "for managers in other networks, create the cluster with 'swarmctl init \
             --advertise-addr PUBLIC_ADDRESS'"
        }
    };
    ip.is_private().then(|| format!("note: {ip} is a private address; {remedy}"))
}

/// Creates a token that expires after `ttl`. The managers receive only its digest.
pub async fn create_token(
    client: &Client,
    role: Role,
    ttl: Duration,
    single_use: bool,
) -> Result<JoinToken> {
    let root = get_cluster(client).await?.root_ca.context("manager response has no root CA")?;
    let token = JoinToken::random(&root.digest);

    let request = CreateJoinTokenRequest {
        digest: token.digest(),
        role: NodeRole::from(role).into(),
        validity: Some(to_proto(ttl)),
        single_use,
    };
    call!(client, create_join_token, request)?;
    Ok(token)
}

/// Returns the command for joining the cluster as `role` through this node.
pub async fn join_command(client: &Client, role: Role) -> Result<String> {
    let cluster = get_cluster(client).await?;
    let addr = client.info().await?.addr;
    Ok(format!("swarmctl join --token {} {addr}", join_token(&cluster, role)?))
}

/// Returns the join token for `role`.
pub fn join_token(cluster: &Cluster, role: Role) -> Result<&str> {
    let Some(tokens) = cluster.root_ca.as_ref().and_then(|root| root.join_tokens.as_ref()) else {
        bail!("manager response contains no join tokens: the admin role is required");
    };

    Ok(match role {
        Role::Worker => &tokens.worker,
        Role::Manager => &tokens.manager,
    })
}

async fn rotate_token(client: &Client, role: Role) -> Result<Cluster> {
    update_cluster(client, |request| {
        request.rotate_worker_token = role == Role::Worker;
        request.rotate_manager_token = role == Role::Manager;
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_private_address_gets_a_note() {
        let note = address_note("10.0.0.5:2377", Role::Worker).unwrap();
        assert!(note.contains("10.0.0.5 is a private address"), "{note}");
        assert!(address_note("10.0.0.5:2377", Role::Manager).unwrap().contains("--advertise-addr"));

        for addr in ["203.0.113.5:2377", "[2001:db8::1]:2377", "m1.example.com:2377"] {
            assert_eq!(address_note(addr, Role::Worker), None);
        }
    }
}
