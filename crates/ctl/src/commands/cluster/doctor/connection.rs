//! `swarmctl doctor --to` and `--from`: the verdict of the network policies on one connection.

use anyhow::Result;
use clap::Args;
use swarm_rpc::ExplainConnectionRequest;

use crate::client::{Client, into_local_response};
use crate::output;

// Options that select a connection of the service.
#[derive(Args, Debug)]
pub struct ConnectionFlags {
    /// Show whether the network policies allow the service to connect to this service or address
    #[arg(long, value_name = "SERVICE|IP", group = "peer", requires = "port")]
    to: Option<String>,
    /// Show whether they allow this service, outside address or "proxy" to connect to the service
    #[arg(long, value_name = "SERVICE|IP", group = "peer", requires = "port")]
    from: Option<String>,
    /// Port that the client connects to, which is the published port for an outside address
    #[arg(
        long,
        value_name = "PORT[/udp]",
        requires_all = ["peer", "reference"],
        conflicts_with_all = ["format", "output"]
    )]
    port: Option<String>,
}

impl ConnectionFlags {
    /// Returns the request for a connection of `service`, or `None` if the options select none.
    pub fn request(&self, service: &str) -> Option<ExplainConnectionRequest> {
        Some(ExplainConnectionRequest {
            client: self.from.as_deref().unwrap_or(service).to_owned(),
            server: self.to.as_deref().unwrap_or(service).to_owned(),
            port: self.port.clone()?,
        })
    }
}

/// Prints the verdict, and the rules that cause it.
pub async fn explain(client: &Client, request: ExplainConnectionRequest) -> Result<()> {
    let connection = format!("{} to {} on port {}", request.client, request.server, request.port);
    let response = match client.diagnostics().explain_connection(request).await {
        Err(status) => return Err(client.status_to_error(status).await),
        response => into_local_response(response)?,
    };

    let verdict = if response.blocking_rules.is_empty() { "allowed" } else { "blocked" };
    output::line(format_args!("{verdict}: {connection}"))?;
    for reason in &response.reasons {
        output::line(format_args!("  {reason}"))?;
    }
    for rule in &response.blocking_rules {
        output::line(format_args!("  {}\n    to allow it, {}", rule.cause, rule.remedy))?;
    }
    Ok(())
}
