//! `swarmctl acme`: manages the account with which the cluster obtains certificates, and its DNS
//! providers.

mod dns;
mod enable;

use anyhow::{Context, Result};
use clap::{Args, Subcommand};
use swarm_api::AcmeAccount;
use swarm_rpc::DisableAcmeRequest;

pub use self::enable::enable_lets_encrypt;
use crate::client::{Client, call};
use crate::commands::cluster::get_cluster;
use crate::output;
use crate::output::record::Record;
use crate::view::inspect::PrettyFlags;

/// Subcommands of `swarmctl acme`.
#[derive(Subcommand, Debug)]
#[command(defer = true)]
pub enum AcmeCommand {
    /// Stop ordering certificates and delete the account key
    Disable,
    /// Manage the DNS providers for dns-01 challenges, which wildcard certificates require
    #[command(subcommand)]
    Dns(dns::DnsCommand),
    /// Obtain the certificates of routes from Let's Encrypt or another ACME server
    Enable(Box<enable::EnableFlags>),
    /// Display the ACME account
    Inspect(InspectFlags),
}

#[derive(Args, Debug)]
pub struct InspectFlags {
    #[command(flatten)]
    pretty: PrettyFlags,
}

impl AcmeCommand {
    /// Runs the subcommand.
    pub async fn run(self, client: &Client) -> Result<()> {
        match self {
            Self::Disable => {
                call!(client, disable_acme, DisableAcmeRequest {})?;
                Ok(output::line("ACME is disabled. Its certificates will not be renewed.")?)
            }
            Self::Dns(command) => command.run(client).await,
            Self::Enable(flags) => flags.run(client).await,
            Self::Inspect(InspectFlags { pretty }) => {
                let account = get_cluster(client).await?.acme_account().cloned();
                let account = account.context("ACME is not enabled: run `swarmctl acme enable`")?;
                pretty.print(&[account], Vec::new(), to_record, to_text)
            }
        }
    }
}

fn fields(account: &AcmeAccount) -> [(&'static str, &str); 6] {
    [
        ("Directory", account.directory_url.as_str()),
        ("Account", account.url.as_str()),
        ("Email", account.email.as_str()),
        ("Challenge", account.challenge().label()),
        ("Profile", account.profile.as_str()),
        ("Terms", account.terms_url.as_str()),
    ]
}

fn to_record(account: &AcmeAccount) -> Record {
    let mut record = Record::new()
        .set("CABundle", &account.ca_pem)
        .set("HostsPerStack", account.effective_hosts_per_stack());
    for (name, value) in fields(account) {
        record = record.set(name, value);
    }
    record
}

fn to_text(account: &AcmeAccount) -> String {
    let mut text = String::new();
    for (label, value) in fields(account) {
        if !value.is_empty() {
            text += &format!("{:<16}{value}\n", format!("{label}:"));
        }
    }
    text + &format!(
        "{:<16}{} hosts per week\n",
        "Stack limit:",
        account.effective_hosts_per_stack()
    )
}
