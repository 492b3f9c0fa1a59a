//! The problems that `swarmctl doctor` and the web UI show: the leader's list, combined with probes
//! on every node. Without a leader, the results of the nodes remain.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, SystemTime};

use swarm_api::time::timestamp;
use swarm_api::{NodeRole, ProblemSeverity, Task};
pub use swarm_problem::DIAGNOSIS_TIMEOUT;
use swarm_problem::list::root_causes;
use swarm_problem::node::{NODE_DOWN, NODE_NOT_REPORTING};
use swarm_problem::{CHECK_FAILED, Object, Problem, Report};
use swarm_rpc::{
    DiagnoseRequest, DiagnoseResponse, InfoResponse, ListProblemsRequest, ListProblemsResponse,
};
use tokio::time::error::Elapsed;
use tokio::time::{Instant, timeout_at};
use tonic::Status;

use crate::{CallError, Client, call};

/// Time for which the call to the leader is retried. It covers an election, and ends before the
/// diagnosis does, so that the reason is known.
const RETRY_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for the second request to the leader, which follows a failed probe of a port.
const RECHECK_TIMEOUT: Duration = Duration::from_secs(2);
/// The codes of a task that does not listen, and those of the probes that fail because of it.
const NOT_LISTENING: [&str; 2] = ["port-closed", "port-idle"];
const PORT_PROBES: [&str; 3] =
    [PORT_REFUSED, "published-port-unreachable", "route-port-unreachable"];
const PORT_REFUSED: &str = "published-port-refused";
/// The code with which a node blames a peer that does not answer it.
const PATH_DOWN: &str = "path-down";
/// The codes of problems that the watched status of a service shows sooner.
const IN_STATUS: [&str; 2] = ["service-degraded", "update-paused"];
const NOT_A_MANAGER: &str = "service replica counts and other cluster state: requires a manager";

/// Result of all checks.
#[derive(Debug, Default)]
pub struct Diagnosis {
    pub report: DiagnoseResponse,
    /// Observations that do not make the cluster unhealthy.
    pub notes: Vec<String>,
}

/// Whether problems quote the errors of tasks, which can contain commands and their output.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TaskErrors {
    Include,
    Redact,
}

impl Client {
    /// Runs all checks, for at most [`DIAGNOSIS_TIMEOUT`]. One that has not finished by then is a
    /// problem. The connected node calls the other nodes.
    pub async fn diagnose(&self, task_errors: TaskErrors) -> Result<Diagnosis, Status> {
        let of_nodes = async { Ok(self.node().diagnose(DiagnoseRequest {}).await?.into_inner()) };
        let mut report = collect(self.node_info(), of_nodes, self.probe_leader()).await?;
        self.recheck_closed_ports(&mut report).await;

        let mut notes = Vec::new();
        let of_nodes = report.nodes.iter_mut().map(|node| &mut node.problems);
        for problems in of_nodes.chain([&mut report.problems]) {
            if task_errors == TaskErrors::Redact {
                problems.iter_mut().for_each(Problem::redact);
            }
            for note in problems.extract_if(.., |problem| !problem.is_unhealthy()) {
                notes.push(format!("{}: {}", note.subject(), note.cause));
            }
        }
        Ok(Diagnosis { report, notes })
    }

    /// Returns, by service ID, the cause of a problem that the status of the service does not show,
    /// such as a closed port or a crash loop between its crashes.
    pub async fn service_problems(&self) -> Result<BTreeMap<String, String>, CallError> {
        let request = ListProblemsRequest { probe: false, reference: String::new() };
        let mut causes = BTreeMap::new();
        for problem in call!(self, list_problems, request)?.problems {
            let is_service = problem.object.as_ref().is_some_and(|object| object.kind == "service");
            if is_service && problem.is_unhealthy() && !IN_STATUS.contains(&problem.code.as_str()) {
                causes.entry(problem.object_id().to_owned()).or_insert(problem.cause);
            }
        }
        Ok(causes)
    }

