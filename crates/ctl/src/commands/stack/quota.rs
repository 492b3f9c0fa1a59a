//! `swarmctl stack quota`: lists, sets and removes resource quotas for operators.

use anyhow::Result;
use clap::{ArgGroup, Args, Subcommand};
use swarm_api::quota::{Resource, UNLIMITED};
use swarm_api::{StackQuota, StackQuotaStatus, size};
use swarm_rpc::{ListStackQuotasRequest, RemoveStackQuotaRequest, SetStackQuotaRequest};
use swarm_spec::resource;

use super::validate_name;
use crate::client::{Client, call};
use crate::output;
use crate::output::listing::{Column, ListFlags, Listing};
use crate::output::record::Record;

const COLUMNS: &[Column] = &[
    ("STACK", "Stack"),
    ("REPLICAS", "Replicas"),
    ("CPUS", "CPUs"),
    ("MEMORY", "Memory"),
    ("OBJECTS", "Objects"),
    ("SIZE", "Size"),
];

/// Subcommands of `swarmctl stack quota`.
#[derive(Subcommand, Debug)]
#[command(defer = true)]
pub enum QuotaCommand {
    /// List quotas with their usage
    #[command(alias = "list")]
    Ls(ListFlags),
    /// Remove a quota, so that the default applies
    #[command(alias = "remove")]
    Rm(QuotaTarget),
    /// Set the limits of a quota, leaving the others unchanged
    Set(SetFlags),
}

// Selects a stack's quota or the default quota.
#[derive(Args, Debug)]
#[group(required = true, multiple = false)]
pub struct QuotaTarget {
    /// Select the default quota instead of a stack's quota
    #[arg(long)]
    default: bool,
    /// Stack name
    #[arg(value_name = "STACK")]
    stack: Option<String>,
}

#[derive(Args, Debug)]
#[command(group(ArgGroup::new("limits").required(true).multiple(true)))]
pub struct SetFlags {
    /// Maximum number of tasks, or "unlimited"
    #[arg(long, value_name = "N", group = "limits", value_parser = parse_count)]
    replicas: Option<u64>,
    /// Maximum sum of the tasks' CPU limits, or "unlimited"
    #[arg(long, value_name = "CPUS", group = "limits", value_parser = parse_cpu_limit)]
    cpus: Option<u64>,
    /// Maximum sum of the tasks' memory limits, or "unlimited"
    #[arg(long, value_name = "SIZE", group = "limits", value_parser = parse_size)]
    memory: Option<u64>,
    /// Maximum number of services, networks, secrets and configs, or "unlimited"
    #[arg(long, value_name = "N", group = "limits", value_parser = parse_count)]
    objects: Option<u64>,
    /// Maximum stored size of the stack's objects and tasks, or "unlimited"
    #[arg(long, value_name = "SIZE", group = "limits", value_parser = parse_size)]
    size: Option<u64>,
    #[command(flatten)]
    target: QuotaTarget,
}

impl QuotaCommand {
    /// Runs the subcommand.
    pub async fn run(self, client: &Client) -> Result<()> {
        match self {
            Self::Ls(flags) => {
                let quotas = call!(client, list_stack_quotas, ListStackQuotasRequest {})?.quotas;
                let rows = quotas.iter().map(row).collect();
                Listing { columns: COLUMNS, rows, quiet_field: "Stack" }.print(&flags)
            }
            Self::Rm(target) => {
                let request = RemoveStackQuotaRequest { stack: target.stack_name()? };
                call!(client, remove_stack_quota, request)?;
                target.print_name()
            }
            Self::Set(SetFlags { replicas, cpus, memory, objects, size, target }) => {
                let quota = StackQuota {
                    replicas,
                    nano_cpus: cpus,
                    memory_bytes: memory,
                    objects,
                    size_bytes: size,
                };
                let request =
                    SetStackQuotaRequest { stack: target.stack_name()?, quota: Some(quota) };
                call!(client, set_stack_quota, request)?;
                target.print_name()
            }
        }
    }
}

impl QuotaTarget {
    /// Returns the stack name for requests, which is empty for the default quota.
    fn stack_name(&self) -> Result<String> {
        let Some(stack) = &self.stack else { return Ok(String::new()) };
        validate_name(stack)?;
        Ok(stack.clone())
    }

    fn print_name(&self) -> Result<()> {
        Ok(output::line(self.stack.as_deref().unwrap_or("default"))?)
    }
}

/// Formats the usage and the limit of a resource, such as `3/10`.
fn cell(quota: &StackQuotaStatus, resource: Resource) -> String {
    format!("{}/{}", resource.format(quota.usage(resource)), resource.format(quota.limit(resource)))
}

fn row(quota: &StackQuotaStatus) -> Record {
    Record::new()
        .set("Stack", if quota.stack.is_empty() { "(shared)" } else { &quota.stack })
        .set("Replicas", cell(quota, Resource::Replicas))
        .set("CPUs", cell(quota, Resource::Cpu))
        .set("Memory", cell(quota, Resource::Memory))
        .set("Objects", cell(quota, Resource::Objects))
        .set("Size", cell(quota, Resource::SpecBytes))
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
