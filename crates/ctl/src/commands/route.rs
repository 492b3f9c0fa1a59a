//! `swarmctl route`: shows the HTTP routes of all services.

mod inspect;
mod logs;
mod ls;
mod middleware;

use anyhow::Result;
use clap::Subcommand;
use swarm_api::{LabelWarning, ListRoutesRequest, ListRoutesResponse, RouteStatus};

use crate::client::{Client, call};
use crate::commands::service::print_warnings;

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
  Access:       allow, rate-limit, rate-limit-burst, max-body, maintenance, forward-auth,
                forward-auth-header, basic-auth-secret, basic-auth-user, basic-auth-realm,
                basic-auth-remove-header, basic-auth-user-header
  Rewriting:    redirect, redirect-pattern, redirect-permanent, strip-prefix, add-prefix,
                request-header, response-header, compress";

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

/// Prints the warnings about the Traefik labels of all services.
pub async fn print_label_warnings(client: &Client) -> Result<()> {
    let warnings = call!(client, list_routes, ListRoutesRequest::default())?.label_warnings;
    print_warnings(&warnings.iter().map(describe_label_warning).collect::<Vec<_>>());
    Ok(())
}

/// Returns the issuer and state of the route's certificate, or an empty string if it needs none.
fn describe_certificate(status: &RouteStatus) -> String {
    match &status.certificate {
        None => String::new(),
        Some(c) if c.not_after.is_none() => c.state().label().to_owned(),
        Some(c) => format!("{} ({})", c.state().label(), c.issuer().label()),
    }
}

/// Returns the warnings about the Traefik labels of the route's service.
fn label_warnings(status: &RouteStatus, response: &ListRoutesResponse) -> Vec<String> {
    let labels = response.label_warnings.iter().filter(|w| w.service_name == status.service_name);
    labels.map(|warning| warning.message.clone()).collect()
}

/// Returns the problems of a route and its certificate, except those that the warning about its Traefik router repeats.
fn own_warnings(status: &RouteStatus, response: &ListRoutesResponse) -> Vec<String> {
    let mut own = status.warnings.clone();
    own.retain(|reason| {
        !label_warnings(status, response).iter().any(|w| w.ends_with(reason.as_str()))
    });
    let failure = status.certificate.iter().filter(|certificate| !certificate.error.is_empty());
    let failure = failure.map(|certificate| format!("certificate: {}", certificate.error));
    own.extend(failure);
    own
}

/// Returns the problems of a route, of the labels of its service, and of the proxies.
fn warnings(status: &RouteStatus, response: &ListRoutesResponse) -> Vec<String> {
    let proxies = response.warnings.clone();
    [own_warnings(status, response), label_warnings(status, response), proxies].concat()
}

fn describe_label_warning(warning: &LabelWarning) -> String {
    format!("service {}: {}", warning.service_name, warning.message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_the_reason_for_a_disabled_router_once() {
        let (reason, message) = ("no such middleware", "router r is disabled: no such middleware");
        let status = |name: &str| RouteStatus {
            service_name: name.into(),
            warnings: vec![reason.into()],
            ..RouteStatus::default()
        };
        let warning = LabelWarning { service_name: "web".into(), message: message.into() };
        let response = ListRoutesResponse { label_warnings: vec![warning], ..Default::default() };
        assert_eq!(warnings(&status("web"), &response), [message]);
        assert_eq!(warnings(&status("other"), &response), [reason]);
    }
}
