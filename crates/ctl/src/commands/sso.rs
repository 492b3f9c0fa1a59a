//! `swarmctl sso`: manages the OpenID Connect providers through which people and CI jobs sign in.

mod inspect;

use anyhow::{Context, Result, bail};
use clap::{Args, Subcommand};
use swarm_api::cluster::sign_in::CALLBACK_PATH;
use swarm_api::{ClientKind, IdentityProvider, SignInRule};
use swarm_rpc::{ListIdentityProvidersRequest, SetIdentityProviderRequest};

use crate::client::{Client, call};
use crate::commands::cluster::get_cluster;
use crate::commands::user;
use crate::input::{read_secret, read_text};
use crate::output;
use crate::output::listing::{Column, ListFlags, Listing};
use crate::output::record::Record;

const COLUMNS: &[Column] = &[
    ("NAME", "Name"),
    ("FOR", "For"),
    ("ISSUER", "Issuer"),
    ("AUDIENCE", "Audience"),
    ("RULES", "Rules"),
];

/// Subcommands of `sso`.
#[derive(Subcommand, Debug)]
#[command(defer = true)]
pub enum SsoCommand {
    /// Show the settings of a provider, and the claims and matching rules of its latest sign-ins
    Inspect {
        /// Provider to show
        #[arg(value_name = "PROVIDER")]
        name: String,
    },
    /// List identity providers
    #[command(alias = "list")]
    Ls(ListFlags),
    /// Remove identity providers and end their sessions
    #[command(alias = "remove")]
    Rm {
        /// Providers to remove
        #[arg(value_name = "PROVIDER", required = true)]
        names: Vec<String>,
    },
    /// Add or replace an identity provider, and end its sessions
    Set(SetFlags),
}

#[derive(Args, Debug)]
pub struct SetFlags {
    /// Issuer URL of the provider
    #[arg(long, value_name = "URL")]
    issuer: String,
    /// Client ID of the cluster, for a provider through which people sign in
    #[arg(long, value_name = "ID", required_unless_present = "audience")]
    client_id: Option<String>,
    /// File with the client secret ('-' for STDIN)
    #[arg(long, value_name = "FILE", conflicts_with = "audience")]
    client_secret_file: Option<String>,
    /// Audience that tokens must have, for a provider that issues them to CI jobs
    #[arg(long, value_name = "AUDIENCE", conflicts_with = "client_id")]
    audience: Option<String>,
    /// File with additional CA certificates for the provider
    #[arg(long, value_name = "FILE")]
    ca_file: Option<String>,
    /// Scopes to request in addition to openid (default: email, profile and, if offered, groups)
    #[arg(long, value_name = "SCOPE", value_delimiter = ',', conflicts_with = "audience")]
    scope: Vec<String>,
    /// Claim with the groups that routes can admit (default: groups)
    #[arg(long, value_name = "CLAIM", conflicts_with = "audience")]
    groups_claim: Option<String>,
    /// Give a role to the tokens with certain claims, as in role=operator,stack=shop,groups=dev
    /// (repeatable)
    #[arg(long, value_name = "RULE", required_unless_present = "client_id", value_parser = parse_rule)]
    rule: Vec<SignInRule>,
    /// Name of the provider, which precedes the names of its users
    #[arg(value_name = "PROVIDER")]
    name: String,
}

impl SsoCommand {
    /// Runs the subcommand.
    pub async fn run(self, client: &Client) -> Result<()> {
        match self {
            Self::Inspect { name } => inspect::run(client, &name).await,
            Self::Ls(flags) => list(client, &flags).await,
            Self::Rm { names } => {
                user::remove(client, ClientKind::Provider, "identity provider", &names).await
            }
            Self::Set(flags) => flags.run(client).await,
        }
    }
}

impl SetFlags {
    async fn run(self, client: &Client) -> Result<()> {
        let for_jobs = self.audience.is_some();
        let ca_pem = match &self.ca_file {
            Some(file) => read_text(file).await?,
            None => String::new(),
        };
        let provider = IdentityProvider {
            name: self.name.clone(),
            issuer: self.issuer,
            audience: self.audience.or(self.client_id).unwrap_or_default(),
            for_jobs,
            client_secret: read_secret(self.client_secret_file.as_deref()).await?,
            ca_pem,
            rules: self.rule,
            groups_claim: self.groups_claim.unwrap_or_default(),
            ..IdentityProvider::default()
        };

        // The leader waits for the provider, which can exceed the timeout of other requests.
        let patient_client = client.with_repository_timeout();
        let request = SetIdentityProviderRequest { provider: Some(provider), scopes: self.scope };
        call!(patient_client, set_identity_provider, request)?;
        output::line(&self.name)?;

        if !for_jobs {
            let url = get_cluster(client).await?.remote_access().ui_url().unwrap_or_default();
            output::diagnostic(format_args!(
                "The provider must allow the redirect URL {url}{CALLBACK_PATH}"
            ));
        }
        Ok(())
    }
}

async fn list(client: &Client, flags: &ListFlags) -> Result<()> {
    let response = call!(client, list_identity_providers, ListIdentityProvidersRequest {})?;
    let rows = response.providers.iter().map(row).collect();
    Listing { columns: COLUMNS, rows, quiet_field: "Name" }.print(flags)
}

fn row(provider: &IdentityProvider) -> Record {
    let rules: Vec<String> = provider.rules.iter().map(SignInRule::describe).collect();
    Record::new()
        .set("Name", &provider.name)
        .set("For", if provider.for_jobs { "jobs" } else { "people" })
        .set("Issuer", &provider.issuer)
        .set("Audience", &provider.audience)
        .set("Rules", rules.join(" "))
}

/// Parses `role=ROLE[,stack=STACK]...[,CLAIM=VALUE]...`. A field with a comma is in double quotes.
fn parse_rule(text: &str) -> Result<SignInRule> {
    let mut rule = SignInRule::default();
    for field in swarm_spec::mount::split_fields(text)? {
        let (key, value) =
            field.split_once('=').with_context(|| format!("expected KEY=VALUE, not {field:?}"))?;
        let value = value.to_owned();

        let is_repeated = match key {
            "role" => !std::mem::replace(&mut rule.role, value).is_empty(),
            "stack" => {
                rule.stacks.push(value);
                false
            }
            claim => rule.claims.insert(claim.to_owned(), value).is_some(),
        };
        if is_repeated {
            bail!("{key} is repeated: use a separate --rule for each value");
        }
    }
    Ok(rule)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rule_keeps_each_condition() {
        let text = "role=operator,stack=shop,stack=blog,ref=refs/heads/main,repository_id=7";
        assert_eq!(parse_rule(text).unwrap().describe(), text);

        let quoted = parse_rule(r#"role=admin,"groups=cn=ops,dc=test""#).unwrap();
        assert_eq!(quoted.claims["groups"], "cn=ops,dc=test");

        for invalid in ["admin", "role=admin,groups=a,groups=b", "role=viewer,role=admin"] {
            assert!(parse_rule(invalid).is_err(), "{invalid}");
        }
    }
}
