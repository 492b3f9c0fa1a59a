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
    pub lacks_memory_controller: bool,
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
    /// Parses `KEY=VALUE` lines that were received at `now`. The last value of a key takes
    /// precedence.
    pub(crate) fn parse(text: &str, now: SystemTime) -> Result<Self> {
        let properties = Properties(text.lines().filter_map(|line| line.split_once('=')).collect());

        let host_time = i64::try_from(properties.number("time")?)
            .map_err(|_| ProvisionError::InvalidFact("time"))?;
        let local_time = swarm_api::time::timestamp(now).seconds;

        let membership = match properties.text("node_id") {
            "" => None,
            node_id => Some(Membership {
                cluster_id: properties.text("cluster_id").to_owned(),
                node_id: node_id.to_owned(),
                is_manager: properties.text("is_manager") == "true",
            }),
        };

        Ok(Self {
            kernel: properties.text("kernel").to_owned(),
            architecture: properties.text("architecture").to_owned(),
            hostname: properties.text("hostname").to_owned(),
            uses_sudo: !properties.text("sudo_user").is_empty(),
            tcp_ports: properties.ports("tcp_ports"),
            udp_ports: properties.ports("udp_ports"),
            free_install_space: properties.number("free_install_kib")?.saturating_mul(1024),
            free_state_space: properties.number("free_state_kib")?.saturating_mul(1024),
            clock_offset: host_time.saturating_sub(local_time),
            has_cgroups: properties.contains("cgroups"),
            lacks_memory_controller: properties.contains("no_memory_controller"),
            glibc: properties.text("glibc").to_owned(),
            has_libseccomp: properties.contains("libseccomp"),
            has_systemd: properties.contains("systemd"),
            has_dpkg: properties.contains("dpkg"),
            has_rpm: properties.contains("rpm"),
            is_installed: properties.contains("installed"),
            is_running: properties.contains("running"),
            has_cluster_state: properties.contains("cluster_state"),
            membership,
        })
    }
}

/// The unparsed values that the script printed, by key.
struct Properties<'a>(BTreeMap<&'a str, &'a str>);

impl Properties<'_> {
    fn contains(&self, key: &str) -> bool {
        self.0.contains_key(key)
    }

    /// Returns the value, which is empty if the key is missing.
    fn text(&self, key: &str) -> &str {
        self.0.get(key).copied().unwrap_or_default()
    }

    fn number(&self, key: &'static str) -> Result<u64> {
        self.text(key).parse().map_err(|_| ProvisionError::InvalidFact(key))
    }

    /// Parses hexadecimal port numbers that are separated by spaces.
    fn ports(&self, key: &str) -> BTreeSet<u16> {
        self.text(key).split(' ').filter_map(|port| u16::from_str_radix(port, 16).ok()).collect()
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
