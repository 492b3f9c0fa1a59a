//! The ports of a task, and their syntax in checks, labels and messages.

use std::collections::BTreeSet;
use std::fmt;

use crate::{PortConfig, Protocol};

/// Maximum number of ports in a message.
const MAX_DISPLAYED_PORTS: usize = 5;

/// A port in a task's network namespace.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ContainerPort {
    Tcp(u32),
    Udp(u32),
    Sctp(u32),
}

/// A set of ports, with those of TCP first.
pub type ContainerPorts = BTreeSet<ContainerPort>;

impl ContainerPort {
    /// Parses `80`, `80/tcp`, `53/udp` or `3868/sctp`.
    pub fn parse(text: &str) -> Option<Self> {
        let (number, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
        let number = number.parse::<u16>().ok().filter(|number| *number != 0)?;
        match protocol {
            "tcp" => Some(Self::Tcp(number.into())),
            "udp" => Some(Self::Udp(number.into())),
            "sctp" => Some(Self::Sctp(number.into())),
            _ => None,
        }
    }

    /// Returns the port to which `port` forwards.
    pub fn target_of(port: &PortConfig) -> Option<Self> {
        match port.protocol() {
            _ if port.target == 0 => None,
            Protocol::Tcp => Some(Self::Tcp(port.target)),
            Protocol::Udp => Some(Self::Udp(port.target)),
            Protocol::Sctp => Some(Self::Sctp(port.target)),
        }
    }
}

impl fmt::Display for ContainerPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tcp(number) => write!(f, "{number}"),
            Self::Udp(number) => write!(f, "{number}/udp"),
            Self::Sctp(number) => write!(f, "{number}/sctp"),
        }
    }
}

/// Formats ports for a message, as in `port 80` or `ports 80, 53/udp`.
pub fn describe_ports(ports: &ContainerPorts) -> String {
    let shown: Vec<String> =
        ports.iter().take(MAX_DISPLAYED_PORTS).map(ToString::to_string).collect();
    let noun = if ports.len() == 1 { "port" } else { "ports" };
    let rest = if ports.len() > shown.len() { " and others" } else { "" };
    format!("{noun} {}{rest}", shown.join(", "))
}

/// Returns the valid ports among `texts`.
pub fn parse_ports(texts: &[String]) -> ContainerPorts {
    texts.iter().filter_map(|text| ContainerPort::parse(text)).collect()
}

/// Formats ports for a check or its result.
pub fn format_ports(ports: &ContainerPorts) -> Vec<String> {
    ports.iter().map(ToString::to_string).collect()
}
