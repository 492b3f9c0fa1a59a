//! The image trust policy, its keys and its violations.

use maud::{Html, html};
use swarm_api::{TrustKey, TrustMode, TrustRule};
use swarm_client::call;
use swarm_rpc::workload_violation::Kind;
use swarm_rpc::{GetTrustStatusRequest, ListTrustKeysRequest, WorkloadViolation};

use super::context::{ACTION_TIMEOUT, Context, Panel};
use super::table::{ago, empty, link, section, table, text, used_by};
use crate::server::fragment_response;

/// Renders the rules and the keys.
pub async fn policy(context: Context) -> Panel {
    let policy = call!(context.client, list_trust_keys, ListTrustKeysRequest {})?;

    let rules = if policy.rules.is_empty() {
        let command = "swarmctl trust policy add --mode warn --key release registry.example.com";
        empty("No rules yet, so every image may run. To require a signature:", command)
    } else {
        let rows = policy.rules.iter().map(|rule| rule_row(rule, &policy.keys));
        table(["Prefix", "Mode", "Images", "Signed by", "Maximum severity"], rows)
    };

    let keys = if policy.keys.is_empty() {
        empty("No keys yet. To create one:", "swarmctl trust key create release")
    } else {
        let rows = policy.keys.iter().map(|key| key_row(key, &policy.rules));
        table(["Key", "Type", "Rules", "Created", "Public key"], rows)
    };

    Ok(fragment_response(html! { (section("Rules", &rules)) (section("Keys", &keys)) }))
}

fn rule_row(rule: &TrustRule, keys: &[TrustKey]) -> [Html; 5] {
    [
        text(&rule.prefix),
        mode(rule.mode()),
        html! {
            (text(if rule.deny { "denied" } else { "allowed" }))
            @if rule.allow_local { div.muted { "including local images" } }
        },
        html! {
            @for name in &rule.keys {
                div {
                    "key " (name)
                    @if keys.iter().all(|key| key.name != *name) { " " span.danger { "removed" } }
                }
            }
            @for identity in &rule.identities {
                div { (identity.subject) " " span.muted { (identity.issuer) } }
            }
            @if rule.require_repository { div.muted { "must name the repository" } }
        },
        text(rule.max_severity.map_or("", |_| rule.max_severity().as_str())),
    ]
}

fn key_row(key: &TrustKey, rules: &[TrustRule]) -> [Html; 5] {
    let rules = rules.iter().filter(|rule| rule.keys.contains(&key.name));
    let prefixes: Vec<Html> = rules.map(|rule| text(&rule.prefix)).collect();
    [
        text(&key.name),
        html! {
            @if key.has_private_key { "private" } @else { "public" }
            @if key.auto_sign { ", signs builds" }
        },
        used_by(&prefixes),
        ago(key.created_at.as_ref()),
        html! {
            details {
                summary { (format!("{:.12}", key.fingerprint.trim_start_matches("sha256:"))) }
                pre { (key.public_key_pem) }
            }
        },
    ]
}

/// Renders the services and standalone containers that violate the policy. Queries every node.
pub async fn violations(context: Context) -> Panel {
    let client = context.client.with_attempt_timeout(ACTION_TIMEOUT);
    let status = call!(client, get_trust_status, GetTrustStatusRequest {})?;

    let headers = ["Workload", "Node", "Rule", "Mode", "Problem"];
    let content = html! {
        @for warning in &status.warnings { p.notice.warning { (warning) } }
        @if status.violations.is_empty() { div.empty { p { "No violations found." } } }
        @else { (table(headers, status.violations.iter().map(violation_row))) }
    };
    Ok(fragment_response(section("Violations", &content)))
}

fn violation_row(violation: &WorkloadViolation) -> [Html; 5] {
    [
        match violation.kind() {
            Kind::Service => link("service", &violation.name),
            Kind::Container => html! { "container " (violation.name) },
        },
        text(&violation.node),
        text(&violation.rule),
        mode(violation.mode()),
        text(&violation.message),
    ]
}

fn mode(mode: TrustMode) -> Html {
    html! { span.warning[mode == TrustMode::Warn] { (mode.name()) } }
}
