//! `swarmctl acme enable`.

use anyhow::{Context, Result};
use clap::Args;
use swarm_api::ingress::certificate::{LETS_ENCRYPT, LETS_ENCRYPT_STAGING};
use swarm_api::{AcmeAccount, AcmeChallenge};
use swarm_rpc::EnableAcmeRequest;

use crate::client::{Client, call};
use crate::input::{read_secret, read_text};
use crate::output;

#[derive(Args, Debug)]
pub struct EnableFlags {
    /// Accept the terms of service of the ACME server
    #[arg(long, required = true)]
    accept_terms: bool,
    /// Contact address for the operator of the ACME server
    #[arg(long, value_name = "ADDRESS")]
    email: Option<String>,
    /// ACME server: letsencrypt, letsencrypt-staging or the URL of a directory
    #[arg(long, value_name = "URL", default_value = "letsencrypt")]
    directory: String,
    /// Trust the certificates in a PEM file for the ACME server
    #[arg(long, value_name = "FILE")]
    ca_file: Option<String>,
    /// Challenge for hosts without a DNS provider: http-01 (port 80) or tls-alpn-01 (port 443)
    #[arg(long, value_name = "TYPE", default_value = "http-01", value_parser = parse_challenge)]
    challenge: AcmeChallenge,
    /// Certificate profile of the ACME server, such as shortlived
    #[arg(long, value_name = "PROFILE")]
    profile: Option<String>,
    /// Number of hosts per week for which a stack with operators or a followed repository can order a
    /// first certificate (default: 20)
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..))]
    hosts_per_stack: Option<u32>,
    /// Key ID for external account binding
    #[arg(long, value_name = "ID", requires = "eab_key_file")]
    eab_id: Option<String>,
    /// Read the HMAC key for external account binding from a file, or from stdin with "-"
    #[arg(long, value_name = "FILE", requires = "eab_id")]
    eab_key_file: Option<String>,
}

impl EnableFlags {
    /// Registers or updates the account.
    pub async fn run(self, client: &Client) -> Result<()> {
        let directory_url = match self.directory.as_str() {
            "letsencrypt" => LETS_ENCRYPT,
            "letsencrypt-staging" => LETS_ENCRYPT_STAGING,
            url => url,
        };
        let ca_pem = match &self.ca_file {
            Some(file) => read_text(file).await?,
            None => String::new(),
        };

        let account = AcmeAccount {
            directory_url: directory_url.to_owned(),
            email: self.email.unwrap_or_default(),
            ca_pem,
            challenge: self.challenge.into(),
            profile: self.profile.unwrap_or_default(),
            hosts_per_stack: self.hosts_per_stack.unwrap_or_default(),
            ..AcmeAccount::default()
        };
        let request = EnableAcmeRequest {
            account: Some(account),
            accept_terms: self.accept_terms,
            eab_id: self.eab_id.unwrap_or_default(),
            eab_key: read_secret(self.eab_key_file.as_deref()).await?,
        };

        enable(client, request).await
    }
}

/// Registers an account with Let's Encrypt, whose terms the user has accepted.
pub async fn enable_lets_encrypt(client: &Client) -> Result<()> {
    let account = AcmeAccount { directory_url: LETS_ENCRYPT.to_owned(), ..AcmeAccount::default() };
    let request =
        EnableAcmeRequest { account: Some(account), accept_terms: true, ..Default::default() };
    enable(client, request).await
}

async fn enable(client: &Client, request: EnableAcmeRequest) -> Result<()> {
    // The leader waits for the ACME server, which can exceed the timeout of other requests.
    let client = client.with_repository_timeout();
    let account = call!(client, enable_acme, request)?.account.unwrap_or_default();

    output::line(format!("ACME is enabled with the account {}", account.url))?;
    if !account.terms_url.is_empty() {
        output::line(format!("Accepted the terms of service at {}", account.terms_url))?;
    }
    Ok(())
}

fn parse_challenge(text: &str) -> Result<AcmeChallenge> {
    [AcmeChallenge::Http, AcmeChallenge::TlsAlpn]
        .into_iter()
        .find(|challenge| challenge.label() == text)
        .context("expected http-01 or tls-alpn-01; for dns-01, run `swarmctl acme dns set`")
}
