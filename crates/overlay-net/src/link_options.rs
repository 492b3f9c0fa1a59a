//! Optional settings of node-local networks and of container interfaces.

use std::net::Ipv4Addr;

use serde::{Deserialize, Serialize};

/// Maximum length of a Linux interface name.
const MAX_LINK_NAME_LEN: usize = 15;

/// Settings of the link between a network and the host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct UplinkOptions {
    /// Alternative name of the host-side interface. The primary name is fixed because the host
    /// rules match on it.
    pub alt_name: Option<String>,
    /// MTU in bytes, or `None` for the kernel default.
    pub mtu: Option<u32>,
    /// Source address of traffic to external networks.
    pub egress: Egress,
}

/// Source address of a network's outbound traffic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Egress {
    /// The address of the host's outgoing interface.
    #[default]
    Masquerade,
    /// A specific address.
    Snat(Ipv4Addr),
    /// The container's address. External networks need a route to the subnet.
    Routed,
}

/// Settings of a container's interface.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct InterfaceOptions {
    pub name: InterfaceName,
    /// The interface with the highest priority carries the default route. Among equals, the first
    /// one does.
    pub gateway_priority: i32,
    pub sysctls: Vec<InterfaceSysctl>,
}

/// Name of an interface inside a container.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum InterfaceName {
    /// `eth` followed by a number.
    #[default]
    Default,
    /// This prefix followed by a number.
    Prefix(String),
    Exact(String),
}

/// A sysctl of the form `net.FAMILY.TABLE.IFNAME.KEY=VALUE`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InterfaceSysctl {
    family: String,
    table: String,
    key: String,
    pub(crate) value: String,
}

impl InterfaceSysctl {
    /// Parses a sysctl in which the literal `IFNAME` stands for the interface.
    pub fn parse(text: &str) -> Option<Self> {
        let (name, value) = text.split_once('=')?;
        let parts: Vec<&str> = name.split('.').collect();
        let ["net", family @ ("ipv4" | "ipv6" | "mpls"), table, "IFNAME" | "ifname", key] =
            parts[..]
        else {
            return None;
        };

        // The parts become path components.
        if !is_word(table) || !is_word(key) {
            return None;
        }
        Some(Self {
            family: family.to_owned(),
            table: table.to_owned(),
            key: key.to_owned(),
            value: value.to_owned(),
        })
    }

    /// Returns the path below `/proc/sys/net`.
    pub(crate) fn path(&self, interface: &str) -> String {
        format!("{}/{}/{interface}/{}", self.family, self.table, self.key)
    }
}

fn is_word(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
}

/// Returns whether the kernel accepts `name` as a literal interface name.
pub fn is_valid_link_name(name: &str) -> bool {
    (1..=MAX_LINK_NAME_LEN).contains(&name.len())
        && name.chars().all(|c| c.is_ascii_graphic() && !matches!(c, '/' | ':' | '%'))
        && !matches!(name, "." | "..")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sysctl_is_confined_to_its_interface() {
        let sysctl = InterfaceSysctl::parse("net.ipv4.conf.IFNAME.log_martians=1").unwrap();
        assert_eq!(sysctl.path("eth1"), "ipv4/conf/eth1/log_martians");
        for invalid in ["net.ipv4.conf.all.x=1", "net.core.a.IFNAME.x=1", "net.ipv4./.IFNAME.x=1"] {
            assert_eq!(InterfaceSysctl::parse(invalid), None, "{invalid}");
        }
        assert!(["..", "a/b", "", "eth%d"].iter().all(|name| !is_valid_link_name(name)));
    }
}
