//! `swarmctl lab`: a multi-node test cluster on one machine. The lab crate starts the hosts; this
//! module forms the cluster.

mod cluster;
mod docker;
mod down;
mod driver;
mod env;
mod exec;
mod fault;
mod logs;
mod ls;
mod network;
mod power;
mod up;

use anyhow::{Result, bail};
use clap::{Args, Subcommand};
use swarm_lab::{Lab, ProgressEvent};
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
    /// Disconnect hosts from the network
    Cut(network::CutFlags),
    /// Heal faults and reconnect hosts to the network
    Heal(network::HealFlags),
    /// Partition the network into isolated groups of hosts
    Partition(network::PartitionFlags),
    /// Change the address of a host while its daemon runs
    Renumber(network::RenumberFlags),
    /// Inject a fault, which lasts until 'lab heal'
    #[command(after_help = fault::catalog())]
    Fault(fault::FaultFlags),
    /// Save the disks of hosts for the revert-disk fault
    Snapshot(fault::SnapshotFlags),
    /// Delay packets for the delay fault
    #[command(hide = true)]
    DelayPackets(fault::DelayFlags),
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
            Self::Cut(flags) => flags.run().await,
            Self::Heal(flags) => flags.run().await,
            Self::Partition(flags) => flags.run().await,
            Self::Renumber(flags) => flags.run().await,
            Self::Fault(flags) => flags.run().await,
            Self::Snapshot(flags) => flags.run().await,
            Self::DelayPackets(flags) => flags.run().await,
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
        f: impl FnOnce(AnyLab) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        spawn_blocking(move || f(AnyLab::open(&self.name)?)).await?
    }

    /// Like [`Self::with_any_lab`], for the commands that only the namespace driver has.
    async fn with_lab<T: Send + 'static>(
        self,
        f: impl FnOnce(&mut Lab) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        self.with_any_lab(|lab| match lab {
            AnyLab::Namespace(mut lab) => f(&mut lab),
            AnyLab::Docker(lab) => bail!(
                "lab {:?} runs in Docker, but this command requires a lab that root has created \
                 with --driver namespace",
                lab.options().name
            ),
        })
        .await
    }
}

/// Prints a progress step.
fn print_step(step: ProgressEvent) {
    output::diagnostic(step);
}
