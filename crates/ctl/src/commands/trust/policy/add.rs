//! `swarmctl trust policy add`.

use anyhow::{Context, Result, bail};
use clap::Args;
use swarm_api::{KeylessIdentity, TrustMode, TrustRule, VulnerabilitySeverity};
use swarm_rpc::AddTrustRuleRequest;

use crate::client::{Client, call};
use crate::{input, output};

#[derive(Args, Debug)]
pub struct AddFlags {
    /// Require a signature by this key (see "trust key ls"); with several signers, any one suffices
    #[arg(long, value_name = "TRUST_KEY", value_delimiter = ',')]
    key: Vec<String>,
    /// Require a keyless signature by this email address or URI, in which "*" matches any text
    #[arg(long, alias = "certificate-identity", value_name = "IDENTITY", requires = "issuer")]
    identity: Vec<String>,
    /// OpenID Connect issuer of the identities
    #[arg(long, alias = "certificate-oidc-issuer", value_name = "URL", requires = "identity")]
    issuer: Option<String>,
    /// Verify the keyless signatures of all rules with this Sigstore trusted_root.json (an empty
    /// file selects the public instance again)
    #[arg(long, value_name = "FILE", requires = "identity")]
    trusted_root: Option<String>,
    /// Reject signatures that do not name the image's repository, such as the default ones of
    /// cosign 3, which can be copied to any repository (default: true)
    #[arg(long, num_args = 0..=1, default_missing_value = "true", require_equals = true)]
    #[arg(value_name = "true|false")]
    require_repository: Option<bool>,
    /// Highest vulnerability severity to allow: negligible, low, medium, high or critical
    #[arg(long, value_name = "SEVERITY")]
    max_severity: Option<VulnerabilitySeverity>,
    /// With --max-severity, also allow unrated vulnerabilities, and scans that may have missed
    /// packages
    #[arg(long, requires = "max_severity")]
    allow_incomplete: bool,
    /// Also allow images that are not in their registry, and thus any image that is built, loaded
    /// or tagged with a matching name
    #[arg(long, conflicts_with_all = ["key", "identity", "deny"])]
    allow_local: bool,
    /// Allow no image with the prefix, except those that have a more specific rule
    #[arg(long, conflicts_with_all = ["key", "identity", "max_severity"])]
    deny: bool,
    /// Effect of a violation: enforce or warn
    #[arg(long, value_name = "MODE", default_value = "enforce", value_parser = parse_mode)]
    mode: TrustMode,
    /// Add the first enforced rule although images that match no rule remain allowed
    #[arg(long)]
    allow_unmatched: bool,
    /// Replace the existing rule for the prefix
    #[arg(long)]
    replace: bool,
    /// Registry or repository prefix, such as ghcr.io/team, or "*" for all images
    #[arg(value_name = "PREFIX")]
    prefix: String,
}

impl AddFlags {
    /// Adds the rule and prints its normalized prefix.
    pub async fn run(self, client: &Client) -> Result<()> {
        if let Some(file) = self.key.iter().find(|key| key.contains('/')) {
            bail!(
                "--key expects the name of a key: add the file with 'swarmctl trust key import \
                 NAME {file}'"
            );
        }

        let trusted_root = match &self.trusted_root {
            Some(file) => Some(input::read_text(file).await?.into_bytes()),
            None => None,
        };
        let has_signers = !self.key.is_empty() || !self.identity.is_empty();
        let issuer = self.issuer.unwrap_or_default();
        let identities = self
            .identity
            .into_iter()
            .map(|subject| KeylessIdentity { issuer: issuer.clone(), subject })
            .collect();
        let rule = TrustRule {
            prefix: self.prefix,
            mode: self.mode.into(),
            deny: self.deny,
            keys: self.key,
            identities,
            max_severity: self.max_severity.map(Into::into),
            require_repository: self.require_repository.unwrap_or(has_signers),
            allow_local: self.allow_local,
            allow_incomplete: self.allow_incomplete,
        };

        let request = AddTrustRuleRequest {
            rule: Some(rule),
            replace: self.replace,
            trusted_root,
            allow_unmatched: self.allow_unmatched,
        };
        let response = call!(client, add_trust_rule, request)?;
        super::print_warnings(&response.warnings);
        Ok(output::line(response.prefix)?)
    }
}

fn parse_mode(text: &str) -> Result<TrustMode> {
    let mut modes = [TrustMode::Enforce, TrustMode::Warn].into_iter();
    modes.find(|mode| mode.name() == text).context("expected enforce or warn")
}
