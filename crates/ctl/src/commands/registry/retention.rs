//! `swarmctl registry retention`: rules that select the images to keep, and the schedule that
//! applies them.

use std::time::Duration;

use anyhow::Result;
use clap::{ArgGroup, Args, Subcommand};
use swarm_api::text::duration;
use swarm_api::text::duration::parse_with_days;
use swarm_api::time::{to_proto, to_std};
use swarm_api::{RegistryRetention, RetentionRule};
use swarm_rpc::{
    GetClusterRequest, RemoveRetentionRuleRequest, SetRetentionRuleRequest,
    SetRetentionScheduleRequest,
};

use crate::client::{Client, call};
use crate::output;
use crate::output::listing::{Column, ListFlags, Listing};
use crate::output::record::Record;

const COLUMNS: &[Column] = &[
    ("PREFIX", "Prefix"),
    ("KEEP LAST", "_KeepLast"),
    ("KEEP WITHIN", "KeepWithin"),
    ("KEEP TAGS", "_KeepTags"),
];

/// Subcommands of `swarmctl registry retention`.
#[derive(Subcommand, Debug)]
#[command(defer = true)]
pub enum RetentionCommand {
    /// Add or replace a rule; garbage collection removes the tags that it does not keep
    Add(AddFlags),
    /// List the rules
    #[command(alias = "list")]
    Ls(ListFlags),
    /// Remove a rule
    #[command(alias = "remove")]
    Rm {
        /// Prefix of the rule
        #[arg(value_name = "PREFIX")]
        prefix: String,
    },
    /// Show or set the time between automatic garbage collections
    Schedule {
        /// A duration such as 12h or 7d, "off", or "default" (daily while a rule exists)
        #[arg(value_name = "INTERVAL", value_parser = parse_schedule)]
        request: Option<SetRetentionScheduleRequest>,
    },
}

#[derive(Args, Debug)]
#[command(group(ArgGroup::new("limits").required(true).multiple(true)))]
pub struct AddFlags {
    /// Keep the N most recently pushed images of each repository
    #[arg(long, value_name = "N", group = "limits")]
    keep_last: Option<u32>,
    /// Keep the images that were pushed within this period (e.g., 30d)
    #[arg(long, value_name = "DURATION", group = "limits", value_parser = parse_with_days)]
    keep_within: Option<Duration>,
    /// Also keep the tags that match this pattern (e.g., "v*")
    #[arg(long, value_name = "PATTERN")]
    keep_tag: Vec<String>,
    /// Repository, its first path components, or "*" for all repositories
    #[arg(value_name = "PREFIX")]
    prefix: String,
}

impl RetentionCommand {
    /// Runs the subcommand.
    pub async fn run(self, client: &Client) -> Result<()> {
        match self {
            Self::Add(flags) => flags.run(client).await,
            Self::Ls(flags) => {
                let rows = fetch(client).await?.rules.iter().map(row).collect();
                Listing { columns: COLUMNS, rows, quiet_field: "Prefix" }.print(&flags)
            }
            Self::Rm { prefix } => {
                let request = RemoveRetentionRuleRequest { prefix: prefix.clone() };
                call!(client, remove_retention_rule, request)?;
                Ok(output::line(prefix)?)
            }
            Self::Schedule { request } => {
                if let Some(request) = request {
                    call!(client, set_retention_schedule, request)?;
                }
                Ok(output::line(describe_schedule(&fetch(client).await?))?)
            }
        }
    }
}

impl AddFlags {
    async fn run(self, client: &Client) -> Result<()> {
        let rule = RetentionRule {
            prefix: self.prefix.clone(),
            keep_last: self.keep_last.unwrap_or_default(),
            keep_within: self.keep_within.map(to_proto),
            keep_tags: self.keep_tag,
        };

        let response =
            call!(client, set_retention_rule, SetRetentionRuleRequest { rule: Some(rule) })?;
        let schedule = describe_schedule(&response.retention.unwrap_or_default());
        output::diagnostic(format_args!(
            "{schedule} Preview the result with 'swarmctl registry gc --dry-run'."
        ));
        Ok(output::line(self.prefix)?)
    }
}

async fn fetch(client: &Client) -> Result<RegistryRetention> {
    let cluster = call!(client, get_cluster, GetClusterRequest {})?.cluster;
    Ok(cluster.and_then(|cluster| cluster.registry_retention).unwrap_or_default())
}

fn describe_schedule(retention: &RegistryRetention) -> String {
    match retention.period() {
        Some(period) => format!("Garbage collection runs every {}.", format_period(period)),
        None => "Garbage collection runs only on request.".to_owned(),
    }
}

/// Formats a period as the flags accept it: `30d` or `12h`, instead of `720h0m0s` or `12h0m0s`.
fn format_period(period: Duration) -> String {
    for (unit, suffix) in [(Duration::from_secs(24 * 3600), 'd'), (Duration::from_secs(3600), 'h')]
    {
        if period >= unit && period.as_nanos().is_multiple_of(unit.as_nanos()) {
            return format!("{}{suffix}", period.as_secs() / unit.as_secs());
        }
    }
    duration::format(period)
}

fn row(rule: &RetentionRule) -> Record {
    let keep_last = (rule.keep_last > 0).then(|| rule.keep_last.to_string());
    let keep_within = rule.keep_within.as_ref().map(to_std).map(format_period);
    Record::new()
        .set("Prefix", &rule.prefix)
        .set("KeepLast", rule.keep_last)
        .set("_KeepLast", keep_last.unwrap_or_default())
        .set("KeepWithin", keep_within.unwrap_or_default())
        .set("KeepTags", &rule.keep_tags)
        .set("_KeepTags", rule.keep_tags.join(", "))
}

fn parse_schedule(text: &str) -> Result<SetRetentionScheduleRequest> {
    let interval = match text {
        "default" => None,
        "off" => Some(Duration::ZERO),
        _ => Some(parse_with_days(text)?),
    };
    Ok(SetRetentionScheduleRequest { interval: interval.map(to_proto) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn periods_are_shown_as_they_were_entered() {
        for text in ["30d", "1d", "36h", "1h30m5s", "10s", "0s"] {
            assert_eq!(format_period(parse_with_days(text).unwrap()), text);
        }
    }
}
