//! Submits a deployment or rollback, and formats its result.

use anyhow::Result;
use clap::Args;
use swarm_api::{ChangeAction, Kind, ObjectChange};
use swarm_client::rollout::WaitTarget;
use swarm_client::stack::StackChange;
use swarm_rpc::{AppliedService, StackResult};

use super::diff::format_changes;
use crate::client::Client;
use crate::commands::service::print_warnings;
use crate::output;
use crate::view::dry_run;
use crate::view::progress::{self, TimeoutFlag};

// Options shared by `stack deploy` and `stack rollback`.
#[derive(Args, Debug)]
pub struct ChangeFlags {
    /// Show the changed fields, task placement and scheduling errors without applying any changes
    #[arg(long)]
    pub dry_run: bool,
    /// Return without waiting for the tasks to converge
    #[arg(short, long, num_args = 0..=1, default_missing_value = "true", require_equals = true)]
    #[arg(value_name = "true|false")]
    detach: Option<bool>,
    #[command(flatten)]
    timeout: TimeoutFlag,
    /// Suppress progress output
    #[arg(short, long)]
    pub quiet: bool,
}

impl ChangeFlags {
    /// Returns the options of a command that always commits its change, and waits for it.
    pub fn waiting(timeout: TimeoutFlag) -> Self {
        Self { dry_run: false, detach: None, timeout, quiet: false }
    }

    /// Submits the change and waits for the services to converge.
    pub async fn run(self, client: &Client, change: StackChange) -> Result<()> {
        let deployed_stack = match &change {
            StackChange::Deploy(request) => request.spec.as_ref().map(|spec| spec.name.clone()),
            StackChange::Rollback(_) => None,
        };

        let stack = match &change {
            StackChange::Deploy(_) => deployed_stack.clone().unwrap_or_default(),
            StackChange::Rollback(request) => request.stack.clone(),
        };

        let (text, result) = submit(client, change, self.dry_run).await?;
        output::multiline(&text)?;
        print_warnings(&result.warnings);
        self.wait(client, &stack, deployed_stack, &result).await
    }

    /// Prints the result of a deployment that has been committed, and waits for its services.
    pub async fn finish(self, client: &Client, stack: &str, result: &StackResult) -> Result<()> {
        output::multiline(&format_result(result))?;
        print_warnings(&result.warnings);
        self.wait(client, stack, Some(stack.to_owned()), result).await
    }

    async fn wait(
        self,
        client: &Client,
        stack: &str,
        deployed_stack: Option<String>,
        result: &StackResult,
    ) -> Result<()> {
        if self.dry_run || self.detach.unwrap_or(false) || result.services.is_empty() {
            return Ok(());
        }

        let mut targets: Vec<WaitTarget> = result.services.iter().map(wait_target).collect();
        for target in &mut targets {
            target.deployed_stack.clone_from(&deployed_stack);
        }
        let options = self.timeout.to_wait_options(self.quiet).confirm_by_name();
        progress::wait_for_stack(client, stack, result.revision, targets, options).await
    }
}

fn wait_target(service: &AppliedService) -> WaitTarget {
    match service.action {
        Some(_) => WaitTarget::converge(&service.id, &service.name),
        None => WaitTarget::already_running(&service.id, &service.name),
    }
}

/// Commits or simulates the change. Returns its description and its result.
async fn submit(
    client: &Client,
    change: StackChange,
    is_dry_run: bool,
) -> Result<(String, StackResult)> {
    if is_dry_run {
        let mut response =
            change.simulate(client).await.map_err(|error| client.convert_error(error))?;
        let result = response.stack.take().unwrap_or_default();
        let text = format_changes(&result.changes) + "\n" + &dry_run::format_result(response);
        return Ok((text, result));
    }

    let result = change.commit(client).await.map_err(|error| client.convert_error(error))?;
    Ok((format_result(&result), result))
}

/// Formats a committed change in the style of `docker stack deploy`.
pub fn format_action(change: &ObjectChange) -> String {
    let verb = match change.action() {
        ChangeAction::Created => "Creating",
        ChangeAction::Updated => "Updating",
        ChangeAction::Removed => "Removing",
    };
    format!("{verb} {} {}", change.noun(), change.name)
}

fn format_result(result: &StackResult) -> String {
    let mut lines = Vec::new();

    // The declared services are listed below, whether or not they changed.
    for change in &result.changes {
        if change.kind() != Kind::Service || change.action() == ChangeAction::Removed {
            lines.push(format_action(change));
        }
    }

    for service in &result.services {
        let AppliedService { id, name, action } = service;
        lines.push(if action.is_none() {
            format!("Service {name} is unchanged")
        } else if service.action() == ChangeAction::Created {
            format!("Creating service {name}")
        } else {
            format!("Updating service {name} (id: {id})")
        });
    }

    lines.push(format!("The stack is at revision {}", result.revision));
    lines.join("\n") + "\n"
}
