//! `swarmctl service logs`: prints the logs of a service or task from all nodes, as complete lines
//! in timestamp order.
//!
//! `reader` streams and prints the logs (also for `stack logs`), `prefix` formats the task and node
//! names, `buffer` reorders the lines, and `writer` writes them in batches.

mod buffer;
mod prefix;
mod reader;
mod writer;

use std::time::SystemTime;

use anyhow::{Result, bail};
use clap::Args;
use swarm_api::{Service, TaskSpec};
use swarm_rpc::{GetTaskRequest, LogOptions, LogSelector};

use super::find;
use crate::client::{Client, call};
use crate::error::is_not_found;
use crate::input::time::parse_since;

pub use reader::{LogSource, print_logs};

#[derive(Args, Debug, Default)]
pub struct LogsFlags {
    #[command(flatten)]
    pub read: ReadFlags,
    /// Service or task (name or ID)
    #[arg(value_name = "SERVICE|TASK")]
    pub reference: String,
}

// Options that select and format log lines.
#[derive(Args, Debug, Default)]
pub struct ReadFlags {
    /// Follow log output
    #[arg(short, long)]
    pub follow: bool,
    /// Show logs since a timestamp (e.g., 2026-01-02T15:04:05Z) or relative time (e.g., 10m)
    #[arg(long, value_name = "TIME")]
    pub since: Option<String>,
    /// Show logs up to a timestamp or relative time
    #[arg(long, value_name = "TIME")]
    pub until: Option<String>,
    /// Only show lines that contain this text, in any case
    #[arg(long, value_name = "TEXT")]
    pub search: Option<String>,
    /// Only show the last N lines of each log, or "all"
    #[arg(short = 'n', long, default_value = "all", value_name = "N")]
    pub tail: String,
    /// Show timestamps
    #[arg(short, long)]
    pub timestamps: bool,
    /// Show IDs instead of names
    #[arg(long)]
    no_resolve: bool,
    /// Do not truncate output
    #[arg(long)]
    no_trunc: bool,
    /// Omit task IDs from the line prefix
    #[arg(long)]
    no_task_ids: bool,
    /// Do not prefix lines with task and node names
    #[arg(long)]
    pub raw: bool,
    /// Show the attributes that the log options select
    #[arg(long)]
    pub details: bool,
}

impl ReadFlags {
    /// Converts the options to the `LogOptions` of a request.
    pub fn to_log_options(&self) -> Result<LogOptions> {
        if self.follow && self.until.is_some() {
            bail!("--follow works with --until only for standalone containers: omit one of them");
        }

        let tail = match self.tail.as_str() {
            "all" => -1,
            number => match number.parse::<i64>() {
                Ok(lines) => lines,
                Err(_) => bail!("invalid --tail \"{number}\": expected a number or \"all\""),
            },
        };

        let now = SystemTime::now();
        let since = self.since.as_deref().map(|text| parse_since(text, now)).transpose()?;
        let until = self.until.as_deref().map(|text| parse_since(text, now)).transpose()?;

        Ok(LogOptions {
            follow: self.follow,
            tail,
            since,
            until,
            search: self.search.clone().unwrap_or_default(),
            include_replaced: true,
            include_deleted: true,
            details: self.details,
            ..LogOptions::default()
        })
    }
}

impl LogsFlags {
    /// Prints the logs. Read errors are reported on stderr.
    pub async fn run(self, client: &Client) -> Result<()> {
        let options = self.read.to_log_options()?;
        let (selector, tty) = resolve_selector(client, &self.reference).await?;
        if tty && !self.read.raw {
            bail!("tty service logs only supported with --raw");
        }
        print_logs(client, &self.read, options, LogSource { selector, ..LogSource::default() })
            .await
    }
}

/// Returns whether the tasks of the service have a TTY.
pub fn has_tty(service: &Service) -> bool {
    task_has_tty(service.task_spec())
}

fn task_has_tty(task: Option<&TaskSpec>) -> bool {
    task.and_then(|task| task.container.as_ref()).is_some_and(|container| container.tty)
}

/// Resolves `reference` to a log selector. Also returns whether the selected tasks have a TTY.
async fn resolve_selector(client: &Client, reference: &str) -> Result<(LogSelector, bool)> {
    match find(client, reference).await {
        Ok(service) => {
            let tty = has_tty(&service);
            let selector = LogSelector { service_ids: vec![service.id], ..LogSelector::default() };
            return Ok((selector, tty));
        }
        Err(error) if is_not_found(&error) => {}
        Err(error) => return Err(error),
    }

    match call!(client, get_task, GetTaskRequest { task: reference.to_owned() }) {
        Ok(response) => {
            let task = response.task.unwrap_or_default();
            let selector = LogSelector { task_ids: vec![task.id], ..LogSelector::default() };
            Ok((selector, task_has_tty(task.spec.as_deref())))
        }
        Err(error) if is_not_found(&error) => bail!("no such task or service: {reference}"),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tail_accepts_number_or_all() {
        let tail = |t: &str| ReadFlags { tail: t.into(), ..ReadFlags::default() }.to_log_options();
        assert_eq!(tail("all").unwrap().tail, -1);
        assert_eq!(tail("5").unwrap().tail, 5);
        assert!(tail("x").is_err());
    }
}
