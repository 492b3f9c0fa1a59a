//! `swarmctl doctor`: runs network diagnostics on every node and reports problems.

use anyhow::Result;
use clap::Args;
use swarm_api::quota::Resource;
use swarm_api::sanitize::escape_control;
use swarm_api::volume_credentials::REDACTED;
use swarm_api::{
    DiagnoseRequest, DiagnoseResponse, Finding, ListServicesRequest, ListServicesResponse,
    ListStackQuotasRequest, ListTasksRequest, NodeDiagnosis, RunState, StackQuotaStatus, TaskState,
};

use crate::client::{Client, call, into_local_response};
use crate::error::SilentExit;
use crate::output;
use crate::output::record::Record;
use crate::view::inspect::FormatFlags;
use crate::view::userns_fallback;

/// Exit code if problems are found.
const EXIT_UNHEALTHY: u8 = 1;

/// Options for `doctor`.
#[derive(Args, Debug)]
pub struct DoctorFlags {
    #[command(flatten)]
    format: FormatFlags,
}

impl DoctorFlags {
    /// Asks the connected node to run the diagnostics on all nodes and prints the report. Fails if any problem is found.
    pub async fn run(self, client: &Client) -> Result<()> {
        let format = self.format.parse()?;
        let (report, notes) = diagnose(client, true).await?;
        match format {
            Some(format) => {
                let json = to_json(&report).set("Notes", &notes);
                output::write_bytes(format.render(&json)?.as_bytes())?;
            }
            None => {
                output::line(format_report(&report))?;
                notes.iter().try_for_each(|note| output::line(format_args!("note: {note}")))?;
            }
        }
        if is_healthy(&report) { Ok(()) } else { Err(SilentExit(EXIT_UNHEALTHY).into()) }
    }
}

/// Returns the report as text, without the errors of tasks, which can contain commands and their output.
pub async fn report_for_bundle(client: &Client) -> Result<String> {
    let (report, notes) = diagnose(client, false).await?;
    let mut lines = vec![format_report(&report)];
    lines.extend(notes.iter().map(|note| format!("note: {note}")));
    Ok(escape_control(&(lines.join("\n") + "\n")).into_owned())
}

/// Runs all checks, and returns the report and the notes.
async fn diagnose(
    client: &Client,
    show_task_errors: bool,
) -> Result<(DiagnoseResponse, Vec<String>)> {
    let info = client.info().await?;
    let mut report = into_local_response(client.node().diagnose(DiagnoseRequest {}).await)?;
    let services = if info.control_available {
        let request =
            ListServicesRequest { omit_history: true, include_status: true, ..Default::default() };
        call!(client, list_services, request).ok()
    } else {
        None
    };
    let notes =
        if services.is_some() { userns_notes(client, &mut report).await } else { Vec::new() };
    match services {
        Some(mut response) => {
            if !show_task_errors {
                let jobs = response.services.iter_mut().flat_map(|s| &mut s.job_status);
                let runs = jobs.flat_map(|status| &mut status.runs);
                runs.for_each(|run| REDACTED.clone_into(&mut run.message));
            }
            report.findings.extend(degraded_service_findings(&response));
            match call!(client, list_stack_quotas, ListStackQuotasRequest {}) {
                Ok(response) => {
                    report.findings.extend(response.quotas.iter().flat_map(quota_findings))
                }
                Err(error) => report.skipped_checks.push(format!("stack quotas: {error}")),
            }
        }
        None => {
            let message = "service replica counts: requires a manager in a cluster with a leader";
            report.skipped_checks.push(message.into());
        }
    }
    Ok((report, notes))
}

/// Returns a note for each service that fell back to the host user namespace. A fallback does not make the cluster unhealthy.
async fn userns_notes(client: &Client, report: &mut DiagnoseResponse) -> Vec<String> {
    let desired_states = vec![TaskState::Running.into()];
    let request = ListTasksRequest { desired_states, ..ListTasksRequest::default() };
    match call!(client, list_tasks, request) {
        Ok(response) => userns_fallback::notes(&response.tasks).into_iter().collect(),
        Err(error) => {
            report.skipped_checks.push(format!("user namespaces: {error}"));
            Vec::new()
        }
    }
}

/// Returns findings for services with too few running tasks and jobs with a failed last run.
fn degraded_service_findings(response: &ListServicesResponse) -> Vec<Finding> {
    let finding = |service: &swarm_api::Service| {
        let status = response.statuses.get(&service.id)?;
        let counts = status.counts?;
        let name = service.spec_name();
        let problem = match &service.job_status {
            Some(status) => {
                let last = status.runs.last().filter(|run| run.state() == RunState::Failed)?;
                format!("last run failed: {}", last.message)
            }
            None if !status.degraded => return None,
            None => format!("{} of {} tasks running", counts.running, counts.desired),
        };
        Some(Finding {
            subject: format!("service {name}"),
            problem,
            remedy: format!("run 'swarmctl service ps {name}' for details"),
        })
    };
    response.services.iter().filter_map(finding).collect()
}

