//! Commands on stacks. A stack consists of the services, networks, secrets and configs that have its label.

mod build;
mod config;
mod deploy;
mod gc;
mod logs;
mod ls;
mod plan;
mod ps;
mod quota;
mod requests;
mod rm;
mod rotate;
mod services;
mod validate;
mod versions;

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::{Context, Result, anyhow, bail};
use clap::Subcommand;
use swarm_api::object::Stored;
use swarm_api::{Filters, ListServicesRequest, Service};
use swarm_compose::{NAMESPACE_LABEL, Source};

use crate::client::{Client, call};
use crate::error::join_errors;
use crate::input;
use crate::service::print_warnings;

/// Commands on stacks.
#[derive(Subcommand, Debug)]
pub enum StackCommand {
    /// Show the compose files merged, as they are understood
    Config(config::ConfigFlags),
    /// Make or change a stack from compose files
    #[command(alias = "up")]
    Deploy(deploy::DeployFlags),
    /// Show what all services of a stack wrote
    Logs(logs::LogsFlags),
    /// List stacks
    #[command(alias = "list")]
    Ls(ls::LsFlags),
    /// List the tasks of a stack
    Ps(ps::PsFlags),
    /// Manage the resource limits for operators
    #[command(subcommand)]
    Quota(quota::QuotaCommand),
    /// Remove stacks
    #[command(aliases = ["remove", "down"])]
    Rm(rm::RmFlags),
    /// List the services of a stack
    Services(services::ServicesFlags),
}

impl StackCommand {
    /// Runs it.
    pub async fn run(self, client: &Client) -> Result<()> {
        match self {
            Self::Config(flags) => flags.run().await,
            Self::Deploy(flags) => flags.run(client).await,
            Self::Logs(flags) => flags.run(client).await,
            Self::Ls(flags) => flags.run(client).await,
            Self::Ps(flags) => flags.run(client).await,
            Self::Quota(command) => command.run(client).await,
            Self::Rm(flags) => flags.run(client).await,
            Self::Services(flags) => flags.run(client).await,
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

/// The filter for objects of a stack.
fn stack_filter(stack: &str) -> Option<Filters> {
    let labels = BTreeMap::from([(NAMESPACE_LABEL.to_owned(), stack.to_owned())]);
    Some(Filters { labels, ..Filters::default() })
}

/// The stack that an object belongs to.
fn stack_name<T: Stored>(object: &T) -> Option<&str> {
    object.labels()?.get(NAMESPACE_LABEL).map(String::as_str)
}

/// The services of a stack.
async fn list_stack_services(client: &Client, stack: &str) -> Result<Vec<Service>> {
    let request = ListServicesRequest {
        filters: stack_filter(stack),
        omit_history: true,
        ..ListServicesRequest::default()
    };
    let mut services = call!(client, list_services, request)?.services;
    services.retain(|s| stack_name(s) == Some(stack));
    Ok(services)
}

/// Prints the warnings about compose files, or fails because of them if `strict`.
fn report_warnings(warnings: &[String], strict: bool) -> Result<()> {
    if strict {
        return join_errors(warnings.iter().map(|warning| anyhow!("{warning}")).collect());
    }
    print_warnings(warnings);
    Ok(())
}

/// Reads the names of compose files; `-` and `<(command)` are read as stdin.
async fn read_sources(files: &[String]) -> Result<Vec<Source>> {
    let mut sources = Vec::new();
    for file in files {
        sources.push(match file.as_str() {
            path if path == "-" || input::is_stream(path) => {
                let text = input::read(path).await?;
                Source::Stdin(String::from_utf8(text).context("stdin is not UTF-8")?)
            }
            path => Source::File(PathBuf::from(path)),
        });
    }
    Ok(sources)
}

/// The caller's environment, for variables in compose files.
fn environment() -> BTreeMap<String, String> {
    std::env::vars_os()
        .filter_map(|(key, value)| Some((key.into_string().ok()?, value.into_string().ok()?)))
        .collect()
}
