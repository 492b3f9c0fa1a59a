//! `swarmctl stack history`: lists the revisions available to `stack rollback --to`.

use std::time::SystemTime;

use anyhow::Result;
use clap::Args;
use swarm_api::StackRevision;
use swarm_api::stack::gitops::short_commit;
use swarm_docker_types::display::format_ago;
use swarm_rpc::GetStackRequest;

use crate::client::{Client, call};
use crate::output;
use crate::output::listing::{Column, ListFlags, Listing};
use crate::output::record::Record;

const COLUMNS: &[Column] = &[
    ("REVISION", "Revision"),
    ("CREATED", "Created"),
    ("AUTHOR", "Author"),
    ("ACTION", "Action"),
    ("COMMIT", "_Commit"),
    ("RESULT", "Result"),
    ("DURATION", "Duration"),
    ("CHANGED", "Changed"),
    ("REASON", "Reason"),
];

#[derive(Args, Debug)]
pub struct HistoryFlags {
    #[command(flatten)]
    list: ListFlags,
    /// Stack name
    #[arg(value_name = "STACK")]
    stack: String,
}

impl HistoryFlags {
    /// Lists the revisions of the stack, newest first.
    pub async fn run(self, client: &Client) -> Result<()> {
        let request = GetStackRequest { stack: self.stack.clone(), revision: 0 };
        let stack = call!(client, get_stack, request)?;

        let now = SystemTime::now();
        let rows = stack.revisions.iter().rev().map(|revision| row(revision, now)).collect();
        Listing { columns: COLUMNS, rows, quiet_field: "Revision" }.print(&self.list)?;

        let failed = stack.revisions.iter().rfind(|revision| revision.result().is_failure());
        if let Some(revision) =
            failed.filter(|_| !self.list.quiet && self.list.table.is_default_table())
            && let Some(outcome) = &revision.outcome
        {
            let name = format!("revision {}", revision.number);
            crate::view::history::print_log_lines(client, &name, outcome).await;
        }

        if stack.modified
            && let Some(latest) = stack.revisions.last()
        {
            output::diagnostic(format_args!(
                "The stack differs from revision {number}: see 'swarmctl stack diff --from \
                 {number} {}'",
                self.stack,
                number = latest.number
            ));
        }
        Ok(())
    }
}

fn row(revision: &StackRevision, now: SystemTime) -> Record {
    Record::new()
        .set("Revision", revision.number)
        .set("Created", format_ago(revision.created_at.as_ref(), now))
        .set("Author", &revision.author)
        .set("Action", &revision.action)
        .set("Commit", &revision.commit)
        .set("_Commit", short_commit(&revision.commit))
        .set("Changed", &revision.changed)
        .set("Result", revision.result().as_str())
        .set("Reason", revision.reason())
        .set("Verified", revision.outcome.as_ref().map_or("", |outcome| &outcome.verified))
        .set(
            "Duration",
            revision.duration().map(swarm_api::text::duration::format).unwrap_or_default(),
        )
        .set("Images", &revision.images)
        .set("FailedTask", revision.outcome.as_ref().map_or("", |outcome| &outcome.task_id))
}
