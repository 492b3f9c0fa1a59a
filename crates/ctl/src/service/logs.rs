//! `swarmctl service logs`: shows the output of a service's tasks, or of one task, from all nodes: whole lines, ordered by
//! time.
//!
//! [`reading`] reads and shows it, also for `stack logs`; [`names`] says whose a line is, and [`lines`] puts them in order.

mod buffer;
mod prefix;
mod reader;

use std::time::SystemTime;

use anyhow::{Result, bail};
use clap::Args;
use swarm_api::{GetTaskRequest, LogOptions, LogSelector, Service, TaskSpec};

use super::find;
use crate::age::parse_since;
use crate::client::{Client, call};
use crate::error::is_not_found;

pub use reader::{LogSource, read};

/// Flags of `service logs`.
#[derive(Args, Debug, Default)]
pub struct LogsFlags {
    #[command(flatten)]
    pub read: ReadFlags,
    /// Service or task
    #[arg(value_name = "SERVICE|TASK")]
    pub reference: String,
}

/// Which lines are read, and how they are shown.
#[derive(Args, Debug, Default)]
pub struct ReadFlags {
    /// Go on with what is written from now on
    #[arg(short, long)]
    pub follow: bool,
    /// Only from a time (2026-01-02T15:04:05Z) or age (10m) on
    #[arg(long, value_name = "TIME")]
    pub since: Option<String>,
    /// Number of last lines per task, or "all"
    #[arg(short = 'n', long, default_value = "all", value_name = "N")]
    pub tail: String,
    /// Also of tasks in whose place others are by now
    #[arg(short, long)]
    all: bool,
    /// Show when each line was written
    #[arg(short, long)]
    pub timestamps: bool,
    /// Show ids in place of names
    #[arg(long)]
    no_resolve: bool,
    /// Show ids in full
    #[arg(long)]
    no_trunc: bool,
    /// Leave task ids out
    #[arg(long)]
    no_task_ids: bool,
    /// Show only what was written
    #[arg(long)]
    pub raw: bool,
    #[arg(long, hide = true)]
    details: bool,
}

impl ReadFlags {
    /// What the managers are asked for.
    pub fn options(&self) -> Result<LogOptions> {
        crate::error::reject_unsupported("--details", self.details)?;
        let tail = match self.tail.as_str() {
            "all" => -1,
            number => match number.parse::<i64>() {
                Ok(lines) => lines,
                Err(_) => bail!("invalid --tail \"{number}\": use a number or \"all\""),
            },
        };
        let now = SystemTime::now();
        let since = self.since.as_deref().map(|text| parse_since(text, now)).transpose()?;
        let (follow, include_replaced) = (self.follow, self.all);
        Ok(LogOptions { follow, tail, since, include_replaced, ..LogOptions::default() })
    }
}

impl LogsFlags {
    /// Shows the logs, and reports on stderr which could not be read.
    pub async fn run(self, client: &Client) -> Result<()> {
        let options = self.read.options()?;
        let (selector, tty) = select(client, &self.reference).await?;
        if tty && !self.read.raw {
            bail!("tty service logs only supported with --raw");
        }
        read(client, &self.read, options, LogSource { selector, ..LogSource::default() }).await
    }
}

/// Whether the tasks of a service have a terminal.
pub fn has_tty(service: &Service) -> bool {
    is_tty(service.task_spec())
}

fn is_tty(task: Option<&TaskSpec>) -> bool {
    task.and_then(|task| task.container.as_ref()).is_some_and(|container| container.tty)
}

/// The tasks to read, and whether they have a terminal.
async fn select(client: &Client, reference: &str) -> Result<(LogSelector, bool)> {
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
            Ok((selector, is_tty(task.spec.as_deref())))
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
        let tail = |t: &str| ReadFlags { tail: t.into(), ..ReadFlags::default() }.options();
        assert_eq!(tail("all").unwrap().tail, -1);
        assert_eq!(tail("5").unwrap().tail, 5);
        assert!(tail("x").is_err());
    }
}
