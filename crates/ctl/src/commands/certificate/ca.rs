//! `swarmctl certificate ca`.

use std::io::IsTerminal;

use anyhow::{Context, Result};
use clap::Args;
use swarm_rpc::GetRouteAuthorityRequest;

use crate::client::{Client, call};
use crate::commands::cluster::get_cluster;
use crate::output;

#[derive(Args, Debug)]
pub struct CaFlags {
    /// Make the certificate valid for this domain with its subdomains, or for this IP address
    /// (repeatable; default: private domains such as .internal, and the hosts of the current routes)
    #[arg(long, value_name = "DOMAIN")]
    domain: Vec<String>,
    /// Make the certificate valid for every site, which any author of a route can then
    /// impersonate
    #[arg(long, conflicts_with = "domain")]
    unrestricted: bool,
}

impl CaFlags {
    /// Prints the certificate, and names its domains on stderr.
    pub async fn run(self, client: &Client) -> Result<()> {
        if self.unrestricted {
            let settings = get_cluster(client).await?.certificates;
            let pem = settings.map(|settings| settings.ca_pem).filter(|pem| !pem.is_empty());
            return Ok(output::multiline(&pem.context("the cluster has no CA for routes yet")?)?);
        }

        let request = GetRouteAuthorityRequest { names: self.domain };
        let response = call!(client, get_route_authority, request)?;
        if std::io::stderr().is_terminal() {
            output::diagnostic(format_args!("Valid only for: {}", response.names.join(", ")));
        }
        Ok(output::multiline(&response.certificate_pem)?)
    }
}
