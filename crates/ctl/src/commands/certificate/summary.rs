//! Looks up certificates.

use anyhow::{Context, Result, ensure};
use swarm_api::ingress::certificate;
use swarm_api::{Certificate, CertificateStatus};
use swarm_rpc::ListCertificatesRequest;
use swarm_spec::route;

use crate::client::{Client, call};

/// A certificate with its status and the services that use it.
pub struct Summary {
    pub certificate: Certificate,
    pub status: CertificateStatus,
    pub services: Vec<String>,
}

/// Returns all certificates, sorted by host.
pub async fn list(client: &Client) -> Result<Vec<Summary>> {
    fetch(client, String::new()).await
}

/// Returns the certificate with this host or ID.
pub async fn find(client: &Client, reference: &str) -> Result<Summary> {
    ensure!(!reference.is_empty(), "the host of a certificate cannot be empty");
    let name = route::canonical_host(reference).unwrap_or_else(|_| reference.to_owned());
    let found = fetch(client, certificate::name(&name).to_owned()).await?.pop();
    found.with_context(|| format!("certificate {reference} not found"))
}

async fn fetch(client: &Client, certificate: String) -> Result<Vec<Summary>> {
    let request = ListCertificatesRequest { certificate };
    let summaries = call!(client, list_certificates, request)?.certificates;
    let summaries = summaries.into_iter().map(|summary| Summary {
        certificate: summary.certificate.unwrap_or_default(),
        status: summary.status.unwrap_or_default(),
        services: summary.services,
    });
    Ok(summaries.collect())
}
