//! `swarmctl stack policy`: lists, changes and removes the policies of stacks.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, bail, ensure};
use clap::{Args, Subcommand};
use serde::Serialize;
use swarm_api::stack::policy::PermissionKind;
use swarm_api::stack::quota::{Resource, UNLIMITED};
use swarm_api::text::duration::parse_with_days;
use swarm_api::text::{duration, size};
use swarm_api::{PolicyTransition, StackPolicy, StackQuota, time};
use swarm_rpc::{
    ListStackPoliciesRequest, RemoveStackPolicyRequest, StackPolicyStatus, UpdateStackPolicyRequest,
};
use swarm_spec::resource;

use super::validate_name;
use crate::client::{Client, call};
use crate::output;
use crate::output::listing::{Column, ListFlags, Listing};
use crate::output::record::Record;
use crate::view::inspect::{self, FormatFlags};

/// Time for the tasks of a stack to stop after a confirmation. Nodes kill them after 10 s.
const TRANSITION_TIMEOUT: Duration = Duration::from_secs(90);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

const COLUMNS: &[Column] = &[
    ("STACK", "Stack"),
    ("OPERATORS", "Operators"),
    ("REPLICAS", "Replicas"),
    ("CPUS", "CPUs"),
    ("MEMORY", "Memory"),
    ("OBJECTS", "Objects"),
    ("SIZE", "Size"),
    ("PERMISSIONS", "Permissions"),
];

/// Subcommands of `swarmctl stack policy`.
#[derive(Subcommand, Debug)]
#[command(defer = true)]
pub enum PolicyCommand {
    /// Show the policies of stacks
    Inspect(InspectFlags),
    /// List policies with the usage of their quotas
    #[command(alias = "list")]
    Ls(ListFlags),
    /// Remove the policy of a stack that has no operators
    #[command(alias = "remove")]
    Rm(RmFlags),
    /// Create or change the policy of a stack, keeping what is not specified
    Set(Box<SetFlags>),
}

#[derive(Args, Debug)]
pub struct InspectFlags {
    #[command(flatten)]
    format: FormatFlags,
    /// Stack names
    #[arg(value_name = "STACK", required = true)]
    stacks: Vec<String>,
}

#[derive(Args, Debug)]
pub struct RmFlags {
    /// Trust everything that former operators have written to the stack
    #[arg(long)]
    confirm: bool,
    /// Stack name
    #[arg(value_name = "STACK")]
    stack: String,
}

#[derive(Args, Debug)]
pub struct SetFlags {
    /// Add a permission, such as builds, port=8080, domain=shop.example.com, network=NAME,
    /// secret=NAME or host-access (repeatable)
    #[arg(long, value_name = "PERMISSION", value_delimiter = ',')]
    allow: Vec<String>,
    /// Remove a permission that no service uses (repeatable)
    #[arg(long, value_name = "PERMISSION", value_delimiter = ',')]
    revoke: Vec<String>,
    /// Add a placement constraint to all services, such as node.role==worker (repeatable)
    #[arg(long, value_name = "CONSTRAINT")]
    constraint_add: Vec<String>,
    /// Stop adding a placement constraint (repeatable)
    #[arg(long, value_name = "CONSTRAINT")]
    constraint_rm: Vec<String>,
    /// Require an OCI runtime for all services, such as runsc ("" requires none)
    #[arg(long, value_name = "NAME")]
    runtime: Option<String>,
    /// Age below which backups are never deleted (default: 30d once the stack has had an operator)
    #[arg(long, value_name = "DURATION", value_parser = parse_with_days)]
    min_backup_retention: Option<Duration>,
    /// Maximum number of tasks, or "unlimited"
    #[arg(long, value_name = "N", value_parser = parse_count)]
    replicas: Option<u64>,
    /// Maximum sum of the tasks' CPU limits, or "unlimited"
    #[arg(long, value_name = "CPUS", value_parser = parse_cpu_limit)]
    cpus: Option<u64>,
    /// Maximum sum of the tasks' memory limits, or "unlimited"
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    memory: Option<u64>,
    /// Maximum number of services, networks, secrets and configs, or "unlimited"
    #[arg(long, value_name = "N", value_parser = parse_count)]
    objects: Option<u64>,
    /// Maximum stored size of the stack's objects and tasks, or "unlimited"
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    size: Option<u64>,
    /// With host-access, trust everything that operators have written to the stack
    #[arg(long)]
    confirm: bool,
    /// Stack name
    #[arg(value_name = "STACK")]
    stack: String,
}

impl PolicyCommand {
    /// Runs the subcommand.
    pub async fn run(self, client: &Client) -> Result<()> {
        match self {
            Self::Inspect(flags) => flags.run(client).await,
            Self::Ls(flags) => {
                let rows = list(client).await?.iter().map(row).collect();
                Listing { columns: COLUMNS, rows, quiet_field: "Stack" }.print(&flags)
            }
            Self::Rm(RmFlags { confirm, stack }) => {
                validate_name(&stack)?;
                let request = RemoveStackPolicyRequest { stack: stack.clone(), confirm };
                call!(client, remove_stack_policy, request)?;

                let status = wait_for_transition(client, &stack).await?;
                let is_removed = status.is_none_or(|status| status.built_in);
                ensure!(is_removed, "the policy of stack {stack} was changed before its removal");
                Ok(output::line(stack)?)
            }
            Self::Set(flags) => flags.run(client).await,
        }
    }
}

