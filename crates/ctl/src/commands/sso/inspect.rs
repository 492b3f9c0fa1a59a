//! `swarmctl sso inspect`: shows what a provider has sent, and what the rules made of it.

use std::time::SystemTime;

use anyhow::{Context, Result};
use percent_encoding::percent_decode_str;
use swarm_api::{IdentityProvider, SignInRule};
use swarm_docker_types::display::format_ago;
use swarm_rpc::{ListIdentityProvidersRequest, SignInReport};

use crate::client::{Client, call};
use crate::output;

/// Prints a provider and its latest sign-ins, newest first.
pub async fn run(client: &Client, name: &str) -> Result<()> {
    let response = call!(client, list_identity_providers, ListIdentityProvidersRequest {})?;
    let provider = response.providers.iter().find(|provider| provider.name == name);
    let provider = provider.with_context(|| format!("identity provider {name} not found"))?;

    let mut lines = settings(provider);
    let mut reports = response.reports.iter().filter(|report| report.provider == name).peekable();
    if reports.peek().is_none() {
        lines.extend([String::new(), "The leader has seen no recent sign-in.".to_owned()]);
    }
    lines.extend(reports.flat_map(|report| describe(report, SystemTime::now())));
    Ok(lines.iter().try_for_each(output::line)?)
}

fn settings(provider: &IdentityProvider) -> Vec<String> {
    let mut lines = vec![format!("Issuer:        {}", provider.issuer)];
    if !provider.for_jobs {
        let scopes = provider.authorization_url.rsplit_once("&scope=").unwrap_or_default().1;
        let scopes = scopes.replace('+', " ");
        lines.push(format!("Scopes:        {}", percent_decode_str(&scopes).decode_utf8_lossy()));
        lines.push(format!("Groups claim:  {}", provider.groups_claim_or_default()));
    }
    lines.extend(provider.rules.iter().map(|rule| format!("Rule:          {}", rule.describe())));
    lines
}

fn describe(report: &SignInReport, now: SystemTime) -> Vec<String> {
    let name = if report.name.is_empty() { "Someone" } else { report.name.as_str() };
    let result = if report.error.is_empty() { "signed in" } else { "was rejected" };
    let time = format_ago(report.time.as_ref(), now);
    let mut lines = vec![String::new(), format!("{name} {result} {}", time.to_lowercase())];

    if !report.error.is_empty() {
        lines.push(format!("  Error:         {}", report.error));
    }
    lines.extend(report.notes.iter().map(|note| format!("  Note:          {note}")));
    if report.name.is_empty() {
        return lines;
    }

    let mut rules: Vec<String> = report.matching_rules.iter().map(SignInRule::describe).collect();
    if rules.is_empty() {
        rules.push("none".to_owned());
    }
    lines.extend(rules.iter().map(|rule| format!("  Matching rule: {rule}")));
    lines.push("  Claims:".to_owned());
    lines.extend(report.claims.iter().map(|(claim, json)| format!("    {claim}: {json}")));
    lines
}
