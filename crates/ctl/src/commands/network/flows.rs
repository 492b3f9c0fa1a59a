//! `swarmctl network flows`: records the traffic of all nodes, and prints it as a table or as the
//! policy that allows it. Fails after printing if flows may be missing.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Result, anyhow};
use clap::Args;
use swarm_api::stack::strip_prefix;
use swarm_api::text::duration;
use swarm_api::time::to_proto;
use swarm_rpc::{ListFlowsRequest, ListFlowsResponse, NetworkFlow, SuggestedPolicy, SuggestedRule};

use crate::client::{Client, into_local_response};
use crate::error::join_errors;
use crate::output;
use crate::output::listing::{Column, Listing, TableFlags};
use crate::output::record::Record;

const COLUMNS: &[Column] = &[
    ("CLIENT", "Client"),
    ("SERVER", "Server"),
    ("PORT", "Port"),
    ("VERDICT", "Verdict"),
    ("COUNT", "Count"),
    ("BLOCKED BY", "BlockedBy"),
];

#[derive(Args, Debug)]
pub struct FlowsFlags {
    /// Time to record, at most 1h. Connections that are already open are included
    #[arg(long = "for", value_name = "DURATION", default_value = "10s", value_parser = duration::parse)]
    duration: Duration,
    /// Print the x-allow rules that allow the accepted traffic
    #[arg(long, conflicts_with_all = ["format", "output"])]
    policy: bool,
    #[command(flatten)]
    table: TableFlags,
    /// Stacks or services whose flows to show (default: all)
    #[arg(value_name = "STACK|SERVICE")]
    references: Vec<String>,
}

impl FlowsFlags {
    /// Prints the flows or the policy, and returns the gaps in the recording as an error.
    pub async fn run(self, client: &Client) -> Result<()> {
        let period = duration::format(self.duration);
        if output::stdout_is_terminal() {
            output::diagnostic(format_args!("recording for {period}"));
        }

        let duration = Some(to_proto(self.duration));
        let request = ListFlowsRequest { references: self.references, duration };
        let response = match client.diagnostics().list_flows(request).await {
            Err(status) => return Err(client.status_to_error(status).await),
            response => into_local_response(response)?,
        };

        if self.policy {
            output::line(format_policies(&response, &period))?;
        } else {
            let rows = response.flows.iter().map(row).collect();
            Listing { columns: COLUMNS, rows, quiet_field: "Client" }.print(&self.table.into())?;
        }
        join_errors(response.gaps.iter().map(|gap| anyhow!("{gap}")).collect())
    }
}

fn row(flow: &NetworkFlow) -> Record {
    Record::new()
        .set("Client", &flow.client)
        .set("Server", &flow.server)
        .set("Port", if flow.port.is_empty() { "other" } else { &flow.port })
        .set("Verdict", if flow.denial.is_empty() { "accepted" } else { "dropped" })
        .set("Count", flow.count)
        .set("Denial", &flow.denial)
        .set("BlockedBy", &flow.blocked_by)
}

/// Formats one Compose document for each stack, which can be merged with the stack's own file.
fn format_policies(response: &ListFlowsResponse, period: &str) -> String {
    let mut lines = vec![
        format!(
            "# Allows the TCP and UDP traffic of {period}. Add rarer traffic, as of nightly jobs."
        ),
        "# Services without any observed traffic are not listed.".to_owned(),
    ];
    // The file outlives the error message.
    lines.extend(response.gaps.iter().map(|gap| format!("# INCOMPLETE: {gap}")));

    let mut by_stack: BTreeMap<&str, Vec<&SuggestedPolicy>> = BTreeMap::new();
    for policy in &response.policies {
        by_stack.entry(&policy.stack).or_default().push(policy);
    }

    for (index, (stack, policies)) in by_stack.into_iter().enumerate() {
        lines.extend((index > 0).then(|| "---".to_owned()));
        lines.push(match stack {
            "" => {
                "# Outside stacks: pass the rules to --allow-ingress and --allow-egress".to_owned()
            }
            stack => format!("# Stack {stack}"),
        });
        lines.push("services:".to_owned());

        for policy in policies {
            let short = strip_prefix(&policy.service, stack);
            lines.push(format!("  {}:\n    x-allow:", short.unwrap_or(&policy.service)));
            lines.extend(format_rules("ingress", &policy.ingress));
            lines.extend(format_rules("egress", &policy.egress));
        }
    }
    lines.join("\n")
}

/// Formats one direction. The rules for dropped traffic are comments, because it may be an attack.
fn format_rules(key: &str, rules: &[SuggestedRule]) -> Vec<String> {
    let is_empty = rules.iter().all(|rule| rule.was_dropped);
    let mut lines = vec![format!("      {key}:{}", if is_empty { " []" } else { "" })];

    for SuggestedRule { rule, was_dropped, caveat } in rules {
        let caveat = if caveat.is_empty() { String::new() } else { format!("  # {caveat}") };
        let prefix = if *was_dropped { "# dropped:" } else { "-" };
        lines.push(format!("        {prefix} {rule}{caveat}"));
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn policy_denies_dropped_traffic_and_states_its_gaps() {
        let rule = |rule: &str, was_dropped| SuggestedRule {
            rule: rule.into(),
            was_dropped,
            caveat: String::new(),
        };
        let policy = SuggestedPolicy {
            service: "shop_db".into(),
            stack: "shop".into(),
            ingress: vec![rule("service=web,port=5432", false)],
            egress: vec![rule("cidr=192.0.2.1/32,port=25", true)],
        };
        let gaps = vec!["node w1 is down".into()];
        let response = ListFlowsResponse { flows: Vec::new(), policies: vec![policy], gaps };

        let expected = "# INCOMPLETE: node w1 is down
# Stack shop
services:
  db:
    x-allow:
      ingress:
        - service=web,port=5432
      egress: []
        # dropped: cidr=192.0.2.1/32,port=25";
        let text = format_policies(&response, "10s");
        assert!(text.ends_with(expected), "{text}");
    }
}
