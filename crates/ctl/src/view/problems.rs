//! The one format of a problem: its cause, the last log lines of its task, and its remedy.

use std::collections::BTreeMap;

use futures::future::join_all;
use swarm_api::Problem;
use swarm_client::log_tail::{LogUnavailable, MAX_READ_TIME};
use tokio::time::Instant;

use crate::client::Client;

/// Maximum number of tasks whose logs are read for one report.
const MAX_TASKS: usize = 20;

/// The last log lines of the tasks that problems refer to, by task ID.
#[derive(Debug, Default)]
pub struct LogTails(BTreeMap<String, Result<Vec<String>, LogUnavailable>>);

impl LogTails {
    /// Reads the logs concurrently.
    pub async fn read(client: &Client, problems: &[Problem]) -> Self {
        Self::read_until(client, problems, Instant::now() + MAX_READ_TIME).await
    }

    /// Like [`Self::read`], but gives up on each log that has not been read by `deadline`.
    pub async fn read_until(client: &Client, problems: &[Problem], deadline: Instant) -> Self {
        let mut tails = BTreeMap::new();
        let mut reads = Vec::new();
        for id in problems.iter().map(|problem| &problem.task_id).filter(|id| !id.is_empty()) {
            // The entry of a log beyond the limit stays as it is.
            let is_new = tails.insert(id.clone(), Err(LogUnavailable)).is_none();
            if is_new && reads.len() < MAX_TASKS {
                reads.push(async move { (id.clone(), client.failure_lines(id, deadline).await) });
            }
        }

        tails.extend(join_all(reads).await);
        Self(tails)
    }

    /// Returns the lines that belong to `problem`.
    pub fn of(&self, problem: &Problem) -> &[String] {
        match self.0.get(&problem.task_id) {
            Some(Ok(lines)) => lines,
            Some(Err(_)) | None => &[],
        }
    }

    /// Formats a problem, indented by two spaces.
    pub fn format(&self, problem: &Problem) -> String {
        format!("  {}: {}\n{}", problem.subject(), problem.cause, self.format_details(problem))
    }

    /// Formats the log lines and the remedy of a problem whose cause was printed.
    pub fn format_details(&self, problem: &Problem) -> String {
        let id = &problem.task_id;
        let lines = match self.0.get(id) {
            Some(Err(error)) => format!("    ({error}: try 'swarmctl service logs {id}')\n"),
            _ => self.of(problem).iter().map(|line| format!("    | {line}\n")).collect(),
        };
        format!("{lines}    {}", problem.remedy)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_log_differs_from_an_empty_one() {
        let problem = Problem { task_id: "t".into(), remedy: "fix".into(), ..Problem::default() };
        let details = |result| LogTails([("t".to_owned(), result)].into()).format_details(&problem);

        assert_eq!(details(Ok(Vec::new())), "    fix");
        assert_eq!(
            details(Err(LogUnavailable)),
            "    (the log lines could not be read: try 'swarmctl service logs t')\n    fix"
        );
    }
}
