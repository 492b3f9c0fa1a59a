//! Cluster diagnostics, as shown by `swarmctl doctor` and the web UI: the checks of the nodes, and checks of the cluster state.

mod registry;
mod trust;

use std::collections::BTreeSet;
use std::time::SystemTime;

use swarm_api::quota::Resource;
use swarm_api::volume_credentials::REDACTED;
use swarm_api::{
    DiagnoseRequest, DiagnoseResponse, Finding, InfoResponse, ListServicesRequest,
    ListServicesResponse, ListStackQuotasRequest, ListStacksRequest, ListTasksRequest, RunState,
    StackQuotaStatus, StackSummary, SyncState, Task, TaskState,
};
use tonic::Status;

use crate::{Client, call};

/// Result of all checks.
#[derive(Debug, Default)]
pub struct Diagnosis {
    pub report: DiagnoseResponse,
    /// Observations that do not make the cluster unhealthy.
    pub notes: Vec<String>,
}

/// Whether findings quote the errors of tasks, which can contain commands and their output.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TaskErrors {
    Include,
    Redact,
}

impl Client {
    /// Runs all checks. `info` describes the connected node, which collects the results of the other nodes.
    pub async fn diagnose(
        &self,
        info: &InfoResponse,
        task_errors: TaskErrors,
    ) -> Result<Diagnosis, Status> {
        let report = self.node().diagnose(DiagnoseRequest {}).await?.into_inner();
        let mut diagnosis = Diagnosis { report, notes: Vec::new() };
        let request =
            ListServicesRequest { omit_history: true, include_status: true, ..Default::default() };
        if info.control_available
            && let Ok(services) = call!(self, list_services, request)
        {
            self.check_cluster_state(services, task_errors, &mut diagnosis).await;
            trust::check(self, &mut diagnosis).await;
        } else {
            let message = "service replica counts: requires a manager in a cluster with a leader";
            diagnosis.report.skipped_checks.push(message.into());
        }
        Ok(diagnosis)
    }

    async fn check_cluster_state(
        &self,
        mut services: ListServicesResponse,
        task_errors: TaskErrors,
        diagnosis: &mut Diagnosis,
    ) {
        let Diagnosis { report, notes } = diagnosis;
        let desired_states = vec![TaskState::Running.into()];
        let request = ListTasksRequest { desired_states, ..ListTasksRequest::default() };
        match call!(self, list_tasks, request) {
            Ok(response) => notes.extend(userns_fallback_notes(&response.tasks)),
            Err(error) => report.skipped_checks.push(format!("user namespaces: {error}")),
        }
        if task_errors == TaskErrors::Redact {
            let jobs = services.services.iter_mut().flat_map(|s| &mut s.job_status);
            let runs = jobs.flat_map(|status| &mut status.runs);
            runs.for_each(|run| REDACTED.clone_into(&mut run.message));
        }
        report.findings.extend(degraded_service_findings(&services));
        match call!(self, get_cluster, swarm_api::GetClusterRequest {}) {
            Ok(response) => {
                let (cluster, now) = (response.cluster.unwrap_or_default(), SystemTime::now());
                report.findings.extend(registry::findings(&cluster, &services.services, now));
            }
            Err(error) => report.skipped_checks.push(format!("registry: {error}")),
        }
        match call!(self, list_stack_quotas, ListStackQuotasRequest {}) {
            Ok(response) => report.findings.extend(response.quotas.iter().flat_map(quota_findings)),
            Err(error) => report.skipped_checks.push(format!("stack quotas: {error}")),
        }
        match call!(self, list_stacks, ListStacksRequest {}) {
            Ok(response) => {
                let stacks = response.stacks.iter();
                report.findings.extend(stacks.filter_map(|s| sync_finding(s, task_errors)));
                notes.extend(response.stacks.iter().filter_map(sync_note));
            }
            Err(error) => report.skipped_checks.push(format!("followed stacks: {error}")),
        }
    }
}

/// Returns one line for each service that fell back to the host user namespace, and each reason. Ignores tasks that have been
/// shut down.
pub fn userns_fallback_notes(tasks: &[Task]) -> BTreeSet<String> {
    let note = |task: &Task| {
        let (service, reason) = (task.service_name(), task.userns_fallback()?);
        Some(format!("service {service} uses the host user namespace: {reason}"))
    };
    tasks.iter().filter(|task| task.should_run()).filter_map(note).collect()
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

/// Returns a finding if the last sync of a followed stack failed. Its error can quote files and the output of a build.
fn sync_finding(stack: &StackSummary, errors: TaskErrors) -> Option<Finding> {
    let (name, status) = (&stack.name, stack.follow.as_ref()?.status.as_ref()?);
    let problem = status.problem()?;
    let cause = match status.state() {
        SyncState::Failed => "push a corrected commit",
        _ => "check the server, the ref and the credentials",
    };
    Some(Finding {
        subject: format!("stack {name}"),
        problem: match errors {
            TaskErrors::Include => problem,
            TaskErrors::Redact => format!("sync failed: {REDACTED}"),
        },
        remedy: format!("{cause}; 'swarmctl stack sync {name}' retries immediately"),
    })
}

/// Returns a note if a followed stack is suspended or has drifted. Either can be intended.
fn sync_note(stack: &StackSummary) -> Option<String> {
    let (name, status) = (&stack.name, stack.follow.as_ref()?.status.as_ref()?);
    if status.state() == SyncState::Suspended {
        return Some(format!("following is suspended for stack {name}: {}", status.suspend_reason));
    }
    stack.drifted.then(|| format!("stack {name} differs from its applied commit"))
}

/// Returns whether the report has no findings.
pub fn is_healthy(report: &DiagnoseResponse) -> bool {
    report.findings.is_empty() && report.nodes.iter().all(|node| node.findings.is_empty())
}

/// Formats counts sorted by kind, such as `2 names, 3 networks`.
pub fn format_counts<'a>(counts: impl IntoIterator<Item = (&'a String, &'a u64)>) -> String {
    let mut items: Vec<String> =
        counts.into_iter().map(|(kind, count)| format!("{count} {kind}")).collect();
    items.sort_by(|a, b| a.split_once(' ').map(|a| a.1).cmp(&b.split_once(' ').map(|b| b.1)));
    if items.is_empty() { "none".into() } else { items.join(", ") }
}

#[cfg(test)]
mod tests {
    use swarm_api::{Service, ServiceCounts, ServiceStatus};

    use super::*;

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
