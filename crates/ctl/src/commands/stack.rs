//! `swarmctl stack`: manages stacks. A stack is the set of services, networks, secrets and configs
//! with its namespace label.

mod backup;
pub(super) mod change;
mod clone;
mod config;
pub(super) mod convert;
pub(super) mod deploy;
mod diff;
mod follow;
mod history;
mod inspect;
mod logs;
mod ls;
mod policy;
mod project;
mod ps;
mod rehearse;
mod restore;
mod rm;
mod rollback;
mod services;
mod snapshot;
pub(super) mod stored_variables;
mod sync;
pub(super) mod variables;

use anyhow::{Result, anyhow, bail};
use clap::Subcommand;
use clap::builder::RangedU64ValueParser;
use swarm_api::Service;
use swarm_api::object::Stored;
use swarm_compose::NAMESPACE_LABEL;

use crate::client::Client;
use crate::commands::service::print_warnings;
use crate::error::join_errors;

/// Subcommands of `swarmctl stack`.
#[derive(Subcommand, Debug)]
#[command(defer = true)]
pub enum StackCommand {
    /// Create and list the backups of a whole stack
    #[command(subcommand)]
    Backup(backup::BackupCommand),
    /// Output the final Compose file, after merging and interpolation
    Config(config::ConfigFlags),
    /// Deploy an isolated copy of a stack and its data under another name
    Clone(Box<clone::CloneFlags>),
    /// Convert an untrusted Compose file to an encoded stack spec
    #[cfg(target_os = "linux")]
    #[command(hide = true)]
    Convert(convert::ConvertFlags),
    /// Create or update a stack from Compose files
    #[command(alias = "up")]
    Deploy(deploy::DeployFlags),
    /// Show the fields that differ between two revisions of a stack
    Diff(diff::DiffFlags),
    /// Keep a stack in sync with a Git repository, replacing the options of an earlier call
    Follow(Box<follow::FollowFlags>),
    /// List a stack's revisions
    History(history::HistoryFlags),
    /// Show the objects and Compose files of stacks
    Inspect(inspect::InspectFlags),
    /// Show logs from all of a stack's services
    Logs(logs::LogsFlags),
    /// List stacks
    #[command(alias = "list")]
    Ls(ls::LsFlags),
    /// Manage the permissions and quotas of stacks that operators or repositories write
    #[command(subcommand)]
    Policy(policy::PolicyCommand),
    /// List a stack's tasks
    Ps(ps::PsFlags),
    /// Restore a stack with its data from a backup, under its own or a new name
    Restore(Box<restore::RestoreFlags>),
    /// Resume following a repository, and deploy its latest commit
    Resume(sync::SyncFlags),
    /// Remove stacks
    #[command(aliases = ["remove", "down"])]
    Rm(rm::RmFlags),
    /// Restore an earlier revision of a stack, including its configs and secrets
    Rollback(rollback::RollbackFlags),
    /// List a stack's services
    Services(services::ServicesFlags),
    /// Manage the snapshots from which 'stack rollback --data' restores a stack
    #[command(subcommand)]
    Snapshot(snapshot::SnapshotCommand),
    /// Pause following a repository
    Suspend(sync::StopFlags),
    /// Deploy the latest commit of a followed stack now, even if it was already applied or has
    /// failed
    Sync(sync::SyncFlags),
    /// Stop following a repository, and leave the stack running
    Unfollow(sync::StopFlags),
    /// List, set or remove the variables that the web UI and Git syncs substitute in Compose files
    Variables(variables::VariablesFlags),
}

impl StackCommand {
    /// Runs the subcommand.
    pub async fn run(self, client: &Client) -> Result<()> {
        match self {
            Self::Backup(command) => command.run(client).await,
            Self::Config(flags) => flags.run().await,
            #[cfg(target_os = "linux")]
            Self::Convert(flags) => flags.run().await,
            Self::Clone(flags) => flags.run(client).await,
            Self::Deploy(flags) => flags.run(client).await,
            Self::Diff(flags) => flags.run(client).await,
            Self::Follow(flags) => flags.run(client).await,
            Self::History(flags) => flags.run(client).await,
            Self::Inspect(flags) => flags.run(client).await,
            Self::Logs(flags) => flags.run(client).await,
            Self::Ls(flags) => flags.run(client).await,
            Self::Policy(command) => command.run(client).await,
            Self::Ps(flags) => flags.run(client).await,
            Self::Restore(flags) => flags.run(client).await,
            Self::Resume(flags) => flags.resume(client).await,
            Self::Rm(flags) => flags.run(client).await,
            Self::Rollback(flags) => flags.run(client).await,
            Self::Services(flags) => flags.run(client).await,
            Self::Snapshot(command) => command.run(client).await,
            Self::Suspend(flags) => flags.suspend(client).await,
            Self::Sync(flags) => flags.sync(client).await,
            Self::Unfollow(flags) => flags.unfollow(client).await,
            Self::Variables(flags) => flags.run(client).await,
        }
    }
}

fn validate_name(stack: &str) -> Result<()> {
    let invalid = stack.trim().is_empty() || stack.contains(['\'', '"']);
    if invalid || swarm_api::name::validate_service(stack).is_err() {
        bail!("invalid stack name: \"{stack}\"");
    }
    Ok(())
}

/// Returns the parser for revision numbers, which start at 1.
fn revision_parser() -> RangedU64ValueParser {
    RangedU64ValueParser::new().range(1..)
}

/// Returns the name of the stack that `object` belongs to.
fn stack_name<T: Stored>(object: &T) -> Option<&str> {
    object.labels()?.get(NAMESPACE_LABEL).map(String::as_str)
}

/// Lists the services of `stack`.
async fn list_stack_services(client: &Client, stack: &str) -> Result<Vec<Service>> {
    let services = swarm_client::stack::list_services(client, stack).await;
    services.map_err(|error| client.convert_error(error))
}

/// Prints Compose file warnings, or returns them as errors if `strict` is set.
fn report_warnings(warnings: &[String], strict: bool) -> Result<()> {
    if strict {
        return join_errors(warnings.iter().map(|warning| anyhow!("{warning}")).collect());
    }
    print_warnings(warnings);
    Ok(())
}
