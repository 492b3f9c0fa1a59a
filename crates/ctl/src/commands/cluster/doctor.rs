//! `swarmctl doctor`: shows the problems of the cluster and of every node, or those of one stack,
//! service or task.

mod connection;
mod details;
mod failures;
mod placement;

use std::collections::BTreeMap;
use std::time::SystemTime;

use anyhow::Result;
use clap::Args;
use swarm_api::Problem;
use swarm_api::text::sanitize::escape_control;
use swarm_client::doctor::{DIAGNOSIS_TIMEOUT, Diagnosis, TaskErrors, format_counts, is_healthy};
use swarm_rpc::{DiagnoseResponse, ListProblemsRequest, NodeDiagnosis};
use tokio::time::Instant;
use tonic::Response;

use self::connection::ConnectionFlags;
use self::details::Details;
use self::failures::PeriodFlags;
use crate::client::{Client, call, into_local_response};
use crate::error::SilentExit;
use crate::output;
use crate::output::record::Record;
use crate::view::inspect::{FormatFlags, InspectFormat};
use crate::view::problems::LogTails;

/// Exit code if problems are found.
const EXIT_UNHEALTHY: u8 = 1;
/// Maximum number of nodes under which the same problem is printed. If more nodes report it, it is
/// printed once.
const MAX_REPETITIONS: usize = 3;
const NOT_PROBED: &str = "nodes, network paths and DNS: run 'swarmctl doctor' without a name";

#[derive(Args, Debug)]
pub struct DoctorFlags {
    #[command(flatten)]
    format: FormatFlags,
    #[command(flatten)]
    period: PeriodFlags,
    #[command(flatten)]
    connection: ConnectionFlags,
    /// Show the problems, the state and the logged errors of this stack, service or task
    #[arg(value_name = "STACK|SERVICE|TASK")]
    reference: Option<String>,
}

impl DoctorFlags {
    /// Prints the report. Fails if any problem is found.
    pub async fn run(self, client: &Client) -> Result<()> {
        let format = self.format.parse()?;
        if let Some(range) = self.period.range(SystemTime::now())? {
            return failures::show(client, range, self.reference.as_deref(), format).await;
        }

        let Some(reference) = &self.reference else { return check_cluster(client, format).await };
        match self.connection.request(reference) {
            Some(request) => connection::explain(client, request).await,
            None => check_application(client, reference, format).await,
        }
    }
}

/// Asks the connected node to run the diagnostics on all nodes, and prints the report.
async fn check_cluster(client: &Client, format: Option<InspectFormat>) -> Result<()> {
    // Log lines only supplement the problems, so they get no additional time.
    let deadline = Instant::now() + DIAGNOSIS_TIMEOUT;
    let Diagnosis { report, notes } = diagnose(client, TaskErrors::Include).await?;
    let tails = LogTails::read_until(client, &report.problems, deadline).await;

    if let Some(format) = format {
        let json = to_json(&report, &tails).set("Notes", &notes);
        output::write_bytes(format.render(&json)?.as_bytes())?;
    } else {
        output::line(format_report(&report, &tails))?;
        print_notes(&notes)?;
    }
    fail_if_unhealthy(&report)
}

/// Prints what the leader and the logs tell about `reference`. No node runs its probes.
async fn check_application(
    client: &Client,
    reference: &str,
    format: Option<InspectFormat>,
) -> Result<()> {
    let request = ListProblemsRequest { probe: false, reference: reference.to_owned() };
    let listed = call!(client, list_problems, request)?;
    let Diagnosis { report, notes } = to_diagnosis(listed.problems.clone());
    let tails = LogTails::read(client, &report.problems).await;
    let details = Details::read(client, reference, &listed, &tails).await?;

    if let Some(format) = format {
        let json = details.add_to(to_json(&report, &tails).set("Notes", &notes));
        output::write_bytes(format.render(&json)?.as_bytes())?;
    } else {
        output::line(format_selection(reference, &report, &tails))?;
        print_notes(&notes)?;
        details.print()?;
    }
    fail_if_unhealthy(&report)
}

fn print_notes(notes: &[String]) -> Result<()> {
    for note in notes {
        output::line(format_args!("note: {note}"))?;
    }
    Ok(())
}

fn fail_if_unhealthy(report: &DiagnoseResponse) -> Result<()> {
    if is_healthy(report) { Ok(()) } else { Err(SilentExit(EXIT_UNHEALTHY).into()) }
}

/// Returns the report as text, without the errors of tasks, which can contain commands and their
/// output.
pub async fn report_for_bundle(client: &Client) -> Result<String> {
    let Diagnosis { report, notes } = diagnose(client, TaskErrors::Redact).await?;
    let mut lines = vec![format_report(&report, &LogTails::default())];
    lines.extend(notes.iter().map(|note| format!("note: {note}")));
    Ok(escape_control(&(lines.join("\n") + "\n")).into_owned())
}

async fn diagnose(client: &Client, task_errors: TaskErrors) -> Result<Diagnosis> {
    into_local_response(client.diagnose(task_errors).await.map(Response::new))
}

fn to_diagnosis(problems: Vec<Problem>) -> Diagnosis {
    let (problems, notes): (Vec<_>, Vec<_>) = problems.into_iter().partition(Problem::is_unhealthy);
    let notes = notes.iter().map(|note| format!("{}: {}", note.subject(), note.cause)).collect();
    let skipped_checks = vec![NOT_PROBED.to_owned()];
    let report = DiagnoseResponse { problems, skipped_checks, ..DiagnoseResponse::default() };
    Diagnosis { report, notes }
}

