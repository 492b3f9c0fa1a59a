//! Options of Docker's bridge driver.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};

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

    fn set(&mut self, name: &str, value: &str) -> Result<(), String> {
        let link_name = |full_name: &str| match value {
            "" => Ok(None),
            _ if is_valid_link_name(full_name) => Ok(Some(value.to_owned())),
            _ => Err("invalid interface name"),
        };
        let unsupported = || Err("not supported by this daemon".to_owned());
        match name {
            "driver.mtu" => self.mtu = parse_mtu(value)?,
            "bridge.name" => self.name = link_name(value)?,
            "container_iface_prefix" => self.interface_prefix = link_name(&format!("{value}0"))?,
            "bridge.enable_icc" => self.is_isolated = !parse_bool(value)?,
            "bridge.enable_ip_masquerade" if !parse_bool(value)? => self.egress = Egress::Routed,
            "bridge.host_binding_ipv4" => {
                let address: IpAddr = value.parse().map_err(|_| "invalid IP address")?;
                self.host_binding = Some(address).filter(|address| !address.is_unspecified());
            }
            // Keys are sorted, so disabled masquerading has already been recorded.
            "host_ipv4" if self.egress != Egress::Routed => {
                let address: Ipv4Addr = value.parse().map_err(|_| "invalid IP address")?;
                self.egress = Egress::Snat(address);
            }
            // An internal network has no link to the host, so it is always isolated.
            "bridge.gateway_mode_ipv4" | "bridge.gateway_mode_ipv6"
                if !matches!(value, "nat" | "isolated") =>
            {
                return unsupported();
            }
            "bridge.inhibit_ipv4" if parse_bool(value)? => return unsupported(),
            "bridge.trusted_host_interfaces" | "host_ipv6" if !value.is_empty() => {
                return unsupported();
            }
            _ => {}
        }
        Ok(())
    }
}

/// Parses an MTU. 0 selects the default.
fn parse_mtu(value: &str) -> Result<Option<u32>, String> {
    match value.parse() {
        Ok(0) => Ok(None),
        Ok(mtu) if MTU_RANGE.contains(&mtu) => Ok(Some(mtu)),
        _ => Err(format!("expected {} to {}", MTU_RANGE.start(), MTU_RANGE.end())),
    }
}

/// Parses a boolean in Go's syntax.
fn parse_bool(value: &str) -> Result<bool, &'static str> {
    match value {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Ok(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Ok(false),
        _ => Err("expected true or false"),
    }
}

#[cfg(test)]
mod tests {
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
