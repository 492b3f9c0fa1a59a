//! `swarmctl stack rollback`.

use std::time::SystemTime;

use anyhow::{Context, Result, bail};
use clap::Args;
use swarm_api::SnapshotRef;
use swarm_api::id::short;
use swarm_api::snapshot_ref::Cause;
use swarm_client::stack::StackChange;
use swarm_docker_types::display::format_ago;
use swarm_rpc::stack_snapshot::State;
use swarm_rpc::{GetStackRequest, RollbackStackRequest};

use super::change::ChangeFlags;
use super::{revision_parser, snapshot};
use crate::client::{Client, call};
use crate::input::accept::AcceptFlag;
use crate::{input, output};

#[derive(Args, Debug)]
pub struct RollbackFlags {
    /// Revision to restore, as listed by 'stack history' (default: the last one that worked)
    #[arg(long, value_name = "REVISION", value_parser = revision_parser())]
    to: Option<u64>,
    /// Restore the volumes and the services of a snapshot. The current data becomes a new snapshot
    #[arg(long, conflicts_with = "to")]
    data: bool,
    /// Snapshot for --data, as listed by 'stack snapshot ls' (default: the latest)
    #[arg(long, value_name = "ID", requires = "data")]
    snapshot: Option<String>,
    /// Skip the confirmation prompt of --data
    #[arg(short, long, requires = "data")]
    yes: bool,
    /// Also restore the data of secrets that 'secret update' has replaced
    #[arg(long)]
    restore_secrets: bool,
    #[command(flatten)]
    change: ChangeFlags,
    #[command(flatten)]
    accept: AcceptFlag,
    /// Stack name
    #[arg(value_name = "STACK")]
    stack: String,
}

impl RollbackFlags {
    /// Restores the revision and waits for the services to converge.
    pub async fn run(self, client: &Client) -> Result<()> {
        let client = &self.accept.apply_to(client);
        let mut snapshot = SnapshotRef::default();
        if self.data {
            snapshot = self.select_snapshot(client).await?;
            let is_confirmed = self.yes
                || self.change.dry_run
                || input::confirm_with_hint(&describe_loss(&snapshot), "--yes").await?;
            if !is_confirmed {
                bail!("the rollback was canceled");
            }
        }

        let request = RollbackStackRequest {
            snapshot: snapshot.id,
            stack: self.stack,
            revision: self.to.unwrap_or(0),
            restore_secrets: self.restore_secrets,
            ..Default::default()
        };
        self.change.run(client, StackChange::Rollback(request)).await
    }

    /// Returns the snapshot that the flags name, or else the latest one that has been taken.
    async fn select_snapshot(&self, client: &Client) -> Result<SnapshotRef> {
        let stack = &self.stack;
        let listed = snapshot::ls::fetch(client, stack).await?.into_iter();
        let taken = listed.filter(|listed| listed.state() != State::Taking);
        let mut snapshots: Vec<SnapshotRef> = taken.filter_map(|listed| listed.snapshot).collect();

        let Some(prefix) = &self.snapshot else {
            check_latest(client, stack, &snapshots).await?;
            return snapshots.pop().with_context(|| {
                format!(
                    "stack {stack} has no snapshot: to get one before each update, add \
                     'x-snapshots: 3' to its Compose file"
                )
            });
        };
        snapshots.retain(|snapshot| !prefix.is_empty() && snapshot.id.starts_with(prefix));
        if snapshots.len() != 1 {
            bail!(
                "{prefix:?} does not select one snapshot: see 'swarmctl stack snapshot ls {stack}'"
            );
        }
        Ok(snapshots.remove(0))
    }
}

/// Fails if the latest snapshot may have the damage of a failed update, and an earlier one has not. Only
/// the user knows whether the writes in between are of more value.
async fn check_latest(client: &Client, stack: &str, snapshots: &[SnapshotRef]) -> Result<()> {
    let Some((latest, earlier @ [_, ..])) = snapshots.split_last() else { return Ok(()) };
    let request = GetStackRequest { stack: stack.to_owned(), revision: 0 };
    let revisions = call!(client, get_stack, request)?.revisions;
    let has_worked = |snapshot: &SnapshotRef| {
        revisions.iter().any(|r| r.number == snapshot.revision && r.result().has_worked())
    };

    if latest.cause() == Cause::Update
        && !has_worked(latest)
        && let Some(good) = earlier.iter().rfind(|snapshot| has_worked(snapshot))
    {
        bail!(
            "the latest snapshot is from revision {}, which has not worked: add '--snapshot {}' for \
             the data of revision {}, or '--snapshot {}' for the latest data",
            latest.revision,
            short(&good.id),
            good.revision,
            short(&latest.id)
        );
    }
    Ok(())
}

fn describe_loss(snapshot: &SnapshotRef) -> String {
    let SnapshotRef { id, stack, revision, captured_at, .. } = snapshot;
    format!(
        "Stack {stack} will restart with the code and the data of snapshot {}, from revision \
         {revision}. All writes since {} ({}) will be set aside in a new snapshot",
        short(id),
        output::format_time(captured_at.map_or(0, |time| time.seconds)),
        format_ago(captured_at.as_ref(), SystemTime::now()).to_lowercase()
    )
}