impl InspectFlags {
    async fn run(self, client: &Client) -> Result<()> {
        let policies = list(client).await?;

        let mut objects = Vec::new();
        let mut errors = Vec::new();
        for stack in &self.stacks {
            match policies.iter().find(|status| status.stack == *stack) {
                Some(status) => objects.push(serde_json::to_value(details(status))?),
                None => {
                    errors.push(anyhow!("stack {stack} has no policy: only admins can write it"))
                }
            }
        }
        inspect::print(&objects, errors, &self.format)
    }
}

impl SetFlags {
    async fn run(self, client: &Client) -> Result<()> {
        validate_name(&self.stack)?;
        let quota = StackQuota {
            replicas: self.replicas,
            nano_cpus: self.cpus,
            memory_bytes: self.memory,
            objects: self.objects,
            size_bytes: self.size,
        };
        let host_access = PermissionKind::HostAccess.as_str();
        let raises_level = self.allow.iter().any(|permission| permission == host_access);
        let request = UpdateStackPolicyRequest {
            stack: self.stack.clone(),
            allow: self.allow,
            revoke: self.revoke,
            add_constraints: self.constraint_add,
            remove_constraints: self.constraint_rm,
            runtime: self.runtime,
            quota: Some(quota),
            min_backup_retention: self.min_backup_retention.map(time::to_proto),
            confirm: self.confirm,
        };
        call!(client, update_stack_policy, request)?;

        if raises_level {
            let status = wait_for_transition(client, &self.stack).await?;
            let policy = status.and_then(|status| status.policy).unwrap_or_default();
            ensure!(policy.has_host_access(), "host access was revoked before it took effect");
        }
        Ok(output::line(self.stack)?)
    }
}

/// Waits until a confirmed change has taken effect, and returns the stack's policy, if it has one.
async fn wait_for_transition(client: &Client, stack: &str) -> Result<Option<StackPolicyStatus>> {
    let deadline = Instant::now() + TRANSITION_TIMEOUT;
    loop {
        let status = list(client).await?.into_iter().find(|status| status.stack == stack);
        let remaining = match &status {
            Some(found) if found.policy.as_ref().is_some_and(StackPolicy::is_confirmed) => {
                found.remaining_tasks.join(", ")
            }
            _ => return Ok(status),
        };

        if Instant::now() >= deadline {
            ensure!(
                !remaining.is_empty(),
                "the change has not taken effect: run 'swarmctl doctor'"
            );
            bail!(
                "stack {stack} stays restricted until {remaining} has stopped: if a node is down, \
                 start it or remove it with 'swarmctl node rm', and the change then takes effect"
            );
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn list(client: &Client) -> Result<Vec<StackPolicyStatus>> {
    Ok(call!(client, list_stack_policies, ListStackPoliciesRequest {})?.policies)
}

/// Formats the usage and the limit of a resource, such as `3/10`.
fn cell(status: &StackPolicyStatus, resource: Resource) -> String {
    let quota = status.quota.clone().unwrap_or_default();
    format!("{}/{}", resource.format(quota.usage(resource)), resource.format(quota.limit(resource)))
}

fn row(status: &StackPolicyStatus) -> Record {
    let permissions = status.policy.as_ref().map(|policy| policy.permissions.join(","));
    Record::new()
        .set("Stack", &status.stack)
        .set("Operators", status.operators.join(","))
        .set("Replicas", cell(status, Resource::Replicas))
        .set("CPUs", cell(status, Resource::Cpu))
        .set("Memory", cell(status, Resource::Memory))
        .set("Objects", cell(status, Resource::Objects))
        .set("Size", cell(status, Resource::SpecBytes))
        .set("Permissions", permissions.unwrap_or_default())
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct PolicyDetails {
    stack: String,
    /// Whether this is the built-in policy of a followed stack.
    built_in: bool,
    operators: Vec<String>,
    had_operators: bool,
    /// The change that has not completed yet, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pending: Option<&'static str>,
    permissions: Vec<String>,
    constraints: Vec<String>,
    #[serde(skip_serializing_if = "String::is_empty")]
    runtime: String,
    min_backup_retention: String,
    /// Usage and limit by resource.
    quota: BTreeMap<&'static str, String>,
}

fn details(status: &StackPolicyStatus) -> PolicyDetails {
    let policy = status.policy.clone().unwrap_or_default();
    PolicyDetails {
        stack: status.stack.clone(),
        built_in: status.built_in,
        operators: status.operators.clone(),
        had_operators: policy.had_operators,
        pending: match policy.transition() {
            PolicyTransition::None => None,
            PolicyTransition::HostAccess => Some("host-access"),
            PolicyTransition::Removal => Some("removal"),
        },
        min_backup_retention: duration::format(policy.backup_retention()),
        permissions: policy.permissions,
        constraints: policy.constraints,
        runtime: policy.runtime,
        quota: Resource::ALL.map(|resource| (resource.name(), cell(status, resource))).into(),
    }
}

fn parse_limit(text: &str, parse: impl Fn(&str) -> Result<i64>) -> Result<u64> {
    if text == "unlimited" { Ok(UNLIMITED) } else { Ok(u64::try_from(parse(text)?)?) }
}

fn parse_count(text: &str) -> Result<u64> {
    parse_limit(text, |text| Ok(text.parse()?))
}

fn parse_cpu_limit(text: &str) -> Result<u64> {
    parse_limit(text, |text| Ok(resource::parse_cpus(text)?))
}

fn parse_size(text: &str) -> Result<u64> {
    parse_limit(text, |text| Ok(size::parse_ram(text)?))
}
