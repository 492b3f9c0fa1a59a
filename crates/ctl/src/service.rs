//! Commands on services.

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

/// Commands on services.
#[derive(Subcommand, Debug)]
pub enum ServiceCommand {
    /// Make a service
    Create(Box<create::CreateFlags>),
    /// List the versions that a service had
    History(history::HistoryFlags),
    /// Show services in detail
    Inspect(inspect::InspectFlags),
    /// Show what a service or task wrote
    Logs(logs::LogsFlags),
    /// List services
    #[command(alias = "list")]
    Ls(ls::LsFlags),
    /// List the tasks of services
    Ps(ps::PsFlags),
    /// Remove services
    #[command(alias = "remove")]
    Rm(rm::RmFlags),
    /// Go back to the spec before the last update, or to an earlier version
    Rollback(rollback::RollbackFlags),
    /// Change the number of tasks
    Scale(scale::ScaleFlags),
    /// Show what services use
    Stats(stats::StatsFlags),
    /// Change a service
    Update(Box<update::UpdateFlags>),
}

impl ServiceCommand {
    /// Runs it.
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

/// What `service create` with these words would make.
pub fn spec_from_args(args: &[&str]) -> Result<ServiceSpec> {
    #[derive(Parser)]
    struct CreateCli {
        #[command(flatten)]
        flags: create::CreateFlags,
    }
    let args = std::iter::once(&"create").chain(args);
    CreateCli::try_parse_from(args)?.flags.spec()
}

/// The service that `reference` names.
pub async fn find(client: &Client, reference: &str) -> Result<Service> {
    let response = call!(client, get_service, GetServiceRequest { service: reference.to_owned() })?;
    response.service.with_context(|| format!("service {reference} not found"))
}

/// Whether it is a scheduled job, which is not waited for.
pub fn is_scheduled(service: &Service) -> bool {
    service.spec.as_ref().is_some_and(|spec| spec.schedule.is_some())
}

/// A changed service, and the manager's warnings.
pub struct UpdateResult {
    /// The service after the change.
    pub service: Service,
    /// The manager's warnings.
    pub warnings: Vec<String>,
}

/// Changes a service's spec, and tries again if it was changed in the meantime.
pub async fn edit(
    client: &Client,
    reference: &str,
    change: impl Fn(&mut ServiceSpec) -> Result<()>,
) -> Result<UpdateResult> {
    edit_with_auth(client, reference, None, change).await
}

/// Like [`edit`], with credentials for the nodes that pull the image. Without them, the stored ones stay.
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

/// The service, and the request that changes its spec.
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

/// Prints the manager's warnings.
pub fn print_warnings(warnings: &[String]) {
    for warning in warnings {
        output::diagnostic(warning);
    }
}

/// Splits a command line as a shell would.
fn split_command(flag: &str, text: &str) -> Result<Vec<String>> {
    match shlex::split(text) {
        Some(args) => Ok(args),
        None => bail!("{flag}: unbalanced quotes in {text}"),
    }
}
