//! `swarmctl join`.

#[cfg(target_os = "linux")]
mod token_argument;

use std::time::Duration;

use anyhow::{Result, bail};
use clap::Args;
use swarm_api::NodeAvailability;
use swarm_rpc::JoinRequest;
use tokio::time::timeout;

use super::{Availability, Role};
use crate::client::{Client, into_local_response};
use crate::{input, output};

/// Longer than the daemon's own timeouts, whose errors name the cause.
const JOIN_TIMEOUT: Duration = Duration::from_secs(120);

/// Environment variable for the token, which keeps it out of the process arguments.
const TOKEN_ENV: &str = "SWARM_JOIN_TOKEN";

#[derive(Args)]
pub struct JoinFlags {
    /// Worker or manager join token (see 'swarmctl cluster join-token')
    #[arg(
        long,
        env = TOKEN_ENV,
        hide_env_values = true,
        required_unless_present = "token_file"
    )]
    token: Option<String>,
    /// Read the token from a file ('-' for STDIN), keeping it out of process lists and shell
    /// history
    #[arg(long, value_name = "PATH|-")]
    token_file: Option<String>,
    /// Address to listen on (format: IP[:PORT]; default: 0.0.0.0:2377)
    #[arg(long, value_name = "ADDR", default_value = "")]
    #[arg(hide_default_value = true)]
    listen_addr: String,
    /// Address that other nodes connect to (format: IP|INTERFACE[:PORT])
    #[arg(long, value_name = "ADDR", default_value = "")]
    #[arg(hide_default_value = true)]
    advertise_addr: String,
    /// Address for overlay network traffic (format: IP|INTERFACE)
    #[arg(long, value_name = "ADDR", default_value = "")]
    #[arg(hide_default_value = true)]
    data_path_addr: String,
    /// Availability of the node
    #[arg(long, value_enum, default_value = "active")]
    availability: Availability,
    /// Addresses of one or more managers
    #[arg(value_name = "HOST:PORT", required = true)]
    managers: Vec<String>,
}

/// Omits the token.
impl std::fmt::Debug for JoinFlags {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("JoinFlags").field("managers", &self.managers).finish_non_exhaustive()
    }
}

impl JoinFlags {
    /// Joins the cluster and prints the node's role.
    pub async fn run(self, client: &Client) -> Result<()> {
        let token = match (self.token_file, self.token) {
            (Some(file), _) => input::read_text(&file).await?.trim().to_owned(),
            (None, token) => {
                let token = token.unwrap_or_default();
                #[cfg(target_os = "linux")]
                token_argument::reexec_without_token(&token);
                token
            }
        };

        let request = JoinRequest {
            listen_addr: self.listen_addr.clone(),
            advertise_addr: self.advertise_addr.clone(),
            data_path_addr: self.data_path_addr,
            remote_addrs: self.managers,
            token,
            availability: NodeAvailability::from(self.availability).into(),
        };

        let mut node = client.node();
        let Ok(result) = timeout(JOIN_TIMEOUT, node.join(request)).await else {
            bail!(
                "timeout was reached before the node joined; the attempt continues in the \
                 background: run 'swarmctl info' to check its status"
            );
        };

        let role = match into_local_response(result)?.role() {
            swarm_api::NodeRole::Manager => Role::Manager,
            swarm_api::NodeRole::Worker => Role::Worker,
        };
        output::line(format_args!("This node joined a swarm as a {}.", role.name()))?;
        super::port_note::print(client, [&self.listen_addr, &self.advertise_addr]).await;
        Ok(())
    }
}
