//! Commands for standalone and task containers on any node.
//!
//! The commands call the Docker API of the container's node ([`crate::engine`]). [`resolve`] locates the container,
//! [`streams`] attaches the standard streams, and [`flags`] defines the options for new containers.

mod attach;
mod commit;
mod cp;
mod create;
mod diff;
mod exec;
mod export;
mod flags;
mod inspect;
mod lifecycle;
mod logs;
pub mod ls;
mod port;
mod port_forward;
mod prune;
mod rename;
mod resolve;
mod rm;
mod run;
mod signals;
mod start;
mod stats;
mod streams;
mod top;
mod update;
mod wait;

use anyhow::Result;
use clap::Subcommand;

use crate::client::Client;

pub use resolve::NodeFlag;

/// Container commands that are also available at the top level.
#[derive(Subcommand, Debug)]
pub enum ContainerCommand {
    /// Create and run a new container from an image
    Run(Box<run::RunFlags>),
    /// Execute a command in a running container
    Exec(exec::ExecFlags),
    /// List containers
    #[command(visible_alias = "ls", alias = "list")]
    Ps(ls::LsFlags),
    /// Fetch the logs of a container, task or service
    Logs(logs::ContainerLogsFlags),
    /// Attach local standard input, output, and error streams to a running container
    Attach(attach::AttachFlags),
    /// Copy files between containers and the local filesystem
    Cp(cp::CpFlags),
    /// Display a live cluster dashboard, or the running processes of a container
    Top(top::TopFlags),
    /// Display a live stream of container resource usage statistics
    Stats(stats::StatsFlags),
    /// Create a new container
    Create(Box<create::CreateCommandFlags>),
    /// Start one or more stopped containers
    Start(start::StartFlags),
    /// Stop one or more running containers
    Stop(lifecycle::StopFlags),
    /// Restart one or more containers
    Restart(lifecycle::StopFlags),
    /// Kill one or more running containers
    Kill(lifecycle::KillFlags),
    /// Pause all processes within one or more containers
    Pause(lifecycle::ContainersFlags),
    /// Unpause all processes within one or more containers
    Unpause(lifecycle::ContainersFlags),
    /// Block until one or more containers stop, then print their exit codes
    Wait(wait::WaitFlags),
    /// Remove one or more containers
    #[command(alias = "remove")]
    Rm(rm::RmFlags),
    /// Rename a container
    Rename(rename::RenameFlags),
    /// List the port mappings of a container
    Port(port::PortFlags),
    /// Forward local ports to a container or service
    PortForward(port_forward::PortForwardFlags),
    /// Inspect changes to files or directories on a container's filesystem
    Diff(diff::DiffFlags),
    /// Export a container's filesystem as a tar archive
    Export(export::ExportFlags),
    /// Create a new image from a container's changes
    Commit(commit::CommitFlags),
}

/// Subcommands of `container`.
#[derive(Subcommand, Debug)]
pub enum ContainerGroupCommand {
    #[command(flatten)]
    Common(ContainerCommand),
    /// Display detailed information on one or more containers
    Inspect(inspect::InspectFlags),
    /// Update the configuration of one or more containers
    Update(update::UpdateFlags),
    /// Remove all stopped containers
    Prune(prune::PruneFlags),
}

impl ContainerGroupCommand {
    /// Runs the subcommand.
    pub async fn run(self, client: &Client) -> Result<()> {
        match self {
            Self::Common(command) => command.run(client).await,
            Self::Inspect(flags) => flags.run(client).await,
            Self::Update(flags) => flags.run(client).await,
            Self::Prune(flags) => flags.run(client).await,
        }
    }
}

impl ContainerCommand {
    /// Runs the subcommand.
    pub async fn run(self, client: &Client) -> Result<()> {
        match self {
            Self::Run(flags) => flags.run(client).await,
            Self::Exec(flags) => flags.run(client).await,
            Self::Ps(flags) => flags.run(client).await,
            Self::Logs(flags) => flags.run(client).await,
            Self::Attach(flags) => flags.run(client).await,
            Self::Cp(flags) => flags.run(client).await,
            Self::Top(flags) => flags.run(client).await,
            Self::Stats(flags) => flags.run(client).await,
            Self::Create(flags) => flags.run(client).await,
            Self::Start(flags) => flags.run(client).await,
            Self::Stop(flags) => flags.run(client, "stop").await,
            Self::Restart(flags) => flags.run(client, "restart").await,
            Self::Kill(flags) => flags.run(client).await,
            Self::Pause(flags) => flags.run(client, "pause", &[]).await,
            Self::Unpause(flags) => flags.run(client, "unpause", &[]).await,
            Self::Wait(flags) => flags.run(client).await,
            Self::Rm(flags) => flags.run(client).await,
            Self::Rename(flags) => flags.run(client).await,
            Self::Port(flags) => flags.run(client).await,
            Self::PortForward(flags) => flags.run(client).await,
            Self::Diff(flags) => flags.run(client).await,
            Self::Export(flags) => flags.run(client).await,
            Self::Commit(flags) => flags.run(client).await,
        }
    }
}
