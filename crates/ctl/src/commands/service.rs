//! `swarmctl service`: manages services.

mod create;
mod flags;
mod history;
pub mod image;
mod inspect;
pub mod logs;
mod ls;
mod promote;
mod ps;
mod restart;
mod rm;
mod rollback;
mod scale;
mod stats;
mod update;

use anyhow::{Result, bail};
use clap::{Parser, Subcommand};
use swarm_api::{Service, ServiceSpec};

use crate::client::Client;
use crate::commands::container::one_off::ServiceRunFlags;
use crate::output;

pub use flags::lists::parse_env;
pub use logs::LogsFlags;
pub use ls::{FILTERS, print as list};

/// Subcommands of `swarmctl service`.
#[derive(Subcommand, Debug)]
#[command(defer = true)]
pub enum ServiceCommand {
    /// Create a service
    Create(Box<create::CreateFlags>),
    /// List a service's revisions
    History(history::HistoryFlags),
    /// Show details of services
    Inspect(inspect::InspectFlags),
    /// Show service or task logs
    Logs(logs::LogsFlags),
    /// List services
    #[command(alias = "list")]
    Ls(ls::LsFlags),
    /// Skip the remaining steps of a canary release and roll out the new revision
    Promote(promote::PromoteFlags),
    /// List the tasks of services
    Ps(ps::PsFlags),
    /// Replace all tasks of services with a rolling update, or run jobs again
    Restart(restart::RestartFlags),
    /// Remove services
    #[command(alias = "remove")]
    Rm(rm::RmFlags),
    /// Roll back a service to its previous configuration or an earlier revision
    Rollback(rollback::RollbackFlags),
    /// Run a command in a one-off task with a service's image, secrets, mounts and networks
    Run(ServiceRunFlags),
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
            Self::Promote(flags) => flags.run(client).await,
            Self::Ps(flags) => flags.run(client).await,
            Self::Restart(flags) => flags.run(client).await,
            Self::Rm(flags) => flags.run(client).await,
            Self::Rollback(flags) => flags.run(client).await,
            Self::Run(flags) => flags.run(client).await,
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
    client.get_service(reference).await.map_err(|error| client.convert_error(error))
}

/// Returns whether the service is a job with a cron schedule. Commands do not wait for such jobs.
pub fn is_cron_job(service: &Service) -> bool {
    service.spec.as_ref().is_some_and(|spec| spec.schedule.is_some())
}

/// Prints manager warnings to stderr.
pub fn print_warnings(warnings: &[String]) {
    output::warnings(warnings);
}

/// Splits a command line using shell quoting rules.
fn split_command(flag: &str, text: &str) -> Result<Vec<String>> {
    match shlex::split(text) {
        Some(args) => Ok(args),
        None => bail!("{flag}: unbalanced quotes in {text}"),
    }
}