    /// Asks the leader again if the probe of a port has failed. A task can start after the leader has
    /// made its list and before a node probes, so only a later list has all idle ports.
    async fn recheck_closed_ports(&self, report: &mut DiagnoseResponse) {
        let is_worker = report.skipped_checks.iter().any(|check| check == NOT_A_MANAGER);
        if is_worker || !has_failed_port_probe(report) {
            return;
        }

        let request = ListProblemsRequest { probe: false, reference: String::new() };
        let listing = async { call!(self, list_problems, request) };
        if let Ok(Ok(response)) = timeout_at(Instant::now() + RECHECK_TIMEOUT, listing).await {
            remove_probes_of_closed_ports(report, &response.problems);
        }
    }

    /// Requests the leader's list, including the results of its probes.
    async fn probe_leader(&self) -> Result<ListProblemsResponse, CallError> {
        let client =
            self.clone().with_attempt_timeout(DIAGNOSIS_TIMEOUT).with_retry_timeout(RETRY_TIMEOUT);
        let request = ListProblemsRequest { probe: true, reference: String::new() };
        call!(client, list_problems, request)
    }
}

/// Runs the calls of a diagnosis, and combines the results. `of_leader` runs only on a manager.
///
/// An overloaded daemon is slow to provide `info`, which must not extend the diagnosis.
async fn collect(
    info: impl Future<Output = Result<InfoResponse, Status>>,
    of_nodes: impl Future<Output = Result<DiagnoseResponse, Status>>,
    of_leader: impl Future<Output = Result<ListProblemsResponse, CallError>>,
) -> Result<DiagnoseResponse, Status> {
    let deadline = Instant::now() + DIAGNOSIS_TIMEOUT;
    let listing = async {
        let info = info.await?;
        // A manager without a leader must report that, and not pass with the checks of a worker.
        if !info.control_available && info.role() != NodeRole::Manager {
            return Ok(None);
        }
        Ok(Some(leader_problems(timeout_at(deadline, of_leader).await)))
    };
    let (mut report, listed) = tokio::try_join!(of_nodes, listing)?;

    match listed {
        Some(listed) => merge(&mut report, listed),
        None => {
            report.skipped_checks.push(NOT_A_MANAGER.into());
            make_refused_ports_notes(&mut report);
        }
    }
    Ok(report)
}

/// Without the leader's list, a port that refuses connections may be idle, or its task may be
/// starting. Neither is a problem.
fn make_refused_ports_notes(report: &mut DiagnoseResponse) {
    for problem in report.nodes.iter_mut().flat_map(|node| &mut node.problems) {
        if problem.code == PORT_REFUSED {
            problem.set_severity(ProblemSeverity::Note);
        }
    }
}

/// Returns the leader's list, or a problem that says why it is unknown.
fn leader_problems(
    outcome: Result<Result<ListProblemsResponse, CallError>, Elapsed>,
) -> Vec<Problem> {
    let result = match outcome {
        Ok(result) => result.map_err(|error| error.to_string()),
        Err(_) => Err(format!("no leader has responded within {DIAGNOSIS_TIMEOUT:?}")),
    };

    let mut report = Report::default();
    let (cause, remedy) = match result {
        Ok(response) if response.omitted_node_problems == 0 => return response.problems,
        Ok(response) => {
            report.problems = response.problems;
            let count = response.omitted_node_problems;
            let cause = format!("the leader omitted {count} problems of nodes");
            (cause, "resolve the listed problems, and run 'swarmctl doctor' again")
        }
        Err(cause) => (cause, "check that a majority of the managers are running"),
    };

    report
        .add(&CHECK_FAILED, Object::only("cluster state"), cause, remedy)
        .since(Some(timestamp(SystemTime::now())));
    report.problems
}

