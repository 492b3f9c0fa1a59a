//! `swarmctl ui enable`.

use anyhow::Result;
use clap::Args;
use swarm_api::{CertificateIssuer, ClientKind, ClientRole, RouteCertificate};
use swarm_rpc::InviteUserRequest;

use crate::client::{Client, call};
use crate::commands::acme::enable_lets_encrypt;
use crate::commands::cluster::{DEFAULT_UI_PORT, get_cluster, update_cluster};
use crate::commands::user::print_invitation;
use crate::output;

const FIRST_USER: &str = "admin";

#[derive(Args, Debug)]
pub struct EnableFlags {
    /// Accept the terms of Let's Encrypt and get the certificate there, unless ACME is already
    /// enabled
    #[arg(long, conflicts_with = "certificate_secret")]
    accept_terms: bool,
    /// Secret with your own certificate chain and its private key
    #[arg(long, value_name = "SECRET")]
    certificate_secret: Option<String>,
    /// Hostname that resolves to one or more managers
    #[arg(value_name = "HOST")]
    host: String,
}

impl EnableFlags {
    /// Serves the web UI on all managers, and invites the first user unless there is one.
    pub async fn run(self, client: &Client) -> Result<()> {
        if self.accept_terms && get_cluster(client).await?.acme_account().is_none() {
            enable_lets_encrypt(client).await?;
        }

        let certificate = self.certificate_secret.map(|secret| RouteCertificate {
            issuer: CertificateIssuer::Secret.into(),
            secret,
            ..RouteCertificate::default()
        });
        let host = self.host.to_ascii_lowercase();
        let cluster = update_cluster(client, |request| {
            let spec = request.spec.get_or_insert_default();
            let settings = spec.remote_access.get_or_insert_default();
            settings.ui_host.clone_from(&host);
            settings.ui_certificate.clone_from(&certificate);
            if settings.ui_port == 0 {
                settings.ui_port = DEFAULT_UI_PORT.into();
            }
        })
        .await?;

        let url = cluster.remote_access().ui_url().unwrap_or_default();
        output::diagnostic(format_args!("The managers serve the web UI at {url}"));
        if certificate.is_none() && cluster.acme_account().is_none() {
            output::warning(
                "browsers will not trust its certificate. To get one from Let's Encrypt, repeat \
                 this command with --accept-terms.",
            );
        }

        if cluster.api_clients.iter().any(|client| client.kind() == ClientKind::User) {
            return Ok(());
        }

        // A cluster may already have a certificate with the name of the first user.
        let mut name = FIRST_USER.to_owned();
        while cluster.api_clients.iter().any(|client| client.name == name) {
            name.insert_str(0, "ui-");
        }
        let request = InviteUserRequest {
            name: name.clone(),
            role: ClientRole::Admin.into(),
            ..InviteUserRequest::default()
        };
        print_invitation(&name, &call!(client, invite_user, request)?.link)
    }
}
