//! The details that `doctor NAME` shows after the problems: the state of the application, and the
//! errors in its logs. Neither affects the exit code.

use std::time::{Duration, SystemTime};

use anyhow::Result;
use futures::future::join_all;
use swarm_rpc::{
    ExplainPlacementRequest, ExplainPlacementResponse, GetStackRequest, GetStackResponse,
    ListProblemsResponse,
};

use super::placement;
use crate::client::{Client, call};
use crate::error::is_not_found;
use crate::output;
use crate::output::listing::{ListFlags, TableFlags};
use crate::output::record::Record;
use crate::view::problems::LogTails;

/// Period in which the logs are searched for errors.
const LOG_PERIOD: Duration = Duration::from_secs(2 * 60);
/// Maximum number of services whose logs are searched.
const MAX_SEARCHED_LOGS: usize = 20;

/// The state of a stack, service or task.
pub struct Details {
    /// Lines that describe the stack's latest revision, or the service's tasks.
    state: Vec<String>,
    /// `None` for a stack.
    placement: Option<ExplainPlacementResponse>,
    logged_errors: Vec<String>,
}

impl Details {
    /// Reads the details of `reference`, without what its problems and their `tails` already show.
    pub async fn read(
        client: &Client,
        reference: &str,
        listed: &ListProblemsResponse,
        tails: &LogTails,
    ) -> Result<Self> {
        let logged_errors = logged_errors(client, listed, tails).await;
        let services = format!("services: {}", listed.services.join(", "));

        // The name of a stack takes precedence over an ID that starts with it.
        if !listed.services.iter().any(|name| name == reference) {
            let request = GetStackRequest { stack: reference.to_owned(), revision: 0 };
            if let Some(stack) = if_found(call!(client, get_stack, request))? {
                let state = [vec![services], describe_latest_revision(&stack)].concat();
                return Ok(Self { state, placement: None, logged_errors });
            }
        }

        let request = ExplainPlacementRequest { reference: reference.to_owned() };
        let Some(mut response) = if_found(call!(client, explain_placement, request))? else {
            // A stack that the Docker CLI has deployed has no revisions.
            return Ok(Self { state: vec![services], placement: None, logged_errors });
        };

        if listed.problems.iter().any(|problem| !problem.task_id.is_empty()) {
            response.last_failure.clear();
        }
        let heading = placement::format_heading(&response, SystemTime::now());
        let state = heading.lines().map(str::to_owned).collect();
        Ok(Self { state, placement: Some(response), logged_errors })
    }

    /// Prints each part as a paragraph.
    pub fn print(&self) -> Result<()> {
        output::line(format_args!("\n{}", self.state.join("\n")))?;

        if !self.logged_errors.is_empty() {
            output::line("\nRecent log lines that look like errors:")?;
        }
        for line in &self.logged_errors {
            output::line(format_args!("  {line}"))?;
        }

        if let Some(response) = &self.placement {
            output::line("\nPlacement of a new task by node:")?;
            let table = ListFlags::from(TableFlags { format: None, output: None });
            placement::listing(response).print(&table)?;
        }
        Ok(())
    }

    /// Adds the details to the JSON form of a report.
    pub fn add_to(&self, report: Record) -> Record {
        let nodes = self.placement.as_ref().map(|nodes| placement::listing(nodes).public_rows());
        report
            .set("State", &self.state)
            .set("LoggedErrors", &self.logged_errors)
            .set("Placement", nodes.unwrap_or_default())
    }
}

fn if_found<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(error) if is_not_found(&error) => Ok(None),
        result => result.map(Some),
    }
}

fn describe_latest_revision(stack: &GetStackResponse) -> Vec<String> {
    let Some(latest) = stack.revisions.last() else { return Vec::new() };
    let Some(outcome) = &latest.outcome else { return Vec::new() };

    // A problem has the reason for a failure.
    let is_explained = latest.reason().is_empty() || latest.result().is_failure();
    let reason = if is_explained { String::new() } else { format!(": {}", latest.reason()) };
    let result = latest.result().as_str();

    let mut lines = vec![format!("revision {}: {result}{reason}", latest.number)];
    lines.extend(outcome.verified.lines().map(|line| format!("  {line}")));
    lines
}

/// Returns the recent errors in the logs of the services. An application can fail in ways that only
/// its log shows, and the cause of a problem can be in another service's log.
async fn logged_errors(
    client: &Client,
    listed: &ListProblemsResponse,
    tails: &LogTails,
) -> Vec<String> {
    let since = SystemTime::now() - LOG_PERIOD;
    let (searched, skipped) =
        listed.services.split_at(listed.services.len().min(MAX_SEARCHED_LOGS));
    let results = join_all(searched.iter().map(|name| client.logged_errors(name, since))).await;

    let mut lines = Vec::new();
    for (name, errors) in searched.iter().zip(results) {
        // A problem's excerpt already has the errors of its service.
        let mut own =
            listed.problems.iter().filter(|problem| problem.subject() == format!("service {name}"));
        if own.all(|problem| tails.of(problem).is_empty()) {
            match errors {
                Ok(errors) => lines.extend(errors.iter().map(|line| format!("{name} | {line}"))),
                Err(error) => lines.push(format!("{name}: {error}")),
            }
        }
    }

    if !skipped.is_empty() {
        lines.push(format!("not searched: {}", skipped.join(", ")));
    }
    lines
}