/// Returns a finding for each resource that exceeds the stack's quota. The shared quota, which has an empty stack name,
/// is skipped: it only limits operators that are not restricted to a stack, but its usage also counts services created
/// by admins.
fn quota_findings(quota: &StackQuotaStatus) -> impl Iterator<Item = Finding> {
    let exceeds_quota = |r: &Resource| !quota.stack.is_empty() && quota.usage(*r) > quota.limit(*r);
    Resource::ALL.into_iter().filter(exceeds_quota).map(|resource| {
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

fn is_healthy(report: &DiagnoseResponse) -> bool {
    report.findings.is_empty() && report.nodes.iter().all(|node| node.findings.is_empty())
}

fn format_report(report: &DiagnoseResponse) -> String {
    let mut lines = Vec::new();
    for node in &report.nodes {
        let state = match node.findings.len() {
            0 => "healthy".to_owned(),
            1 => "1 problem".to_owned(),
            count => format!("{count} problems"),
        };
        lines.push(format!("{}: {state} (checked {})", node.hostname, format_counts(&node.checks)));
        if !node.repairs.is_empty() {
            lines.push(format!("  repaired since startup: {}", format_counts(&node.repairs)));
        }
        node.findings.iter().for_each(|finding| push_finding(&mut lines, finding));
    }
    if !report.findings.is_empty() {
        lines.push("cluster:".to_owned());
        report.findings.iter().for_each(|finding| push_finding(&mut lines, finding));
    }
    lines.extend(report.skipped_checks.iter().map(|check| format!("not checked: {check}")));
    lines.join("\n")
}

fn push_finding(lines: &mut Vec<String>, finding: &Finding) {
    lines.push(format!("  {}: {}", finding.subject, finding.problem));
    lines.push(format!("    {}", finding.remedy));
}

/// Formats counts sorted by kind, such as `2 names, 3 networks`.
fn format_counts<'a>(counts: impl IntoIterator<Item = (&'a String, &'a u64)>) -> String {
    let mut items: Vec<String> =
        counts.into_iter().map(|(kind, count)| format!("{count} {kind}")).collect();
    items.sort_by(|a, b| a.split_once(' ').map(|a| a.1).cmp(&b.split_once(' ').map(|b| b.1)));
    if items.is_empty() { "none".into() } else { items.join(", ") }
}

fn to_json(report: &DiagnoseResponse) -> Record {
    let findings = |findings: &[Finding]| -> Vec<Record> {
        let entry = |f: &Finding| {
            Record::new()
                .set("Subject", &f.subject)
                .set("Problem", &f.problem)
                .set("Remediation", &f.remedy)
        };
        findings.iter().map(entry).collect()
    };
    let node = |node: &NodeDiagnosis| {
        Record::new()
            .set("ID", &node.node_id)
            .set("Hostname", &node.hostname)
            .set("Findings", findings(&node.findings))
            .set("Checks", &node.checks)
            .set("Repairs", &node.repairs)
    };
    Record::new()
        .set("Healthy", is_healthy(report))
        .set("Nodes", report.nodes.iter().map(node).collect::<Vec<_>>())
        .set("Findings", findings(&report.findings))
        .set("SkippedChecks", &report.skipped_checks)
}

#[cfg(test)]
mod tests {
    use swarm_api::{Service, ServiceCounts, ServiceStatus};

    use super::*;

    #[test]
    fn prints_findings_with_node_and_remediation() {
        let mut node = NodeDiagnosis { hostname: "w1".into(), ..NodeDiagnosis::default() };
        node.checks.insert("names".into(), 4);
        node.checks.insert("addresses".into(), 12);
        let mut report = DiagnoseResponse { nodes: vec![node], ..DiagnoseResponse::default() };
        assert!(is_healthy(&report));
        assert_eq!(format_report(&report), "w1: healthy (checked 12 addresses, 4 names)");
        report.nodes[0].repairs.insert("route".into(), 2);
        report.nodes[0].findings.push(Finding {
            subject: "name web.net".into(),
            problem: "no response".into(),
            remedy: "restart swarmd".into(),
        });
        report.skipped_checks.push("node w2".into());
        assert!(!is_healthy(&report));
        let expected = concat!(
            "w1: 1 problem (checked 12 addresses, 4 names)\n",
            "  repaired since startup: 2 route\n",
            "  name web.net: no response\n",
            "    restart swarmd\n",
            "not checked: node w2",
        );
        assert_eq!(format_report(&report), expected);
        assert_eq!(to_json(&report)["Nodes"][0]["Findings"][0]["Subject"], "name web.net");
    }

    #[test]
    fn reports_stack_over_quota() {
        let replicas =
            |count| Some(swarm_api::StackQuota { replicas: Some(count), ..Default::default() });
        let problems = |stack: &str, used| {
            let quota =
                StackQuotaStatus { stack: stack.into(), limits: replicas(2), used: replicas(used) };
            quota_findings(&quota).map(|finding| finding.problem).collect::<Vec<_>>()
        };
        assert!(problems("shop", 3)[0].starts_with("replicas 3 exceeds its quota of 2"));
        assert!(problems("shop", 2).is_empty() && problems("", 3).is_empty());
    }

    #[test]
    fn reports_service_with_missing_tasks() {
        let service = Service { id: "s".into(), ..Service::default() };
        let counts = ServiceCounts { running: 1, desired: 3, ..ServiceCounts::default() };
        let status =
            |degraded| ServiceStatus { counts: Some(counts), degraded, ..Default::default() };
        let response = |degraded| ListServicesResponse {
            services: vec![service.clone()],
            statuses: [("s".into(), status(degraded))].into(),
            ..ListServicesResponse::default()
        };
        assert_eq!(degraded_service_findings(&response(true))[0].problem, "1 of 3 tasks running");
        assert!(degraded_service_findings(&response(false)).is_empty());
    }
}
