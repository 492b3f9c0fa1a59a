//! Finds the driver of a lab, and provides the operations that both drivers have.

use std::io::IsTerminal;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result};
use clap::ValueEnum;
use swarm_lab::{DockerLab, DockerLabs, HostStatus, Lab, LabError, Labs};

use crate::output;

/// The implementation of a lab's hosts.
#[derive(ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
pub enum Driver {
    Namespace,
    Docker,
}

impl Driver {
    /// Returns the driver of the lab `name`, or the default if there is no such lab.
    pub fn of(name: &str) -> Self {
        if DockerLabs::for_user().is_ok_and(|labs| labs.contains(name)) {
            Self::Docker
        } else {
            Self::Namespace
        }
    }
}

/// A lab of either driver. All methods are blocking.
pub enum AnyLab {
    Namespace(Box<Lab>),
    Docker(Box<DockerLab>),
}

impl AnyLab {
    /// Returns the names of the labs of both drivers.
    pub fn list() -> Result<Vec<String>, LabError> {
        let mut names = Labs::default().list()?;
        // A user without a home directory has no Docker labs.
        if let Ok(labs) = DockerLabs::for_user() {
            names.extend(labs.list()?);
        }

        names.sort();
        names.dedup();
        Ok(names)
    }

    pub fn open(name: &str) -> Result<Self, LabError> {
        Ok(match Driver::of(name) {
            Driver::Namespace => Self::Namespace(Box::new(Labs::default().open(name)?)),
            Driver::Docker => Self::Docker(Box::new(DockerLabs::for_user()?.open(name)?)),
        })
    }

    pub fn status(&self) -> Result<Vec<HostStatus>, LabError> {
        match self {
            Self::Namespace(lab) => lab.status(),
            Self::Docker(lab) => lab.status(),
        }
    }

    pub fn start(&self, host: &str) -> Result<(), LabError> {
        match self {
            Self::Namespace(lab) => lab.start(host).map(drop),
            Self::Docker(lab) => lab.start(host),
        }
    }

    pub fn wait_ready(&self, host: &str, timeout: Duration) -> Result<(), LabError> {
        match self {
            Self::Namespace(lab) => lab.wait_ready(host, timeout),
            Self::Docker(lab) => lab.wait_ready(host, timeout),
        }
    }

    pub fn stop(&self, host: &str) -> Result<(), LabError> {
        match self {
            Self::Namespace(lab) => lab.stop(host),
            Self::Docker(lab) => lab.stop(host),
        }
    }

    pub fn kill(&self, host: &str) -> Result<(), LabError> {
        match self {
            Self::Namespace(lab) => lab.kill(host),
            Self::Docker(lab) => lab.kill(host),
        }
    }

    /// Returns a command that runs `executable` on a host, with the I/O of this process.
    pub fn command(&self, host: &str, executable: &str) -> Result<Command, LabError> {
        match self {
            Self::Namespace(lab) => lab.command(host, executable),
            Self::Docker(lab) => {
                let tty = std::io::stdin().is_terminal() && output::stdout_is_terminal();
                lab.command(host, executable, tty)
            }
        }
    }

    /// Returns the log of a host's daemon.
    pub fn log(&self, host: &str) -> Result<Vec<u8>> {
        match self {
            Self::Namespace(lab) => {
                let path = lab.log_path(host)?;
                std::fs::read(&path).with_context(|| format!("failed to read {}", path.display()))
            }
            Self::Docker(lab) => Ok(lab.log(host)?),
        }
    }
}
