//! Ports on which the daemons listen.

use std::net::SocketAddr;

use swarm_api::{Node, PortConfig, Protocol};

/// Returns the purpose of `port` if the node reports that its daemon listens on it.
pub fn daemon_port_purpose(node: &Node, port: &PortConfig) -> Option<&'static str> {
    if port.protocol() != Protocol::Tcp {
        return None;
    }

    let description = node.description.as_ref()?;
    let listen = description.listen_addr.parse::<SocketAddr>();
    if listen.is_ok_and(|addr| u32::from(addr.port()) == port.published) {
        return Some("cluster traffic");
    }
    description.client_ports.contains(&port.published).then_some("client connections")
}
