//! Questions about nodes.

use std::net::{IpAddr, SocketAddr};

use crate::generated::disk_pressure::Level;
use crate::generated::{DiskPressure, Node, NodeAvailability, NodeRole, NodeState, Protocol};

impl Node {
    /// The ports that programs of its host have, as far as it has told.
    pub fn host_process_ports(&self, protocol: Protocol) -> &[u32] {
        match (&self.description, protocol) {
            (Some(description), Protocol::Tcp) => &description.host_ports,
            (Some(description), Protocol::Udp) => &description.host_udp_ports,
            _ => &[],
        }
    }

    /// Hostname as the node reported it; its id before the first report.
    pub fn hostname(&self) -> &str {
        match &self.description {
            Some(d) if !d.hostname.is_empty() => &d.hostname,
            _ => &self.id,
        }
    }

    /// Whether another node had the same hostname first, so that the name means that node.
    pub fn has_hostname_conflict(&self) -> bool {
        self.status.as_ref().is_some_and(|status| status.hostname_conflict)
    }

    /// Whether the node reports a different hostname than the one it joined with.
    pub fn is_renamed(&self) -> bool {
        !self.join_hostname.is_empty() && !self.join_hostname.eq_ignore_ascii_case(self.hostname())
    }

    /// Returns the hostname if others may rely on it: the node joined with it, and no other node had it first. A node can
    /// report any hostname later.
    pub fn verified_hostname(&self) -> Option<&str> {
        (!self.is_renamed() && !self.has_hostname_conflict()).then(|| self.hostname())
    }

    /// Returns a name that the node cannot use to impersonate anything: its verified hostname, or else its ID. Managers are
    /// trusted with any hostname.
    pub fn trusted_name(&self) -> &str {
        match self.role() {
            NodeRole::Manager => self.hostname(),
            NodeRole::Worker => self.verified_hostname().unwrap_or(&self.id),
        }
    }

    /// Last known state; unknown before the node first registered.
    pub fn state(&self) -> NodeState {
        self.status.as_ref().map_or(NodeState::NodeUnknown, |s| s.state())
    }

    /// Whether it is down. Nothing is known of its tasks then.
    pub fn is_down(&self) -> bool {
        self.state() == NodeState::NodeDown
    }

    /// Whether it is registered and sends heartbeats.
    pub fn is_ready(&self) -> bool {
        self.state() == NodeState::NodeReady
    }

    /// Availability as set by a user: active, paused or drained.
    pub fn availability(&self) -> NodeAvailability {
        self.spec.as_ref().map_or(NodeAvailability::Active, |spec| spec.availability())
    }

    /// Whether it is ready and takes new tasks.
    pub fn is_available(&self) -> bool {
        self.is_ready() && self.availability() == NodeAvailability::Active
    }

    /// The role that a user has set; `role` follows when that is safe.
    pub fn desired_role(&self) -> NodeRole {
        self.spec.as_ref().map_or(NodeRole::Worker, |spec| spec.desired_role())
    }

    /// Whether this is one of the addresses that it reported.
    pub fn has_address(&self, ip: IpAddr) -> bool {
        self.description.as_ref().is_some_and(|description| {
            let listen_ip = description.listen_addr.parse::<SocketAddr>().map(|addr| addr.ip());
            listen_ip == Ok(ip) || description.data_path_addr.parse::<IpAddr>() == Ok(ip)
        })
    }

    /// The disk that is too full for new tasks or images, if there is one.
    pub fn full_disk(&self) -> Option<&DiskPressure> {
        let disk = self.status.as_ref()?.disk.as_ref()?;
        (disk.level() == Level::Full).then_some(disk)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::generated::NodeStatus;

    #[test]
    fn unregistered_node_is_neither_down_nor_ready() {
        let mut node = Node::default();
        assert!(!node.is_down() && !node.is_ready());
        node.status =
            Some(NodeStatus { state: NodeState::NodeDown.into(), ..NodeStatus::default() });
        assert!(node.is_down());
    }
}
