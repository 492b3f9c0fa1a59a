//! `swarmctl stack ls`.

use anyhow::Result;
use clap::Args;
use swarm_api::stack::gitops::short_commit;
use swarm_docker_types::time::rfc3339;
use swarm_rpc::{ListStacksRequest, StackSummary};

use crate::client::{Client, call};
use crate::natural_sort::natural_cmp;
use crate::output::format_time;
use crate::output::listing::{Column, ListFlags, Listing};
use crate::output::record::Record;

/// Further columns if any stack is a clone.
const CLONE_COLUMNS: &[Column] = &[("CLONE OF", "CloneOf"), ("EXPIRES", "_Expires")];
/// Further columns if any stack follows a repository.
const SYNC_COLUMNS: &[Column] = &[("SYNC", "Sync"), ("COMMIT", "_Commit"), ("DRIFT", "_Drift")];
const COLUMNS: &[Column] = &[("NAME", "Name"), ("SERVICES", "Services"), ("DEPLOYMENT", "Result")];

#[derive(Args, Debug)]
pub struct LsFlags {
    /// Also list the removed stacks whose data is kept
    #[arg(short, long)]
    all: bool,
    #[command(flatten)]
    list: ListFlags,
}

impl LsFlags {
    /// Lists stacks.
    pub async fn run(self, client: &Client) -> Result<()> {
        let mut stacks = call!(client, list_stacks, ListStacksRequest::default())?.stacks;
        stacks.retain(|stack| self.all || !stack.is_removed);
        stacks.sort_by(|a, b| natural_cmp(&a.name, &b.name));

        let is_any_followed = stacks.iter().any(|stack| stack.follow.is_some());
        let is_any_clone = stacks.iter().any(|stack| stack.clone_state.is_some());
        let columns = [
            COLUMNS,
            if is_any_followed { SYNC_COLUMNS } else { &[] },
            if is_any_clone { CLONE_COLUMNS } else { &[] },
        ]
        .concat();

        let rows = stacks.into_iter().map(row).collect();
        Listing { columns: columns.leak(), rows, quiet_field: "Name" }.print(&self.list)
    }
}

fn row(stack: StackSummary) -> Record {
    let StackSummary { name, services, revision, follow, drifted, latest, is_removed, clone_state } =
        stack;
    let clone = clone_state.unwrap_or_default();
    let expires_at = clone.expires_at.map(|time| rfc3339(Some(&time))).unwrap_or_default();
    let expires = match clone.expires_at.map(|time| time.seconds) {
        None => String::new(),
        // A removal sets the time to the epoch.
        Some(0) => "now".to_owned(),
        Some(seconds) => format_time(seconds),
    };
    let latest = latest.unwrap_or_default();
    let state = follow.as_ref().map_or("", |follow| follow.state().as_str());
    let status = follow.and_then(|follow| follow.status).unwrap_or_default();
    let drift = if status.applied_commit.is_empty() {
        ""
    } else if drifted {
        "yes"
    } else {
        "no"
    };

    Record::new()
        .set("Name", name)
        .set("Services", services.to_string())
        .set("Revision", revision)
        .set("Result", if is_removed { "removed" } else { latest.result().as_str() })
        .set("Reason", latest.reason())
        .set("Sync", state)
        .set("Commit", &status.applied_commit)
        .set("Drifted", drifted)
        .set("Error", status.problem().unwrap_or_default())
        .set("CloneOf", clone.source())
        .set("ExpiresAt", expires_at)
        .set("_Expires", expires)
        .set("_Commit", short_commit(&status.applied_commit))
        .set("_Drift", drift)
}
