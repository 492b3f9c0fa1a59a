//! `swarmctl certificate renew`.

use std::time::Duration;

use anyhow::{Result, bail, ensure};
use clap::Args;
use swarm_rpc::RenewRouteCertificateRequest;

use super::summary;
use crate::batch;
use crate::client::{Client, call};

const POLL_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Args, Debug)]
pub struct RenewFlags {
    /// Exit immediately instead of waiting for the new certificate
    #[arg(short, long)]
    detach: bool,
    /// Hosts or IDs of the certificates
    #[arg(value_name = "CERTIFICATE", required = true)]
    certificates: Vec<String>,
}

impl RenewFlags {
    /// Renews each certificate and prints its name.
    pub async fn run(self, client: &Client) -> Result<()> {
        batch::apply(&self.certificates, async |name| self.renew(client, name).await).await
    }

    async fn renew(&self, client: &Client, name: &str) -> Result<()> {
        let id = summary::find(client, name).await?.certificate.id;
        let request = RenewRouteCertificateRequest { certificate: id.clone() };
        call!(client, renew_route_certificate, request)?;

        if self.detach {
            return Ok(());
        }

        // The leader ends every attempt with a certificate or a failure.
        loop {
            let certificate = summary::find(client, &id).await?.certificate;
            if let Some(failure) = &certificate.failure {
                let remedy = failure.problem().remedy();
                bail!("failed to renew certificate {name}: {}; {remedy}", failure.message);
            }
            if !certificate.renewal_requested {
                return Ok(());
            }
            ensure!(certificate.unused_since.is_none(), "the last route for {name} was removed");
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}
