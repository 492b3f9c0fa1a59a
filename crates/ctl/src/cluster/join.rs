//! `swarmctl join`.

use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, anyhow, bail};
use clap::Args;
use swarm_api::{JoinRequest, NodeAvailability};
use tokio::time::timeout;

use super::{Availability, Role};
use crate::client::{Client, local_response};
use crate::{input, output};

/// Longest wait, which is Docker's.
const JOIN_TIMEOUT: Duration = Duration::from_secs(20);

/// Environment variable with the token, which keeps it out of the process's arguments.
const TOKEN_ENV: &str = "SWARM_JOIN_TOKEN";

/// Flags of `join`.
#[derive(Args)]
pub struct JoinFlags {
    /// Token from 'swarmctl join-token worker|manager'
    #[arg(
        long,
        env = TOKEN_ENV,
        hide_env_values = true,
        required_unless_present = "token_file"
    )]
    token: Option<String>,
    /// File with the token, - for stdin: unlike an argument it is in no list of processes or history
    #[arg(long, value_name = "PATH|-")]
    token_file: Option<String>,
    /// Address to listen on, as IP[:PORT] (0.0.0.0:2377)
    #[arg(long, value_name = "ADDR", default_value = "")]
    listen_addr: String,
    /// Address told to other nodes, as IP|INTERFACE[:PORT]
    #[arg(long, value_name = "ADDR", default_value = "")]
    advertise_addr: String,
    /// Address for traffic between containers, as IP|INTERFACE
    #[arg(long, value_name = "ADDR", default_value = "")]
    data_path_addr: String,
    /// Whether this node takes tasks
    #[arg(long, value_enum, default_value = "active")]
    availability: Availability,
    /// Address of a manager, as HOST:PORT
    #[arg(value_name = "HOST:PORT", required = true)]
    managers: Vec<String>,
}

/// Leaves the token out.
impl std::fmt::Debug for JoinFlags {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("JoinFlags").field("managers", &self.managers).finish_non_exhaustive()
    }
}

impl JoinFlags {
    /// Joins the cluster and shows the node's role.
    pub async fn run(self, client: &Client) -> Result<()> {
        let token = match (self.token_file, self.token) {
            (Some(file), _) => {
                let text = String::from_utf8(input::read(&file).await?);
                text.map_err(|_| anyhow!("{file} holds no token"))?.trim().to_owned()
            }
            (None, token) => {
                let token = token.unwrap_or_default();
                reexec_without_token(&token);
                token
            }
        };
        let request = JoinRequest {
            listen_addr: self.listen_addr,
            advertise_addr: self.advertise_addr,
            data_path_addr: self.data_path_addr,
            remote_addrs: self.managers,
            token,
            availability: NodeAvailability::from(self.availability).into(),
        };
        let mut node = client.node();
        let Ok(result) = timeout(JOIN_TIMEOUT, node.join(request)).await else {
            bail!(
                "timeout was reached before the node joined; the attempt continues in the \
                 background: see 'swarmctl info' for how it goes"
            );
        };
        let role = match local_response(result)?.role() {
            swarm_api::NodeRole::Manager => Role::Manager,
            swarm_api::NodeRole::Worker => Role::Worker,
        };
        Ok(output::line(format_args!("This node joined a swarm as a {}.", role.name()))?)
    }
}

/// Restarts this program without the token among its arguments, because every user of the host could read it there while
/// the program waits for the managers. If that fails, it continues as it is.
fn reexec_without_token(token: &str) {
    let mut args = std::env::args_os();
    let name = args.next().unwrap_or_default();
    if let Some(rest) = without_token(args) {
        let mut command = Command::new("/proc/self/exe");
        // `exec` returns only if it fails.
        let _ = command.arg0(name).args(rest).env(TOKEN_ENV, token).exec();
    }
}

/// The arguments without `--token`; `None` if there is no such argument.
fn without_token(mut args: impl Iterator<Item = OsString>) -> Option<Vec<OsString>> {
    let (mut rest, mut has_token) = (Vec::new(), false);
    while let Some(arg) = args.next() {
        if arg == "--" {
            rest.push(arg);
            rest.extend(args);
            break;
        }
        if arg == "--token" {
            has_token = true;
            args.next();
        } else if arg.as_encoded_bytes().starts_with(b"--token=") {
            has_token = true;
        } else {
            rest.push(arg);
        }
    }
    has_token.then_some(rest)
}

#[cfg(test)]
mod tests {
    use std::ffi::OsStr;

    use super::*;

    #[test]
    fn strips_token_in_both_flag_forms() {
        let without = |args: &str| {
            let rest = without_token(args.split(' ').map(OsString::from))?;
            Some(rest.join(OsStr::new(" ")).into_string().unwrap())
        };
        let rest = Some("join --listen-addr a m:2377".to_owned());
        assert_eq!(without("join --token SWMTKN --listen-addr a m:2377"), rest);
        assert_eq!(without("join --listen-addr a --token=SWMTKN m:2377"), rest);
        assert_eq!(without("join --token-file - m:2377"), None);
        assert_eq!(without("join -- --token"), None);
    }
}
