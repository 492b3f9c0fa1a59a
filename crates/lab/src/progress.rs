//! Progress reporting for lab operations. This crate does not write to the terminal.

use std::fmt;

/// A progress event, displayed as a single line.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ProgressEvent {
    /// Waiting for another command to release the lab lock.
    Waiting { lab: String },
    /// The lab network is up. `machine` is the machine's address on it.
    NetworkUp { subnet: String, machine: String },
    /// A host's namespaces were created and connected.
    HostUp { host: String, address: String },
    /// `swarmd` is running on a host.
    DaemonStarted { host: String, pid: i32 },
    /// The lab's processes were killed.
    Killed { processes: usize },
    /// The lab was removed completely.
    Removed { lab: String },
}

/// Callback that receives progress events.
pub type ProgressCallback<'a> = &'a dyn Fn(ProgressEvent);

impl fmt::Display for ProgressEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Waiting { lab } => write!(f, "waiting for the lock on lab {lab}"),
            Self::NetworkUp { subnet, machine } => {
                write!(f, "network {subnet} is up (machine address {machine})")
            }
            Self::HostUp { host, address } => write!(f, "host {host} is up at {address}"),
            Self::DaemonStarted { host, pid } => {
                write!(f, "swarmd is running on {host} (pid {pid})")
            }
            Self::Killed { processes } => write!(f, "killed {processes} processes"),
            Self::Removed { lab } => write!(f, "removed lab {lab}"),
        }
    }
}
