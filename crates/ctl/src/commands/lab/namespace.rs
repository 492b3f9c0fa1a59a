//! The namespace driver, and the commands that only it has. It requires Linux, so `unsupported.rs`
//! takes the place of this module on other platforms.

mod fault;
mod network;
mod reboot;
mod up;

use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::Subcommand;
use swarm_lab::{HostStatus, Lab, LabError, Labs};
use tokio::task::spawn_blocking;

use super::driver::{AnyLab, Driver, Variables};
use super::{NameFlag, print_step};
pub use up::NamespaceFlags;

// The subcommands of `lab` that only this driver has.
#[derive(Subcommand, Debug)]
#[command(defer = true)]
pub enum NamespaceCommand {
    /// Disconnect hosts from the network
    Cut(network::CutFlags),
    /// Heal faults and reconnect hosts to the network
    Heal(network::HealFlags),
    /// Partition the network into isolated groups of hosts
    Partition(network::PartitionFlags),
    /// Change the address of a host while its daemon runs
    Renumber(network::RenumberFlags),
    /// Shut hosts down cleanly and boot them again, without affecting this machine
    Reboot(reboot::RebootFlags),
    /// Inject a fault, which lasts until 'lab heal'
    #[command(after_help = fault::catalog())]
    Fault(fault::FaultFlags),
    /// Save the disks of hosts for the revert-disk fault
    Snapshot(fault::SnapshotFlags),
    /// Delay packets for the delay fault
    #[command(hide = true)]
    DelayPackets(fault::DelayFlags),
}

impl NamespaceCommand {
    /// Runs the subcommand.
    pub async fn run(self) -> Result<()> {
        match self {
            Self::Cut(flags) => flags.run().await,
            Self::Heal(flags) => flags.run().await,
            Self::Partition(flags) => flags.run().await,
            Self::Renumber(flags) => flags.run().await,
            Self::Reboot(flags) => flags.run().await,
            Self::Fault(flags) => flags.run().await,
            Self::Snapshot(flags) => flags.run().await,
            Self::DelayPackets(flags) => flags.run().await,
        }
    }
}

impl NameFlag {
    /// Opens a lab of this driver and runs `f` on a blocking thread.
    async fn with_lab<T: Send + 'static>(
        self,
        f: impl FnOnce(&mut Lab) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let name = self.name;
        ensure!(
            Driver::of(&name) == Driver::Namespace,
            "lab {name:?} runs in Docker, but this command requires a lab that root has created \
             with --driver namespace"
        );
        spawn_blocking(move || f(&mut Labs::default().open(&name)?)).await?
    }
}

/// Returns the names of the labs.
pub fn list() -> Result<Vec<String>, LabError> {
    Labs::default().list()
}

/// Opens an existing lab.
pub fn open(name: &str) -> Result<Box<dyn AnyLab>, LabError> {
    Ok(Box::new(Labs::default().open(name)?))
}

/// Removes a lab, even if it is incomplete.
pub fn remove(name: &str) -> Result<(), LabError> {
    Labs::default().remove(name, &print_step)
}

impl AnyLab for Lab {
    fn status(&self) -> Result<Vec<HostStatus>, LabError> {
        Self::status(self)
    }

    fn start(&self, host: &str) -> Result<(), LabError> {
        Self::start(self, host).map(drop)
    }

    fn wait_ready(&self, host: &str, timeout: Duration) -> Result<(), LabError> {
        Self::wait_ready(self, host, timeout)
    }

    fn stop(&self, host: &str) -> Result<(), LabError> {
        Self::stop(self, host)
    }

    fn kill(&self, host: &str) -> Result<(), LabError> {
        Self::kill(self, host)
    }

    fn command(&self, host: &str, executable: &str) -> Result<Command, LabError> {
        Self::command(self, host, executable)
    }

    fn log(&self, host: &str) -> Result<Vec<u8>> {
        let path = self.log_path(host)?;
        std::fs::read(&path).with_context(|| format!("failed to read {}", path.display()))
    }

    fn variables(&self, host: &str) -> Result<Variables, LabError> {
        Ok([
            ("SWARM_HOST", self.socket_url(host)?),
            ("DOCKER_HOST", format!("unix://{}", self.docker_socket_path(host)?.display())),
        ])
    }
}