/// Adds the leader's list. A node that has just responded has newer results than the leader.
fn merge(report: &mut DiagnoseResponse, mut listed: Vec<Problem>) {
    // Nodes withhold the details for admins from each other, but not from the leader.
    for node in &mut report.nodes {
        for problem in &mut node.problems {
            let detailed = listed.iter().position(|other| {
                other.admin_only && other.node_id == node.node_id && other.code == problem.code
            });
            if let Some(index) = detailed {
                *problem = listed.remove(index);
            }
        }
    }

    let responded: BTreeSet<&str> = report.nodes.iter().map(|node| node.node_id.as_str()).collect();

    let mut problems = std::mem::take(&mut report.problems);
    for mut problem in listed {
        if !problem.node_id.is_empty() {
            // A node that is being cut off can blame its peers in its last heartbeat.
            if responded.contains(problem.node_id.as_str()) || problem.code == PATH_DOWN {
                continue;
            }
            problem.cause = format!("{} (reported by node {})", problem.cause, problem.node_id);
        } else if problem.code == NODE_NOT_REPORTING.code && responded.contains(problem.object_id())
        {
            continue;
        } else if problem.code == NODE_DOWN.code {
            // The connected node reports it too, but does not know the reason.
            problems.retain(|other| {
                other.code != problem.code || other.object_id() != problem.object_id()
            });
        }
        problems.push(problem);
    }

    let problems = root_causes(problems);
    remove_probes_of_closed_ports(report, &problems);
    report.problems = problems;
}

fn has_failed_port_probe(report: &DiagnoseResponse) -> bool {
    let mut problems = report.nodes.iter().flat_map(|node| &node.problems);
    problems.any(|problem| PORT_PROBES.contains(&problem.code.as_str()))
}

/// Removes the failed probes of the services that, according to `listed`, do not listen on a port.
/// Every node finds a closed port by connecting to it, but only the leader knows the sockets.
fn remove_probes_of_closed_ports(report: &mut DiagnoseResponse, listed: &[Problem]) {
    for closed in listed.iter().filter(|problem| NOT_LISTENING.contains(&problem.code.as_str())) {
        for node in &mut report.nodes {
            node.problems.retain(|problem| {
                !PORT_PROBES.contains(&problem.code.as_str())
                    || problem.subject() != closed.subject()
            });
        }
    }
}

/// Returns one line for each service that fell back to the host user namespace, and each reason.
/// Ignores tasks that have been shut down.
pub fn userns_fallback_notes(tasks: &[Task]) -> BTreeSet<String> {
    let mut notes = BTreeSet::new();
    for task in tasks.iter().filter(|task| task.should_run()) {
        if let Some(reason) = task.userns_fallback() {
            let service = task.service_name();
            notes.insert(format!("service {service} uses the host user namespace: {reason}"));
        }
    }
    notes
}

/// Returns whether the report has no problems.
pub fn is_healthy(report: &DiagnoseResponse) -> bool {
    report.problems.is_empty() && report.nodes.iter().all(|node| node.problems.is_empty())
}

/// Formats counts sorted by kind, such as `2 names, 3 networks`.
pub fn format_counts<'a>(counts: impl IntoIterator<Item = (&'a String, &'a u64)>) -> String {
    let mut counts: Vec<_> = counts.into_iter().collect();
    if counts.is_empty() {
        return "none".into();
    }

    counts.sort_by_key(|(kind, _)| *kind);
    let items: Vec<String> =
        counts.iter().map(|(kind, count)| format_count(kind, **count)).collect();
    items.join(", ")
}

