//! `swarmctl acme dns`.

use std::time::Duration;

use anyhow::{Context, Result};
use clap::{ArgGroup, Args, Subcommand};
use swarm_api::dns_provider::Kind;
use swarm_api::text::duration;
use swarm_api::time::to_proto;
use swarm_api::{CloudflareProvider, DnsProvider, HookProvider, Rfc2136Provider, TsigAlgorithm};
use swarm_rpc::{RemoveDnsProviderRequest, SetDnsProviderRequest};

use crate::client::{Client, call};
use crate::commands::cluster::get_cluster;
use crate::input::read_secret;
use crate::output::listing::{Column, ListFlags, Listing};
use crate::output::record::Record;
use crate::{batch, output};

const COLUMNS: &[Column] =
    &[("DOMAIN", "Domain"), ("PROVIDER", "Provider"), ("TARGET", "Target"), ("ALIAS", "Alias")];

/// Subcommands of `swarmctl acme dns`.
#[derive(Subcommand, Debug)]
#[command(defer = true)]
pub enum DnsCommand {
    /// List the DNS providers
    #[command(alias = "list")]
    Ls(ListFlags),
    /// Remove DNS providers
    #[command(alias = "remove")]
    Rm {
        /// Domains of the providers
        #[arg(value_name = "DOMAIN", required = true)]
        domains: Vec<String>,
    },
    /// Create or replace the DNS provider for a domain and all names below it
    Set(Box<SetFlags>),
}

#[derive(Args, Debug)]
#[command(group(ArgGroup::new("provider").required(true).args(["rfc2136", "cloudflare", "hook"])))]
pub struct SetFlags {
    /// Send dynamic updates to this primary name server
    #[arg(long, value_name = "HOST[:PORT]", requires_all = ["tsig_name", "secret_file"])]
    rfc2136: Option<String>,
    /// Name of the TSIG key
    #[arg(long, value_name = "KEY", conflicts_with_all = ["cloudflare", "hook"])]
    tsig_name: Option<String>,
    /// Algorithm of the TSIG key: hmac-sha256, hmac-sha384 or hmac-sha512 (default: hmac-sha256)
    #[arg(long, value_name = "ALGORITHM", conflicts_with_all = ["cloudflare", "hook"],
          value_parser = parse_algorithm)]
    tsig_algorithm: Option<TsigAlgorithm>,
    /// Use Cloudflare's API
    #[arg(long, requires = "secret_file")]
    cloudflare: bool,
    /// Run a copy of this service as a job to create and delete each record
    #[arg(long, value_name = "SERVICE")]
    hook: Option<String>,
    /// Read the TSIG secret or API token from a file, or from stdin with "-"
    #[arg(long, value_name = "FILE", conflicts_with = "hook")]
    secret_file: Option<String>,
    /// Create the records under this name, to which the _acme-challenge names point with CNAME
    /// records
    #[arg(long, value_name = "RECORD")]
    alias: Option<String>,
    /// Wait until this server has a record, instead of the name servers of the zone
    #[arg(long, value_name = "HOST[:PORT]")]
    resolver: Vec<String>,
    /// Maximum time to wait for a record (default: 5m)
    #[arg(long, value_name = "DURATION", value_parser = duration::parse)]
    propagation_timeout: Option<Duration>,
    /// Domain, such as example.com
    #[arg(value_name = "DOMAIN")]
    domain: String,
}

impl DnsCommand {
    /// Runs the subcommand.
    pub async fn run(self, client: &Client) -> Result<()> {
        match self {
            Self::Ls(flags) => {
                let rows = get_cluster(client).await?.dns_providers().iter().map(row).collect();
                Listing { columns: COLUMNS, rows, quiet_field: "Domain" }.print(&flags)
            }
            Self::Rm { domains } => {
                batch::apply(&domains, async |domain| {
                    let request = RemoveDnsProviderRequest { domain: domain.into() };
                    call!(client, remove_dns_provider, request)
                })
                .await
            }
            Self::Set(flags) => flags.run(client).await,
        }
    }
}

impl SetFlags {
    async fn run(self, client: &Client) -> Result<()> {
        let kind = match (self.rfc2136, self.hook) {
            (Some(server), _) => Some(Kind::Rfc2136(Rfc2136Provider {
                server,
                tsig_name: self.tsig_name.unwrap_or_default(),
                tsig_algorithm: self.tsig_algorithm.unwrap_or_default().into(),
            })),
            (None, Some(service)) => Some(Kind::Hook(HookProvider { service })),
            (None, None) => self.cloudflare.then_some(Kind::Cloudflare(CloudflareProvider {})),
        };

        let provider = DnsProvider {
            domain: self.domain.clone(),
            kind,
            alias: self.alias.unwrap_or_default(),
            resolvers: self.resolver,
            propagation_timeout: self.propagation_timeout.map(to_proto),
        };

        let secret = read_secret(self.secret_file.as_deref()).await?;
        let request = SetDnsProviderRequest { provider: Some(provider), secret };
        call!(client, set_dns_provider, request)?;
        Ok(output::line(self.domain)?)
    }
}

fn parse_algorithm(text: &str) -> Result<TsigAlgorithm> {
    let all = [TsigAlgorithm::HmacSha256, TsigAlgorithm::HmacSha384, TsigAlgorithm::HmacSha512];
    all.into_iter()
        .find(|algorithm| algorithm.label() == text)
        .with_context(|| format!("expected one of {}", all.map(TsigAlgorithm::label).join(", ")))
}

fn row(provider: &DnsProvider) -> Record {
    let target = match &provider.kind {
        Some(Kind::Rfc2136(settings)) => settings.server.as_str(),
        Some(Kind::Hook(settings)) => settings.service.as_str(),
        Some(Kind::Cloudflare(_)) | None => "",
    };
    Record::new()
        .set("Domain", &provider.domain)
        .set("Provider", provider.kind_name())
        .set("Target", target)
        .set("Alias", &provider.alias)
        .set("Resolvers", provider.resolvers.join(","))
        .set("PropagationTimeout", duration::format(provider.effective_propagation_timeout()))
}
