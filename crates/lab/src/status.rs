//! The status of a host, which all drivers report.

use std::net::IpAddr;

use crate::record::HostRecord;

/// State of a host's daemon.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HostState {
    /// The daemon is running with the given PID, as `lab exec` sees it.
    Running(i32),
    /// The host is up, but the daemon is not running.
    Stopped,
    /// The host's namespaces do not exist, for example after a reboot.
    Down,
}

/// Current status of a host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostStatus {
    /// Name, role and address.
    pub host: HostRecord,
    /// Address on the lab network. With the namespace driver, the machine reaches the host there.
    pub address: IpAddr,
    /// Daemon state.
    pub state: HostState,
    /// Whether the host's link is down.
    pub is_link_down: bool,
}