/// Formats a count of `kind`, which is a plural such as `addresses` or `paths between nodes`.
fn format_count(kind: &str, count: u64) -> String {
    if count != 1 {
        return format!("{count} {kind}");
    }

    if let Some((noun, rest)) = kind.split_once("s ") {
        return format!("1 {noun} {rest}");
    }
    let ending = if kind.ends_with("sses") { "es" } else { "s" };
    format!("1 {}", kind.strip_suffix(ending).unwrap_or(kind))
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use swarm_rpc::NodeDiagnosis;
    use tokio::time::sleep;

    use super::*;

    #[tokio::test]
    async fn refused_port_is_only_a_note_on_a_worker() {
        let severity = ProblemSeverity::Error.into();
        let problem = |code: &str| Problem { code: code.into(), severity, ..Problem::default() };
        let problems = vec![problem(PORT_REFUSED), problem("published-port-unreachable")];
        let nodes = vec![NodeDiagnosis { problems, ..NodeDiagnosis::default() }];

        let worker = async { Ok(InfoResponse::default()) };
        let of_nodes = async { Ok(DiagnoseResponse { nodes, ..DiagnoseResponse::default() }) };
        let report = collect(worker, of_nodes, pending()).await.unwrap();

        let problems = &report.nodes[0].problems;
        assert!(!problems[0].is_unhealthy() && problems[1].is_unhealthy());
    }

    #[test]
    fn count_of_one_is_singular() {
        let counts = [("addresses", 1), ("names", 1), ("networks", 2), ("paths between nodes", 1)];
        let counts = BTreeMap::from(counts.map(|(kind, count)| (kind.to_owned(), count)));
        assert_eq!(format_counts(&counts), "1 address, 1 name, 2 networks, 1 path between nodes");
    }

    #[tokio::test(start_paused = true)]
    async fn slow_node_information_does_not_extend_the_diagnosis() {
        let info = async {
            sleep(Duration::from_secs(3)).await;
            Ok(InfoResponse { control_available: true, ..InfoResponse::default() })
        };
        let of_nodes = async {
            sleep(DIAGNOSIS_TIMEOUT).await;
            Ok(DiagnoseResponse::default())
        };
        let start = Instant::now();

        let report = collect(info, of_nodes, pending()).await.unwrap();

        assert_eq!(start.elapsed(), DIAGNOSIS_TIMEOUT);
        assert_eq!(report.problems[0].code, CHECK_FAILED.code);
    }

    #[tokio::test(start_paused = true)]
    async fn hung_daemon_fails_the_diagnosis() {
        let info = async { Err(Status::deadline_exceeded("no response")) };

        let error = collect(info, pending(), pending()).await.unwrap_err();

        assert_eq!(error.code(), tonic::Code::DeadlineExceeded);
    }

    #[test]
    fn unreachable_node_does_not_blame_its_peers() {
        let of_w1 =
            |code: &str| Problem { node_id: "w1".into(), code: code.into(), ..Problem::default() };
        let mut report = DiagnoseResponse::default();

        merge(&mut report, vec![of_w1(PATH_DOWN), of_w1("disk-full")]);

        let codes: Vec<_> = report.problems.into_iter().map(|problem| problem.code).collect();
        assert_eq!(codes, ["disk-full"]);
    }

    #[test]
    fn each_node_is_described_once_by_its_newest_source() {
        let node = |id: &str| Object { id: id.into(), ..Object::default() };
        let mut probed = Report::default();
        probed.add(&NODE_DOWN, node("w2"), "cached", "");
        let mut listed = Report::default();
        listed.add(&NODE_NOT_REPORTING, node("w1"), "outdated", "");
        listed.add(&NODE_DOWN, node("w2"), "no heartbeat", "");
        listed.add(&NODE_NOT_REPORTING, node("w3"), "no report", "");
        listed.problems.push(Problem { node_id: "w1".into(), ..Problem::default() });
        let nodes = vec![NodeDiagnosis { node_id: "w1".into(), ..NodeDiagnosis::default() }];
        let mut report =
            DiagnoseResponse { nodes, problems: probed.problems, ..Default::default() };

        merge(&mut report, listed.problems);

        let causes: Vec<_> = report.problems.into_iter().map(|problem| problem.cause).collect();
        assert_eq!(causes, ["no heartbeat", "no report"]);
    }
}
