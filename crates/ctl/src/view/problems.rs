//! The one format of a problem: its cause, the last log lines of its task, and its remedy.

use std::collections::BTreeMap;
use std::slice;

use futures::future::join_all;
use swarm_api::Problem;
use tokio::time::{Instant, timeout_at};

use crate::client::Client;

/// Maximum number of tasks whose logs are read for one report.
const MAX_TASKS: usize = 20;

/// The last log lines of the tasks that problems refer to, by task ID.
#[derive(Debug, Default)]
pub struct LogTails(BTreeMap<String, Vec<String>>);

impl LogTails {
    /// Reads the logs concurrently.
    pub async fn read(client: &Client, problems: &[Problem]) -> Self {
        let ids = problems.iter().map(|problem| &problem.task_id).filter(|id| !id.is_empty());
        let reads = ids.take(MAX_TASKS).map(|id| async move {
            let lines = client.last_log_lines(id).await;
            (id.clone(), lines)
        });
        Self(join_all(reads).await.into_iter().collect())
    }

    /// Like [`Self::read`], but omits each log that has not been read by `deadline`.
    pub async fn read_until(client: &Client, problems: &[Problem], deadline: Instant) -> Self {
        let with_task = problems.iter().filter(|problem| !problem.task_id.is_empty());
        let reads = with_task
            .take(MAX_TASKS)
            .map(|problem| timeout_at(deadline, Self::read(client, slice::from_ref(problem))));

        let finished = join_all(reads).await.into_iter().flatten();
        Self(finished.flat_map(|tails| tails.0).collect())
    }

    /// Returns the lines that belong to `problem`.
    pub fn of(&self, problem: &Problem) -> &[String] {
        self.0.get(&problem.task_id).map_or(&[], Vec::as_slice)
    }

    /// Formats a problem, indented by two spaces.
    pub fn format(&self, problem: &Problem) -> String {
        format!("  {}: {}\n{}", problem.subject(), problem.cause, self.format_details(problem))
    }

    /// Formats the log lines and the remedy of a problem whose cause was printed.
    pub fn format_details(&self, problem: &Problem) -> String {
        let lines: String = self.of(problem).iter().map(|line| format!("    | {line}\n")).collect();
        format!("{lines}    {}", problem.remedy)
    }
}
