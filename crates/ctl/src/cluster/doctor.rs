//! `swarmctl doctor`: every node tests the cluster's networks, and problems are explained.

use anyhow::Result;
use clap::Args;
use serde_json::{Value, json};
use swarm_api::quota::Resource;
use swarm_api::{
    DiagnoseRequest, DiagnoseResponse, Finding, ListServicesRequest, ListServicesResponse,
    ListStackQuotasRequest, NodeDiagnosis, RunState, StackQuotaStatus,
};

use crate::client::{Client, ask, local};
use crate::failure::Quiet;
use crate::inspect::FormFlags;
use crate::output;

/// Exit code when something is wrong.
const WRONG: u8 = 1;

/// Flags of `doctor`.
#[derive(Args, Debug)]
pub struct DoctorFlags {
    #[command(flatten)]
    form: FormFlags,
}

impl DoctorFlags {
    /// Runs the tests through this node, which asks the others. Fails if anything is wrong.
    pub async fn run(self, client: &Client) -> Result<()> {
        let form = self.form.read()?;
        let info = client.info().await?;
        let mut found = local(client.node().diagnose(DiagnoseRequest {}).await)?;
        let listed = if info.control_available {
            ask!(client, list_services, ListServicesRequest::default()).ok()
        } else {
            None
        };
        match listed {
            Some(listed) => {
                found.findings.extend(short_of_tasks(&listed));
                match ask!(client, list_stack_quotas, ListStackQuotasRequest {}) {
                    Ok(listed) => found.findings.extend(listed.quotas.iter().flat_map(over_quota)),
                    Err(error) => found.unchecked.push(format!("stack quotas: {error}")),
                }
            }
            None => {
                let why = "whether services have all their tasks: only managers with a leader know";
                found.unchecked.push(why.into());
            }
        }
        match form {
            Some(form) => output::raw(form.write(&shape(&found))?.as_bytes())?,
            None => output::line(pretty(&found))?,
        }
        if is_healthy(&found) { Ok(()) } else { Err(Quiet(WRONG).into()) }
    }
}

/// Services that have fewer running tasks than they should.
fn short_of_tasks(listed: &ListServicesResponse) -> Vec<Finding> {
    let finding = |service: &swarm_api::Service| {
        let counts = listed.counts.get(&service.id)?;
        let name = service.spec_name();
        let problem = match &service.job_status {
            Some(status) => {
                let last = status.runs.last().filter(|run| run.state() == RunState::Failed)?;
                format!("its last run failed: {}", last.message)
            }
            None if counts.running >= counts.desired => return None,
            None => format!("{} of {} tasks run", counts.running, counts.desired),
        };
        Some(Finding {
            subject: format!("service {name}"),
            problem,
            remedy: format!("'swarmctl service ps {name}' says why"),
        })
    };
    listed.services.iter().filter_map(finding).collect()
}

/// Returns the resources of which a stack uses more than its quota. The shared quota is skipped: it also
/// counts the admins' own services, and matters only to operators without `--stack`.
fn over_quota(quota: &StackQuotaStatus) -> impl Iterator<Item = Finding> {
    let is_over = |r: &Resource| !quota.stack.is_empty() && quota.usage(*r) > quota.limit(*r);
    Resource::ALL.into_iter().filter(is_over).map(|resource| {
        let [used, limit] =
            [quota.usage(resource), quota.limit(resource)].map(|n| resource.format(n));
        let (stack, name) = (&quota.stack, resource.name());
        Finding {
            subject: format!("stack {stack}"),
            problem: format!(
                "{name} {used} exceeds its quota of {limit}: operators cannot add more"
            ),
            remedy: format!("reduce it, or run 'swarmctl stack quota set --{name} LIMIT {stack}'"),
        }
    })
}

fn is_healthy(found: &DiagnoseResponse) -> bool {
    found.findings.is_empty() && found.nodes.iter().all(|node| node.findings.is_empty())
}

fn pretty(found: &DiagnoseResponse) -> String {
    let mut lines = Vec::new();
    for node in &found.nodes {
        let state = match node.findings.len() {
            0 => "well".to_owned(),
            1 => "1 thing is wrong".to_owned(),
            many => format!("{many} things are wrong"),
        };
        lines.push(format!("{}: {state} (tried {})", node.hostname, counted(&node.tried)));
        if !node.repairs.is_empty() {
            lines.push(format!("  repaired since its start: {}", counted(&node.repairs)));
        }
        node.findings.iter().for_each(|finding| tell(&mut lines, finding));
    }
    if !found.findings.is_empty() {
        lines.push("cluster:".to_owned());
        found.findings.iter().for_each(|finding| tell(&mut lines, finding));
    }
    lines.extend(found.unchecked.iter().map(|what| format!("not checked: {what}")));
    lines.join("\n")
}

