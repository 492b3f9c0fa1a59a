//! Converts the ports that a task publishes in host mode to and from their data plane form.

use std::net::IpAddr;

use ipnet::IpNet;
use swarm_api::network::port::host_addresses;
use swarm_api::{PortConfig, PublishMode};
use swarm_overlay_net::HostPort;
use swarm_overlay_net::netlink::address;

use crate::networks::plan;

#[derive(Debug, thiserror::Error)]
#[error("failed to publish port {port}: this node has no address in {host_ip}")]
pub(crate) struct NoAddress {
    port: u16,
    host_ip: String,
}

/// Returns the host-mode ports among `ports`.
pub(crate) fn requested(ports: &[PortConfig]) -> Result<Vec<HostPort>, NoAddress> {
    let mut requested = Vec::new();
    for port in ports.iter().filter(|port| port.mode() == PublishMode::Host && port.target != 0) {
        let Ok(published) = u16::try_from(port.published) else { continue };
        let Ok(target) = u16::try_from(port.target) else { continue };

        let host_ip = if port.host_ip.is_empty() {
            None
        } else {
            let address = host_addresses(&port.host_ip).and_then(select_address);
            Some(
                address
                    .ok_or_else(|| NoAddress { port: published, host_ip: port.host_ip.clone() })?,
            )
        };
        let protocol = plan::to_net_protocol(port.protocol());
        requested.push(HostPort { host_ip, published, target, protocol });
    }
    Ok(requested)
}

/// Returns the address to bind. For a subnet, that is the node's first address in it.
fn select_address(range: IpNet) -> Option<IpAddr> {
    if range.prefix_len() == 0 || range.prefix_len() == range.max_prefix_len() {
        return Some(range.addr());
    }

    let mut addresses = address::list().ok()?.into_iter();
    let found = addresses.find(|entry| entry.is_stable && range.contains(&entry.address))?;
    Some(found.address)
}

pub(super) fn to_port_config(port: &HostPort) -> PortConfig {
    PortConfig {
        name: String::new(),
        protocol: plan::to_api_protocol(port.protocol).into(),
        target: port.target.into(),
        published: port.published.into(),
        mode: PublishMode::Host.into(),
        host_ip: port.host_ip.map(|ip| ip.to_string()).unwrap_or_default(),
        local: false,
        proxy: false,
        allow: Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use swarm_api::network::port::parse_long;

    use super::*;

    #[test]
    #[ignore = "needs root"]
    fn subnet_selects_a_local_address_instead_of_all() {
        let request = |subnet: &str| {
            let port = parse_long(&format!("mode=host,published=80,target=80,host_ip={subnet}"));
            requested(&[port.unwrap()])
        };
        assert_eq!(request("127.0.0.0/8").unwrap()[0].host_ip, Some(IpAddr::from([127, 0, 0, 1])));
        assert!(request("203.0.113.252/30").is_err());
    }
}
