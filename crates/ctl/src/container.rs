//! Commands on containers, those that people run by hand and those of tasks, on whatever node they are.
//!
//! They speak with the engine of the container's node, in Docker's API ([`crate::engine`]). [`place`] finds the container,
//! [`streams`] connects it with the user, [`flags`] are those for new ones.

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

/// Commands that need not be written after `container`.
#[derive(Subcommand, Debug)]
pub enum ContainerCommand {
    /// Run a command in a new container
    Run(Box<run::RunFlags>),
    /// Run a command in a container that runs
    Exec(exec::ExecFlags),
    /// List containers
    #[command(visible_alias = "ls", alias = "list")]
    Ps(ls::LsFlags),
    /// Show what a container, a task or a service has written
    Logs(logs::ContainerLogsFlags),
    /// Stay with a running container: its output, its input, its end
    Attach(attach::AttachFlags),
    /// Copy files into a container, out of it, or from one to another
    Cp(cp::CpFlags),
    /// Show the cluster, live; or the processes of a container
    Top(top::TopFlags),
    /// Show what containers use, as it changes
    Stats(stats::StatsFlags),
    /// Make a container without starting it
    Create(Box<create::CreateCommandFlags>),
    /// Start containers
    Start(start::StartFlags),
    /// Stop containers
    Stop(lifecycle::StopFlags),
    /// Stop containers and start them again
    Restart(lifecycle::StopFlags),
    /// Kill containers, or send them a signal
    Kill(lifecycle::KillFlags),
    /// Suspend all processes of containers
    Pause(lifecycle::ContainersFlags),
    /// Let suspended containers go on
    Unpause(lifecycle::ContainersFlags),
    /// Wait until containers have ended, and show their exit codes
    Wait(wait::WaitFlags),
    /// Remove containers
    #[command(alias = "remove")]
    Rm(rm::RmFlags),
    /// Give a container another name
    Rename(rename::RenameFlags),
    /// Show the ports of the node that lead to a container
    Port(port::PortFlags),
    /// Have ports of this machine lead to those of a container or service
    PortForward(port_forward::PortForwardFlags),
    /// Show what a container has changed of its image's files
    Diff(diff::DiffFlags),
    /// Write all files of a container as an archive
    Export(export::ExportFlags),
    /// Make an image of a container
    Commit(commit::CommitFlags),
}

/// All commands on containers.
#[derive(Subcommand, Debug)]
pub enum ContainerGroupCommand {
    #[command(flatten)]
    Common(ContainerCommand),
    /// Show all there is to say of containers
    Inspect(inspect::InspectFlags),
    /// Change what containers may use
    Update(update::UpdateFlags),
    /// Remove all containers that do not run
    Prune(prune::PruneFlags),
}

impl ContainerGroupCommand {
    /// Runs it.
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
    /// Runs it.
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
