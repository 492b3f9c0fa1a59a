//! Finds the driver of a lab, and defines the operations that both drivers have.

use std::process::Command;
use std::time::Duration;

use anyhow::Result;
use clap::ValueEnum;
use swarm_lab::{DockerLabs, HostStatus, LabError};

use super::namespace;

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

/// Names and values of environment variables.
pub type Variables = [(&'static str, String); 2];

/// A lab of either driver. All methods are blocking.
pub trait AnyLab {
    fn status(&self) -> Result<Vec<HostStatus>, LabError>;

    fn start(&self, host: &str) -> Result<(), LabError>;

    fn wait_ready(&self, host: &str, timeout: Duration) -> Result<(), LabError>;

    fn stop(&self, host: &str) -> Result<(), LabError>;

    fn kill(&self, host: &str) -> Result<(), LabError>;

    /// Returns a command that runs `executable` on a host, with the I/O of this process.
    fn command(&self, host: &str, executable: &str) -> Result<Command, LabError>;

    /// Returns the log of a host's daemon.
    fn log(&self, host: &str) -> Result<Vec<u8>>;

    /// Returns the variables that connect clients to a host.
    fn variables(&self, host: &str) -> Result<Variables, LabError>;
}

/// Returns the names of the labs of both drivers.
pub fn list() -> Result<Vec<String>, LabError> {
    let mut names = namespace::list()?;
    // A user without a home directory has no Docker labs.
    if let Ok(labs) = DockerLabs::for_user() {
        names.extend(labs.list()?);
    }

    names.sort();
    names.dedup();
    Ok(names)
}

/// Opens an existing lab of either driver.
pub fn open(name: &str) -> Result<Box<dyn AnyLab>, LabError> {
    match Driver::of(name) {
        Driver::Namespace => namespace::open(name),
        Driver::Docker => Ok(Box::new(DockerLabs::for_user()?.open(name)?)),
    }
}
