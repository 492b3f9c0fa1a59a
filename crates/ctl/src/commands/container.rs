//! Commands for standalone and task containers on any node.
//!
//! The commands call the Docker API of the container's node ([`swarm_client::engine`]). `resolve`
//! locates the container, `streams` attaches the standard streams, and `flags` defines the options
//! for new containers.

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
pub mod one_off;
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

pub use port_forward::PortForwardFlags;
pub use resolve::NodeFlag;

/// Container commands that are also available at the top level.
#[derive(Subcommand, Debug)]
#[command(defer = true)]
pub enum ContainerCommand {
    /// Create a container and start it
    Run(Box<run::RunFlags>),
    /// Run a command alongside a container's main process
    Exec(exec::ExecFlags),
    /// List containers
    #[command(visible_alias = "ls", alias = "list")]
    Ps(ls::LsFlags),
    /// Show container, task or service logs
    Logs(logs::ContainerLogsFlags),
    /// Connect the terminal to a container's STDIN, STDOUT and STDERR
    Attach(attach::AttachFlags),
    /// Copy files between containers and the local filesystem
    Cp(cp::CpFlags),
    /// Show a live cluster dashboard, or list a container's processes
    Top(top::TopFlags),
    /// Show live resource usage of containers
    Stats(stats::StatsFlags),
    /// Create a container without starting it
    Create(Box<create::CreateCommandFlags>),
    /// Start containers
    Start(start::StartFlags),
    /// Stop containers
    Stop(lifecycle::StopFlags),
    /// Restart containers
    Restart(lifecycle::StopFlags),
    /// Send a signal (SIGKILL by default) to containers
    Kill(lifecycle::KillFlags),
    /// Change the resource limits or restart policy of containers
    #[command(after_help = "To change the settings of the cluster, use 'swarmctl cluster update'.")]
    Update(Box<update::UpdateFlags>),
    /// Suspend running containers
    Pause(lifecycle::ContainersFlags),
    /// Resume paused containers
    Unpause(lifecycle::ContainersFlags),
    /// Wait for containers to exit and print each exit code
    Wait(wait::WaitFlags),
    /// Remove containers
    #[command(alias = "remove")]
    Rm(rm::RmFlags),
    /// Change a container's name
    Rename(rename::RenameFlags),
    /// List a container's published ports
    Port(port::PortFlags),
    /// List a container's added, changed and deleted paths
    Diff(diff::DiffFlags),
    /// Write a container's root filesystem to a tar archive
    Export(export::ExportFlags),
    /// Save a container's current filesystem as an image
    Commit(commit::CommitFlags),
}

/// Subcommands in the `container` group.
#[derive(Subcommand, Debug)]
#[command(defer = true)]
pub enum ContainerGroupCommand {
    #[command(flatten)]
    Common(ContainerCommand),
    /// Show details of containers
    Inspect(inspect::InspectFlags),
    /// Remove all stopped containers
    Prune(prune::PruneFlags),
}

impl ContainerGroupCommand {
    /// Runs the subcommand.
    pub async fn run(self, client: &Client) -> Result<()> {
        match self {
            Self::Common(command) => command.run(client).await,
            Self::Inspect(flags) => flags.run(client).await,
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
            Self::Update(flags) => flags.run(client).await,
            Self::Pause(flags) => flags.run(client, "pause", &[]).await,
            Self::Unpause(flags) => flags.run(client, "unpause", &[]).await,
            Self::Wait(flags) => flags.run(client).await,
            Self::Rm(flags) => flags.run(client).await,
            Self::Rename(flags) => flags.run(client).await,
            Self::Port(flags) => flags.run(client).await,
            Self::Diff(flags) => flags.run(client).await,
            Self::Export(flags) => flags.run(client).await,
            Self::Commit(flags) => flags.run(client).await,
        }
    }
}

/// Formats a boolean query parameter of the Docker API.
fn bool_param(value: bool) -> &'static str {
    if value { "1" } else { "0" }
}
