//! `swarmctl certificate inspect`.

use anyhow::Result;
use clap::Args;
use swarm_api::object::Stored;
use swarm_api::{AcmeOrder, CertificateFailure};
use swarm_docker_types::time::rfc3339;

use super::summary::{self, Summary};
use crate::batch;
use crate::client::Client;
use crate::output::record::Record;
use crate::view::inspect::PrettyFlags;

#[derive(Args, Debug)]
pub struct InspectFlags {
    #[command(flatten)]
    pretty: PrettyFlags,
    /// Hosts or IDs of the certificates
    #[arg(value_name = "CERTIFICATE", required = true)]
    certificates: Vec<String>,
}

impl InspectFlags {
    /// Prints detailed information on each certificate.
    pub async fn run(self, client: &Client) -> Result<()> {
        let (found, errors) =
            batch::find_all(&self.certificates, async |name| summary::find(client, name).await)
                .await;
        self.pretty.print(&found, errors, to_record, to_text)
    }
}

fn to_record(Summary { certificate, status, services }: &Summary) -> Record {
    let current = certificate.current.clone().unwrap_or_default();

    Record::new()
        .set("ID", &certificate.id)
        .set("Host", certificate.name())
        .set("State", status.state().label())
        .set("Source", certificate.issuer().label())
        .set("Issuer", status.issuer().label())
        .set("IssuerName", &current.issuer_name)
        .set("Serial", &current.serial)
        .set("Names", &current.names)
        .set("NotBefore", rfc3339(current.not_before.as_ref()))
        .set("NotAfter", rfc3339(current.not_after.as_ref()))
        .set("RenewAt", rfc3339(current.renew_at.as_ref()))
        .set("UnusedSince", rfc3339(certificate.unused_since.as_ref()))
        .set("Services", services)
        .set("Order", certificate.order.as_ref().map(order_record))
        .set("Failure", certificate.failure.as_ref().map(failure_record))
        .set("Chain", &current.chain_pem)
}

fn order_record(order: &AcmeOrder) -> Record {
    Record::new()
        .set("URL", &order.url)
        .set("Challenge", order.challenge().label())
        .set("CreatedAt", rfc3339(order.created_at.as_ref()))
}

fn failure_record(failure: &CertificateFailure) -> Record {
    Record::new()
        .set("Message", &failure.message)
        .set("Remedy", failure.problem().remedy())
        .set("Attempts", failure.attempts)
        .set("FailedAt", rfc3339(failure.failed_at.as_ref()))
        .set("RetryAt", rfc3339(failure.retry_at.as_ref()))
}

fn to_text(Summary { certificate, status, services }: &Summary) -> String {
    let current = certificate.current.clone().unwrap_or_default();
    let mut fields = vec![
        ("Host", certificate.name().to_owned()),
        ("State", status.state().label().to_owned()),
        ("Services", services.join(", ")),
        ("Source", certificate.issuer().label().to_owned()),
        ("Issuer", current.issuer_name),
        ("Serial", current.serial),
        ("Names", current.names.join(", ")),
        ("Expires", rfc3339(current.not_after.as_ref())),
        ("Renewal", rfc3339(current.renew_at.as_ref())),
    ];

    if let Some(order) = &certificate.order {
        fields.push(("Order", format!("{} ({})", order.url, order.challenge().label())));
    }
    if let Some(failure) = &certificate.failure {
        fields.push(("Error", failure.message.clone()));
        fields.push(("Remedy", failure.problem().remedy().to_owned()));
        fields.push(("Next attempt", rfc3339(failure.retry_at.as_ref())));
    }

    fields.retain(|(_, value)| !value.is_empty());
    fields.iter().map(|(label, value)| format!("{:<16}{value}\n", format!("{label}:"))).collect()
}
