//! `swarmctl service`: manages services.

mod create;
mod flags;
mod history;
pub mod image;
mod inspect;
pub mod logs;
mod ls;
mod ps;
mod rm;
pub mod rollback;
mod scale;
mod stats;
mod update;

use anyhow::{Context, Result, bail};
use clap::{Parser, Subcommand};
use swarm_api::{GetServiceRequest, RegistryAuth, Service, ServiceSpec, UpdateServiceRequest};

use crate::client::{Client, call};
use crate::output;
use crate::retry::Retry;

pub use flags::lists::{parse_env, read_env_file};
pub use flags::set_replicas;
pub use logs::LogsFlags;
pub use ls::{FILTERS, print as list};

/// Subcommands of `swarmctl service`.
#[derive(Subcommand, Debug)]
pub enum ServiceCommand {
    /// Create a service
    Create(Box<create::CreateFlags>),
    /// Show the version history of a service
    History(history::HistoryFlags),
    /// Show details of services
    Inspect(inspect::InspectFlags),
    /// Show service or task logs
    Logs(logs::LogsFlags),
    /// List services
    #[command(alias = "list")]
    Ls(ls::LsFlags),
    /// List the tasks of services
    Ps(ps::PsFlags),
    /// Remove services
    #[command(alias = "remove")]
    Rm(rm::RmFlags),
    /// Revert a service to its previous configuration or an earlier version
    Rollback(rollback::RollbackFlags),
    /// Scale replicated services
    Scale(scale::ScaleFlags),
    /// Show resource usage of services
    Stats(stats::StatsFlags),
    /// Update a service
    Update(Box<update::UpdateFlags>),
}

impl ServiceCommand {
    /// Runs the subcommand.
    pub async fn run(self, client: &Client) -> Result<()> {
        match self {
            Self::Create(flags) => flags.run(client).await,
            Self::History(flags) => flags.run(client).await,
            Self::Inspect(flags) => flags.run(client).await,
            Self::Logs(flags) => flags.run(client).await,
            Self::Ls(flags) => flags.run(client).await,
            Self::Ps(flags) => flags.run(client).await,
            Self::Rm(flags) => flags.run(client).await,
            Self::Rollback(flags) => flags.run(client).await,
            Self::Scale(flags) => flags.run(client).await,
            Self::Stats(flags) => flags.run(client).await,
            Self::Update(flags) => flags.run(client).await,
        }
    }
}

/// Builds a service spec from `service create` arguments.
pub fn spec_from_args(args: &[&str]) -> Result<ServiceSpec> {
    #[derive(Parser)]
    struct CreateCli {
        #[command(flatten)]
        flags: create::CreateFlags,
    }
    let args = std::iter::once(&"create").chain(args);
    CreateCli::try_parse_from(args)?.flags.to_spec()
}

/// Looks up a service by name or ID.
pub async fn find(client: &Client, reference: &str) -> Result<Service> {
    let response = call!(client, get_service, GetServiceRequest { service: reference.to_owned() })?;
    response.service.with_context(|| format!("service {reference} not found"))
}

/// Returns whether the service is a job with a cron schedule. Commands do not wait for such jobs.
pub fn is_cron_job(service: &Service) -> bool {
    service.spec.as_ref().is_some_and(|spec| spec.schedule.is_some())
}

/// Result of a service update.
pub struct UpdateResult {
    /// The updated service.
    pub service: Service,
    /// Warnings returned by the manager.
    pub warnings: Vec<String>,
}

/// Applies `change` to the service spec, retrying on version conflicts.
pub async fn edit(
    client: &Client,
    reference: &str,
    change: impl Fn(&mut ServiceSpec) -> Result<()>,
) -> Result<UpdateResult> {
    edit_with_auth(client, reference, None, change).await
}

/// Like [`edit`], but also sends registry credentials for image pulls. `None` keeps the stored credentials.
pub async fn edit_with_auth(
    client: &Client,
    reference: &str,
    registry_auth: Option<RegistryAuth>,
    change: impl Fn(&mut ServiceSpec) -> Result<()>,
) -> Result<UpdateResult> {
    let mut retry = Retry::new();
    loop {
        let (service, mut request) = prepare_update(client, reference, &change).await?;
        request.registry_auth.clone_from(&registry_auth);
        match call!(client, update_service, request) {
            Ok(response) => {
                let service = response.service.unwrap_or(service);
                return Ok(UpdateResult { service, warnings: response.warnings });
            }
            Err(error) => retry.backoff(error, format_args!("service {reference}")).await?,
        }
    }
}

/// Fetches the service and builds the update request that applies `change`.
async fn prepare_update(
    client: &Client,
    reference: &str,
    change: impl Fn(&mut ServiceSpec) -> Result<()>,
) -> Result<(Service, UpdateServiceRequest)> {
    let service = find(client, reference).await?;
    let mut spec = service.spec.clone().unwrap_or_default();
    change(&mut spec)?;
    let request = UpdateServiceRequest {
        service_id: service.id.clone(),
        version: service.meta.as_ref().and_then(|m| m.version),
        spec: Some(spec),
        ..UpdateServiceRequest::default()
    };
    Ok((service, request))
}

/// Prints manager warnings to stderr.
pub fn print_warnings(warnings: &[String]) {
    for warning in warnings {
        output::diagnostic(warning);
    }
}

/// Splits a command line using shell quoting rules.
fn split_command(flag: &str, text: &str) -> Result<Vec<String>> {
    match shlex::split(text) {
        Some(args) => Ok(args),
        None => bail!("{flag}: unbalanced quotes in {text}"),
    }
}