fn tell(lines: &mut Vec<String>, finding: &Finding) {
    lines.push(format!("  {}: {}", finding.subject, finding.problem));
    lines.push(format!("    {}", finding.remedy));
}

/// `2 names, 3 networks`, in order.
fn counted<'a>(counts: impl IntoIterator<Item = (&'a String, &'a u64)>) -> String {
    let mut words: Vec<String> =
        counts.into_iter().map(|(kind, count)| format!("{count} {kind}")).collect();
    words.sort_by(|a, b| a.split_once(' ').map(|a| a.1).cmp(&b.split_once(' ').map(|b| b.1)));
    if words.is_empty() { "nothing".into() } else { words.join(", ") }
}

fn shape(found: &DiagnoseResponse) -> Value {
    let findings = |all: &[Finding]| -> Vec<Value> {
        let one =
            |f: &Finding| json!({"Subject": f.subject, "Problem": f.problem, "Remedy": f.remedy});
        all.iter().map(one).collect()
    };
    let node = |node: &NodeDiagnosis| {
        json!({
            "ID": node.node_id,
            "Hostname": node.hostname,
            "Findings": findings(&node.findings),
            "Tried": node.tried,
            "Repairs": node.repairs,
        })
    };
    json!({
        "Healthy": is_healthy(found),
        "Nodes": found.nodes.iter().map(node).collect::<Vec<_>>(),
        "Findings": findings(&found.findings),
        "Unchecked": found.unchecked,
    })
}

#[cfg(test)]
mod tests {
    use swarm_api::{Service, ServiceCounts};

    use super::*;

    #[test]
    fn what_is_wrong_is_said_with_its_node_and_what_to_do() {
        let mut node = NodeDiagnosis { hostname: "w1".into(), ..NodeDiagnosis::default() };
        node.tried.insert("names".into(), 4);
        node.tried.insert("addresses".into(), 12);
        let mut found = DiagnoseResponse { nodes: vec![node], ..DiagnoseResponse::default() };
        assert!(is_healthy(&found));
        assert_eq!(pretty(&found), "w1: well (tried 12 addresses, 4 names)");
        found.nodes[0].repairs.insert("route".into(), 2);
        found.nodes[0].findings.push(Finding {
            subject: "name web.net".into(),
            problem: "no answer".into(),
            remedy: "restart swarmd".into(),
        });
        found.unchecked.push("anything on node w2".into());
        assert!(!is_healthy(&found));
        let expected = "w1: 1 thing is wrong (tried 12 addresses, 4 names)\n  \
                        repaired since its start: 2 route\n  name web.net: no answer\n    \
                        restart swarmd\nnot checked: anything on node w2";
        assert_eq!(pretty(&found), expected);
        assert_eq!(shape(&found)["Nodes"][0]["Findings"][0]["Subject"], "name web.net");
    }

    #[test]
    fn a_stack_above_its_quota_is_reported() {
        let replicas =
            |count| Some(swarm_api::StackQuota { replicas: Some(count), ..Default::default() });
        let problems = |stack: &str, used| {
            let quota =
                StackQuotaStatus { stack: stack.into(), limits: replicas(2), used: replicas(used) };
            over_quota(&quota).map(|finding| finding.problem).collect::<Vec<_>>()
        };
        assert!(problems("shop", 3)[0].starts_with("replicas 3 exceeds its quota of 2"));
        assert!(problems("shop", 2).is_empty() && problems("", 3).is_empty());
    }

    #[test]
    fn a_service_that_lacks_tasks_is_told() {
        let service = Service { id: "s".into(), ..Service::default() };
        let counts = ServiceCounts { running: 1, desired: 3, ..ServiceCounts::default() };
        let listed = |counts| ListServicesResponse {
            services: vec![service.clone()],
            counts: [("s".into(), counts)].into(),
        };
        assert_eq!(short_of_tasks(&listed(counts))[0].problem, "1 of 3 tasks run");
        assert!(short_of_tasks(&listed(ServiceCounts::default())).is_empty());
    }
}
