//! `swarmctl lab`: many hosts on this machine. The lab crate starts the hosts; this module makes a cluster of them.

mod cluster;
mod down;
mod env;
mod exec;
mod ls;
mod network;
mod power;
mod up;

use anyhow::Result;
use clap::{Args, Subcommand};
use swarm_lab::{Lab, Labs, Step};

use crate::output;

/// Commands on labs.
#[derive(Subcommand, Debug)]
pub enum LabCommand {
    /// Bring hosts up, or more of them, and make one cluster of them
    Up(up::UpFlags),
    /// List the hosts of labs
    #[command(alias = "list")]
    Ls(ls::LsFlags),
    /// Print the shell command that points swarmctl at a host
    Env(env::EnvFlags),
    /// Run a command on a host
    Exec(exec::ExecFlags),
    /// Kill swarmd on hosts (SIGKILL); their containers go on
    Kill(power::KillFlags),
    /// Stop swarmd on hosts (SIGTERM); their containers go on
    Stop(power::StopFlags),
    /// Start swarmd on hosts
    Start(power::StartFlags),
    /// Pull the network cable of hosts
    Cut(network::CutFlags),
    /// Put the cables of hosts back; of all, ending a partition, if none is named
    Heal(network::HealFlags),
    /// Split the network: only hosts of one group reach each other
    Partition(network::PartitionFlags),
    /// Remove the lab and all that it made
    Down(down::DownFlags),
}

impl LabCommand {
    /// Runs it.
    pub async fn run(self) -> Result<()> {
        match self {
            Self::Up(flags) => flags.run().await,
            Self::Ls(flags) => flags.run().await,
            Self::Env(flags) => flags.run().await,
            Self::Exec(flags) => flags.run().await,
            Self::Kill(flags) => flags.run().await,
            Self::Stop(flags) => flags.run().await,
            Self::Start(flags) => flags.run().await,
            Self::Cut(flags) => flags.run().await,
            Self::Heal(flags) => flags.run().await,
            Self::Partition(flags) => flags.run().await,
            Self::Down(flags) => flags.run().await,
        }
    }
}

/// Flag that names the lab.
#[derive(Args, Clone, Debug)]
struct NameFlag {
    /// Name of the lab
    #[arg(long, env = "SWARM_LAB", default_value = "lab")]
    name: String,
}

impl NameFlag {
    /// Runs `work` on the lab, in a thread that may block.
    async fn with_lab<T: Send + 'static>(
        self,
        f: impl FnOnce(&Lab) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        blocking(move || f(&Labs::default().open(&self.name)?)).await
    }
}

/// Runs `work` in a thread that may block, as labs wait for namespaces and child processes.
async fn blocking<T: Send + 'static>(f: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
    tokio::task::spawn_blocking(f).await?
}

/// Prints a step of the lab.
fn print_step(step: Step) {
    output::diagnostic(step);
}
