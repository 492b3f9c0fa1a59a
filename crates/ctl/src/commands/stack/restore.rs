//! `swarmctl stack restore`: downloads a backup as a snapshot, and rolls the stack back to it.

use anyhow::{Result, bail};
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use swarm_api::CloneSpec;
use swarm_api::id::short;
use swarm_client::stack::StackChange;
use swarm_rpc::{ImportStackBackupRequest, ListStacksRequest, RollbackStackRequest};

use super::backup::LocationFlags;
use super::change::ChangeFlags;
use super::clone::CloneOptions;
use crate::client::{Client, call};
use crate::input::accept::AcceptFlag;
use crate::view::progress::TimeoutFlag;
use crate::{input, output};

#[derive(Args, Debug)]
pub struct RestoreFlags {
    /// ID of the backup, as listed by 'stack backup ls' (default: the latest backup)
    #[arg(long, value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
    backup: Option<String>,
    /// Restore into a new clone with this name, which --ttl, --host, --sign-in and --allow configure
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    to: Option<String>,
    #[command(flatten)]
    clone: CloneOptions,
    /// Skip the confirmation prompt for replacing an existing stack
    #[arg(short, long)]
    yes: bool,
    /// Also restore the data of secrets that 'secret update' has replaced
    #[arg(long)]
    restore_secrets: bool,
    #[command(flatten)]
    timeout: TimeoutFlag,
    #[command(flatten)]
    accept: AcceptFlag,
    #[command(flatten)]
    location: LocationFlags,
}

impl RestoreFlags {
    /// Restores the backup and waits for the services to converge.
    pub async fn run(self, client: &Client) -> Result<()> {
        let client = &self.accept.apply_to(client);
        let LocationFlags { target, stack } = self.location;
        let to = self.to.filter(|to| *to != stack);
        let clone_spec = Some(self.clone.to_spec()).filter(|spec| *spec != CloneSpec::default());
        if let Some(name) = &to {
            output::diagnostic(format_args!(
                "{name} will be a clone: it has no routes, published ports, outbound connections, \
                 schedules or backups, except for those of --host and --allow"
            ));
        } else if clone_spec.is_some() {
            bail!("--ttl, --host, --sign-in and --allow require another name in --to");
        } else if !self.yes {
            confirm_replacement(client, &stack).await?;
        }

        let request = ImportStackBackupRequest {
            stack,
            target: target.unwrap_or_default(),
            backup_id: self.backup.unwrap_or_default(),
            to: to.unwrap_or_default(),
            clone_spec,
        };
        let reader = client.with_repository_timeout();
        let response = call!(reader, import_stack_backup, request)?;

        // If the rollback fails, the user needs the ID to repeat it without another download.
        let snapshot = response.snapshot.unwrap_or_default();
        output::line(format!(
            "Downloaded the data of {} as snapshot {}",
            output::format_time(snapshot.captured_at.unwrap_or_default().seconds),
            short(&snapshot.id)
        ))?;

        let request = RollbackStackRequest {
            stack: snapshot.stack,
            snapshot: snapshot.id,
            restore_secrets: self.restore_secrets,
            ..Default::default()
        };
        ChangeFlags::waiting(self.timeout).run(client, StackChange::Rollback(request)).await
    }
}

/// Asks whether to replace the stack, if it exists.
async fn confirm_replacement(client: &Client, stack: &str) -> Result<()> {
    let stacks = call!(client, list_stacks, ListStacksRequest::default())?.stacks;
    if stacks.iter().all(|existing| existing.name != stack) {
        return Ok(());
    }

    let warning = format!(
        "Stack {stack} will restart with the code and the data of the backup. Its current data will \
         be set aside in a new snapshot"
    );
    if !input::confirm_with_hint(&warning, "--yes").await? {
        bail!("the restore was canceled");
    }
    Ok(())
}
