//! Options of Docker's bridge driver.
//!
//! In Docker: <https://github.com/moby/moby/blob/v28.5.2/libnetwork/drivers/bridge/labels.go>.

use std::collections::BTreeMap;
use std::net::{AddrParseError, IpAddr};

use serde::{Deserialize, Serialize};
use swarm_overlay_net::{Egress, MTU_RANGE, is_valid_link_name};

use crate::error::{Result, SandboxError};

/// Driver option that sets the MTU.
pub const MTU_OPTION: &str = "com.docker.network.driver.mtu";

/// The effective driver options of a network.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BridgeOptions {
    /// MTU in bytes.
    pub mtu: Option<u32>,
    /// Name of the host interface.
    pub name: Option<String>,
    /// Whether traffic between containers is rejected.
    pub is_isolated: bool,
    /// Host address of the published ports that specify none.
    pub host_binding: Option<IpAddr>,
    pub egress: Egress,
    /// Name prefix of the interfaces inside containers.
    pub interface_prefix: Option<String>,
}

/// The reason why the value of a driver option is rejected.
#[derive(Debug, thiserror::Error)]
enum OptionError {
    #[error("invalid interface name")]
    InterfaceName,
    #[error("invalid IP address")]
    Address(#[from] AddrParseError),
    #[error("expected {} to {}", MTU_RANGE.start(), MTU_RANGE.end())]
    Mtu,
    #[error("expected true or false")]
    Boolean,
    #[error("not supported by this daemon")]
    Unsupported,
}

impl BridgeOptions {
    /// Parses driver options. As in Docker, unknown keys are ignored.
    pub fn parse(options: &BTreeMap<String, String>) -> Result<Self> {
        let mut bridge = Self::default();
        for (key, value) in options {
            let Some(name) = key.strip_prefix("com.docker.network.") else { continue };
            bridge.set(name, value).map_err(|reason| {
                SandboxError::Invalid(format!("failed to parse {key} value: {value} ({reason})"))
            })?;
        }
        Ok(bridge)
    }

    /// Applies one option. `name` is its key without the prefix `com.docker.network.`.
    fn set(&mut self, name: &str, value: &str) -> Result<(), OptionError> {
        match name {
            "driver.mtu" => self.mtu = parse_mtu(value)?,
            "bridge.name" => self.name = parse_link_name(value, "")?,
            // Interfaces are numbered, so the prefix must leave space for a digit.
            "container_iface_prefix" => self.interface_prefix = parse_link_name(value, "0")?,
            "bridge.enable_icc" => self.is_isolated = !parse_bool(value)?,
            "bridge.enable_ip_masquerade" if !parse_bool(value)? => self.egress = Egress::Routed,
            "bridge.host_binding_ipv4" => {
                let address: IpAddr = value.parse()?;
                self.host_binding = Some(address).filter(|address| !address.is_unspecified());
            }
            // Keys are sorted, so disabled masquerading has already been recorded.
            "host_ipv4" if self.egress != Egress::Routed => {
                self.egress = Egress::Snat(value.parse()?)
            }
            // An internal network has no link to the host, so it is always isolated.
            "bridge.gateway_mode_ipv4" | "bridge.gateway_mode_ipv6"
                if !matches!(value, "nat" | "isolated") =>
            {
                return Err(OptionError::Unsupported);
            }
            "bridge.inhibit_ipv4" if parse_bool(value)? => return Err(OptionError::Unsupported),
            "bridge.trusted_host_interfaces" | "host_ipv6" if !value.is_empty() => {
                return Err(OptionError::Unsupported);
            }
            _ => {}
        }
        Ok(())
    }
}

/// Parses a value that must form an interface name together with `suffix`. An empty value selects
/// the default.
fn parse_link_name(value: &str, suffix: &str) -> Result<Option<String>, OptionError> {
    if value.is_empty() {
        return Ok(None);
    }
    if !is_valid_link_name(&format!("{value}{suffix}")) {
        return Err(OptionError::InterfaceName);
    }
    Ok(Some(value.to_owned()))
}

/// Parses an MTU. 0 selects the default.
fn parse_mtu(value: &str) -> Result<Option<u32>, OptionError> {
    match value.parse() {
        Ok(0) => Ok(None),
        Ok(mtu) if MTU_RANGE.contains(&mtu) => Ok(Some(mtu)),
        _ => Err(OptionError::Mtu),
    }
}

/// Parses a boolean in Go's syntax.
fn parse_bool(value: &str) -> Result<bool, OptionError> {
    match value {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Ok(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Ok(false),
        _ => Err(OptionError::Boolean),
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    fn parse(options: &[(&str, &str)]) -> Result<BridgeOptions> {
        let entry = |(key, value): &(&str, &str)| {
            (format!("com.docker.network.{key}"), (*value).to_owned())
        };
        BridgeOptions::parse(&options.iter().map(entry).collect())
    }

    #[test]
    fn parses_known_options_and_ignores_others() {
        let options = [("driver.mtu", "1400"), ("bridge.enable_icc", "False"), ("other", "x")];
        let expected = BridgeOptions { mtu: Some(1400), is_isolated: true, ..Default::default() };
        assert_eq!(parse(&options).unwrap(), expected);
        let snat = ("host_ipv4", "192.0.2.1");
        assert_eq!(parse(&[snat]).unwrap().egress, Egress::Snat(Ipv4Addr::new(192, 0, 2, 1)));
        let routed = parse(&[snat, ("bridge.enable_ip_masquerade", "0")]).unwrap();
        assert_eq!(routed.egress, Egress::Routed);
        for invalid in [("driver.mtu", "1"), ("bridge.name", "a/b"), ("bridge.enable_icc", "no")] {
            assert!(parse(&[invalid]).is_err(), "{invalid:?}");
        }
    }
}
