//! `swarmctl route`: shows the HTTP routes of all services.

mod inspect;
mod logs;
mod ls;
mod middleware;

use anyhow::Result;
use clap::Subcommand;
use swarm_api::RouteStatus;

use crate::client::Client;

/// Description of the route syntax, which follows the help of `swarmctl route`.
pub const SYNTAX: &str = "\
Routes are set with 'service create --route', 'service update --route-add' or x-http:
  [http://]HOST[/PATH][:PORT][,KEY=VALUE...]

HOST is a DNS name, a wildcard such as *.example.com, or * for every host. PORT is the container
port (default: 80). Without http://, the route is served over HTTPS, and HTTP is redirected.

Keys:
  Matching:     host, path, path-match, header, priority, scheme
  Backend:      port, protocol, response-timeout, idle-timeout, sticky-cookie
  Certificate:  certificate, certificate-secret, key-secret
  Access:       allow, rate-limit, rate-limit-burst, max-body, maintenance, sign-in,
                sign-in-group, sign-in-user, forward-auth, forward-auth-header, basic-auth-secret,
                basic-auth-user, basic-auth-realm, basic-auth-remove-header, basic-auth-user-header
  Rewriting:    redirect, redirect-pattern, redirect-permanent, strip-prefix, add-prefix,
                keep-slashes, request-header, response-header, compress";

/// Subcommands of `swarmctl route`.
#[derive(Subcommand, Debug)]
#[command(defer = true)]
pub enum RouteCommand {
    /// Show the settings, endpoints and certificates of routes
    Inspect(inspect::InspectFlags),
    /// Show the access log of all nodes
    Logs(logs::LogsFlags),
    /// List routes
    #[command(alias = "list")]
    Ls(ls::LsFlags),
}

impl RouteCommand {
    /// Runs the subcommand.
    pub async fn run(self, client: &Client) -> Result<()> {
        match self {
            Self::Inspect(flags) => flags.run(client).await,
            Self::Logs(flags) => flags.run(client).await,
            Self::Ls(flags) => flags.run(client).await,
        }
    }
}

/// Returns the issuer and state of the route's certificate, or an empty string if it needs none.
fn describe_certificate(status: &RouteStatus) -> String {
    let Some(certificate) = &status.certificate else { return String::new() };
    let state = certificate.state().label();

    match certificate.not_after {
        Some(_) => format!("{state} ({})", certificate.issuer().label()),
        None => state.to_owned(),
    }
}
