//! Properties of a host, parsed from the output of the script's `facts` function.

use std::collections::{BTreeMap, BTreeSet};
use std::time::SystemTime;

use crate::error::{ProvisionError, Result};

/// Properties of a host.
#[derive(Debug, Default, Clone)]
pub struct Facts {
    /// Kernel release, such as `6.1.0-18-amd64`.
    pub kernel: String,
    /// Machine name of the kernel, such as `x86_64`.
    pub architecture: String,
    /// Version of glibc. Empty if the host uses another C library.
    pub glibc: String,
    pub hostname: String,
    /// Whether root privileges were obtained with sudo.
    pub uses_sudo: bool,
    /// Listening TCP ports.
    pub tcp_ports: BTreeSet<u16>,
    /// Bound UDP ports.
    pub udp_ports: BTreeSet<u16>,
    /// Free bytes for the package and the installed files.
    pub free_install_space: u64,
    /// Free bytes for the state directory.
    pub free_state_space: u64,
    /// Seconds by which the host's clock is ahead of the local clock.
    pub clock_offset: i64,
    pub has_cgroups: bool,
    pub has_libseccomp: bool,
    pub has_systemd: bool,
    pub has_dpkg: bool,
    pub has_rpm: bool,
    pub is_installed: bool,
    pub is_running: bool,
    /// Whether the state directory belongs to a cluster member.
    pub has_cluster_state: bool,
    /// Set if the running daemon is a member of a cluster.
    pub membership: Option<Membership>,
}

/// Cluster membership of a host.
#[derive(Debug, Default, Clone)]
pub struct Membership {
    pub cluster_id: String,
    pub node_id: String,
    pub is_manager: bool,
}

impl Facts {
    /// Parses `KEY=VALUE` lines that were received at `now`. The last value of a key takes precedence.
    pub(crate) fn parse(text: &str, now: SystemTime) -> Result<Self> {
        let values: BTreeMap<&str, &str> = text.lines().filter_map(|l| l.split_once('=')).collect();
        let flag = |key: &str| values.contains_key(key);
        let string = |key: &str| values.get(key).copied().unwrap_or_default().to_owned();
        let number = |key: &'static str| {
            string(key).parse::<u64>().map_err(|_| ProvisionError::InvalidFact(key))
        };
        let ports = |key: &str| -> BTreeSet<u16> {
            string(key).split(' ').filter_map(|port| u16::from_str_radix(port, 16).ok()).collect()
        };
        let host_time =
            i64::try_from(number("time")?).map_err(|_| ProvisionError::InvalidFact("time"))?;
        let local_time = swarm_api::time::timestamp(now).seconds;
        let membership = Membership {
            cluster_id: string("cluster_id"),
            node_id: string("node_id"),
            is_manager: string("is_manager") == "true",
        };
        Ok(Self {
            kernel: string("kernel"),
            architecture: string("architecture"),
            hostname: string("hostname"),
            uses_sudo: !string("sudo_user").is_empty(),
            tcp_ports: ports("tcp_ports"),
            udp_ports: ports("udp_ports"),
            free_install_space: number("free_install_kib")?.saturating_mul(1024),
            free_state_space: number("free_state_kib")?.saturating_mul(1024),
            clock_offset: host_time.saturating_sub(local_time),
            has_cgroups: flag("cgroups"),
            glibc: string("glibc"),
            has_libseccomp: flag("libseccomp"),
            has_systemd: flag("systemd"),
            has_dpkg: flag("dpkg"),
            has_rpm: flag("rpm"),
            is_installed: flag("installed"),
            is_running: flag("running"),
            has_cluster_state: flag("cluster_state"),
            membership: (!membership.node_id.is_empty()).then_some(membership),
        })
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn parses_script_output() {
        let text = "noise\nhostname=a\ntcp_ports=0016 0949\nfree_install_kib=2\nfree_state_kib=3\n\
                    systemd=\nhostname=b\nnode_id=\ntime=90";
        let facts = Facts::parse(text, SystemTime::UNIX_EPOCH + Duration::from_secs(100)).unwrap();
        assert_eq!((&*facts.hostname, facts.clock_offset), ("b", -10));
        assert_eq!((facts.tcp_ports, facts.free_install_space), ([22, 2377].into(), 2048));
        assert!(facts.has_systemd && !facts.has_dpkg && facts.membership.is_none());
        assert!(Facts::parse("hostname=a", SystemTime::now()).is_err());
    }
}