fn format_selection(reference: &str, report: &DiagnoseResponse, tails: &LogTails) -> String {
    let mut lines = vec![format!("{reference}: {}", describe_count(&report.problems))];
    lines.extend(report.problems.iter().map(|problem| tails.format(problem)));
    lines.extend(report.skipped_checks.iter().map(|check| format!("not checked: {check}")));
    lines.join("\n")
}

fn describe_count(problems: &[Problem]) -> String {
    match problems.len() {
        0 => "healthy".to_owned(),
        1 => "1 problem".to_owned(),
        count => format!("{count} problems"),
    }
}

fn format_report(report: &DiagnoseResponse, tails: &LogTails) -> String {
    let common = common_problems(report);
    let mut lines = Vec::new();

    for node in &report.nodes {
        let state = describe_count(&node.problems);
        lines.push(format!("{}: {state} (checked {})", node.hostname, format_counts(&node.checks)));
        if !node.repairs.is_empty() {
            lines.push(format!("  repaired since startup: {}", format_counts(&node.repairs)));
        }

        for problem in &node.problems {
            if !common.contains_key(&problem_key(problem)) {
                lines.push(tails.format(problem));
            }
        }
    }

    for (problem, hostnames) in common.values() {
        lines.push(format!("{} nodes ({}):", hostnames.len(), hostnames.join(", ")));
        lines.push(tails.format(problem));
    }

    if !report.problems.is_empty() {
        lines.push("cluster:".to_owned());
        for problem in &report.problems {
            lines.push(tails.format(problem));
        }
    }

    lines.extend(report.skipped_checks.iter().map(|check| format!("not checked: {check}")));
    lines.join("\n")
}

/// Returns the problems that many nodes report, each with the hostnames of those nodes.
fn common_problems(report: &DiagnoseResponse) -> BTreeMap<[String; 3], (&Problem, Vec<&str>)> {
    let mut problems = BTreeMap::new();
    for node in &report.nodes {
        for problem in &node.problems {
            let (_, hostnames) =
                problems.entry(problem_key(problem)).or_insert((problem, Vec::new()));
            hostnames.push(node.hostname.as_str());
        }
    }

    problems.retain(|_, (_, hostnames)| hostnames.len() > MAX_REPETITIONS);
    problems
}

fn problem_key(problem: &Problem) -> [String; 3] {
    [problem.subject(), problem.cause.clone(), problem.remedy.clone()]
}

fn to_json(report: &DiagnoseResponse, tails: &LogTails) -> Record {
    let finding = |problem: &Problem| problem_record(problem).set("LogLines", tails.of(problem));
    Record::new()
        .set("Healthy", is_healthy(report))
        .set("Nodes", report.nodes.iter().map(node_record).collect::<Vec<_>>())
        .set("Findings", report.problems.iter().map(finding).collect::<Vec<_>>())
        .set("SkippedChecks", &report.skipped_checks)
}

fn node_record(node: &NodeDiagnosis) -> Record {
    Record::new()
        .set("ID", &node.node_id)
        .set("Hostname", &node.hostname)
        .set("Findings", node.problems.iter().map(problem_record).collect::<Vec<_>>())
        .set("Checks", &node.checks)
        .set("Repairs", &node.repairs)
}

fn problem_record(problem: &Problem) -> Record {
    Record::new()
        .set("Code", &problem.code)
        .set("Severity", problem.severity().name())
        .set("StartedAt", problem.started_at.map(|time| time.to_string()))
        .set("Subject", problem.subject())
        .set("Problem", &problem.cause)
        .set("Remediation", &problem.remedy)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prints_a_problem_of_many_nodes_once() {
        let problem = Problem {
            object: Some(swarm_api::ProblemObject::only("path to w9")),
            ..Problem::default()
        };
        let node = |n: u8| NodeDiagnosis {
            hostname: format!("w{n}"),
            problems: vec![problem.clone()],
            ..NodeDiagnosis::default()
        };
        let nodes = (1..5).map(node).collect();
        let text = format_report(
            &DiagnoseResponse { nodes, ..DiagnoseResponse::default() },
            &LogTails::default(),
        );
        assert_eq!(text.matches("path to w9").count(), 1, "{text}");
        assert!(text.contains("4 nodes (w1, w2, w3, w4):\n  path to w9"), "{text}");
    }

    #[test]
    fn prints_problems_with_node_and_remediation() {
        let mut node = NodeDiagnosis { hostname: "w1".into(), ..NodeDiagnosis::default() };
        node.checks.insert("names".into(), 4);
        node.checks.insert("addresses".into(), 12);
        let mut report = DiagnoseResponse { nodes: vec![node], ..DiagnoseResponse::default() };
        assert!(is_healthy(&report));
        assert_eq!(
            format_report(&report, &LogTails::default()),
            "w1: healthy (checked 12 addresses, 4 names)"
        );
        report.nodes[0].repairs.insert("route".into(), 2);
        report.nodes[0].problems.push(Problem {
            object: Some(swarm_api::ProblemObject::only("name web.net")),
            cause: "no response".into(),
            remedy: "restart swarmd".into(),
            ..Problem::default()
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
        assert_eq!(format_report(&report, &LogTails::default()), expected);
        assert_eq!(
            to_json(&report, &LogTails::default())["Nodes"][0]["Findings"][0]["Subject"],
            "name web.net"
        );
    }
}
