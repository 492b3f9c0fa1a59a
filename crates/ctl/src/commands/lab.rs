//! `swarmctl lab`: a multi-node test cluster on one machine. The lab crate starts the hosts; this
//! module forms the cluster.

mod cluster;
mod docker;
mod down;
mod driver;
mod env;
mod exec;
mod logs;
mod ls;
#[cfg_attr(not(target_os = "linux"), path = "lab/namespace/unsupported.rs")]
mod namespace;
mod power;
mod up;

use anyhow::Result;
use clap::{Args, Subcommand};
use swarm_lab::ProgressEvent;
use tokio::task::spawn_blocking;

use crate::output;
use driver::AnyLab;

/// Subcommands of `lab`.
#[derive(Subcommand, Debug)]
#[command(defer = true)]
pub enum LabCommand {
    /// Create or extend a lab and form a cluster from its hosts
    Up(up::UpFlags),
    /// List lab hosts
    #[command(alias = "list")]
    Ls(ls::LsFlags),
    /// Print the shell commands that connect swarmctl to a host (and docker, unless the lab runs in Docker)
    Env(env::EnvFlags),
    /// Run a command on a host
    Exec(exec::ExecFlags),
    /// Print the log of swarmd on a host
    Logs(logs::LogsFlags),
    /// Kill swarmd on hosts (SIGKILL), leaving containers running
    Kill(power::KillFlags),
    /// Stop swarmd on hosts (SIGTERM), leaving containers running
    Stop(power::StopFlags),
    /// Start swarmd on hosts
    Start(power::StartFlags),
    #[cfg(target_os = "linux")]
    #[command(flatten)]
    Namespace(namespace::NamespaceCommand),
    /// Remove a lab and all its resources
    Down(down::DownFlags),
}

impl LabCommand {
    /// Runs the subcommand.
    pub async fn run(self) -> Result<()> {
        match self {
            Self::Up(flags) => flags.run().await,
            Self::Ls(flags) => flags.run().await,
            Self::Env(flags) => flags.run().await,
            Self::Exec(flags) => flags.run().await,
            Self::Logs(flags) => flags.run().await,
            Self::Kill(flags) => flags.run().await,
            Self::Stop(flags) => flags.run().await,
            Self::Start(flags) => flags.run().await,
            #[cfg(target_os = "linux")]
            Self::Namespace(command) => command.run().await,
            Self::Down(flags) => flags.run().await,
        }
    }
}

// `--name` option of the lab commands.
#[derive(Args, Clone, Debug)]
struct NameFlag {
    /// Name of the lab
    #[arg(long, env = "SWARM_LAB", default_value = "lab")]
    name: String,
}

impl NameFlag {
    /// Opens the lab and runs `f` on a blocking thread.
    async fn with_any_lab<T: Send + 'static>(
        self,
        f: impl FnOnce(&dyn AnyLab) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        spawn_blocking(move || f(&*driver::open(&self.name)?)).await?
    }
}

/// Prints a progress step.
fn print_step(step: ProgressEvent) {
    output::diagnostic(step);
}
