//! Accessors for nodes.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use crate::generated::disk_pressure::Level;
use crate::generated::{DiskPressure, Node, NodeAvailability, NodeRole, NodeState};

impl Node {
    /// Returns the node's entry for an image that no registry has.
    pub fn image_copy(&self, reference: &str) -> Option<&crate::ImageCopy> {
        self.image_copies.iter().find(|copy| copy.reference == reference)
    }

    /// Returns whether the node is known to have an image that no registry has.
    pub fn has_image_copy(&self, reference: &str) -> bool {
        self.image_copy(reference).is_some_and(|copy| copy.is_present)
    }

    /// Returns the reported hostname, or the node ID if none has been reported.
    pub fn hostname(&self) -> &str {
        match &self.description {
            Some(d) if !d.hostname.is_empty() => &d.hostname,
            _ => &self.id,
        }
    }

    /// Returns whether another node registered the same hostname first. The hostname then resolves
    /// to that node.
    pub fn has_hostname_conflict(&self) -> bool {
        self.status.as_ref().is_some_and(|status| status.hostname_conflict)
    }

    /// Returns whether the reported hostname differs from the hostname that the node joined with.
    pub fn is_renamed(&self) -> bool {
        !self.join_hostname.is_empty() && !self.join_hostname.eq_ignore_ascii_case(self.hostname())
    }

    /// Returns the hostname if it can be trusted, meaning that the node joined with this hostname
    /// and no other node registered it first. The check is needed because a node can report any
    /// hostname after joining.
    pub fn verified_hostname(&self) -> Option<&str> {
        (!self.is_renamed() && !self.has_hostname_conflict()).then(|| self.hostname())
    }

    /// Returns a name that the node cannot spoof: its verified hostname, or otherwise its ID.
    /// Managers are trusted with any hostname.
    pub fn trusted_name(&self) -> &str {
        match self.role() {
            NodeRole::Manager => self.hostname(),
            NodeRole::Worker => self.verified_hostname().unwrap_or(&self.id),
        }
    }

    /// Returns whether the managers have ever accepted a registration of the node. The evidence is
    /// the address that they store with it. The node controls its description, and its state also
    /// changes if it is rejected or late.
    pub fn has_registered(&self) -> bool {
        self.status.as_ref().is_some_and(|status| !status.addr.is_empty())
    }

    /// Returns the last known state, which is unknown until the node first registers.
    pub fn state(&self) -> NodeState {
        self.status.as_ref().map_or(NodeState::NodeUnknown, |s| s.state())
    }

    /// Returns whether the node is down, in which case the state of its tasks is unknown.
    pub fn is_down(&self) -> bool {
        self.state() == NodeState::NodeDown
    }

    /// Returns whether the node is down, but keeps its tasks for now. Draining it ends the pause.
    pub fn is_eviction_paused(&self) -> bool {
        self.status.as_ref().is_some_and(|status| status.eviction_paused)
            && self.availability() != NodeAvailability::Drain
    }

    /// Returns whether the node is registered and sending heartbeats.
    pub fn is_ready(&self) -> bool {
        self.state() == NodeState::NodeReady
    }

    /// Returns the configured availability: active, pause or drain.
    pub fn availability(&self) -> NodeAvailability {
        self.spec.as_ref().map_or(NodeAvailability::Active, |spec| spec.availability())
    }

    /// Returns whether the node is ready and accepts new tasks.
    pub fn is_available(&self) -> bool {
        self.is_ready()
            && self.availability() == NodeAvailability::Active
            && !self.is_shutting_down()
    }

    /// Returns whether the node has reported a host shutdown and its daemon has not registered
    /// again since.
    pub fn is_shutting_down(&self) -> bool {
        self.description.as_ref().is_some_and(|description| description.shutting_down)
    }

    /// Returns whether the node has reported a stop of its daemon, and has not registered again
    /// since.
    pub fn is_daemon_stopping(&self) -> bool {
        self.description.as_ref().is_some_and(|description| description.daemon_stopping)
    }

    /// Returns the configured role. The managers change the actual `role` to match once doing so is
    /// safe.
    pub fn desired_role(&self) -> NodeRole {
        self.spec.as_ref().map_or(NodeRole::Worker, |spec| spec.desired_role())
    }

    /// Returns whether `ip` is the node's listen address or data path address.
    pub fn has_address(&self, ip: IpAddr) -> bool {
        self.description.as_ref().is_some_and(|description| {
            let listen_ip = description.listen_addr.parse::<SocketAddr>().map(|addr| addr.ip());
            listen_ip == Ok(ip) || description.data_path_addr.parse::<IpAddr>() == Ok(ip)
        })
    }

    /// Returns the addresses at which other nodes may reach this one, best first: the local ones,
    /// the configured public one, and the one from which it connects to the managers.
    pub fn endpoints(&self) -> Vec<IpAddr> {
        let Some(description) = &self.description else { return Vec::new() };
        let candidates = [
            description.data_path_addr.as_str(),
            description.secondary_addr.as_str(),
            description.public_addr.as_str(),
            self.observed_addr(),
        ];

        let mut endpoints = Vec::new();
        for address in candidates.iter().filter_map(|text| text.parse::<IpAddr>().ok()) {
            if !endpoints.contains(&address) {
                endpoints.push(address);
            }
        }
        endpoints
    }

    /// Returns the endpoints and the interface addresses. A worker can claim any address.
    pub fn reported_addrs(&self) -> BTreeSet<IpAddr> {
        let on_interfaces = self.description.iter().flat_map(|known| &known.interface_addrs);
        on_interfaces.filter_map(|text| text.parse().ok()).chain(self.endpoints()).collect()
    }

    /// Returns the addresses that are known to lead to this node or its router: all that a manager
    /// reports, but only the one from which a worker has connected.
    pub fn verified_addrs(&self) -> BTreeSet<IpAddr> {
        match self.role() {
            NodeRole::Manager => self.reported_addrs(),
            NodeRole::Worker => self.status.iter().filter_map(|s| s.addr.parse().ok()).collect(),
        }
    }

    /// Returns the address from which the node connects to the managers, or an empty string if that
    /// is a local address.
    pub fn observed_addr(&self) -> &str {
        self.status.as_ref().map_or("", |status| &status.observed_addr)
    }

    /// Returns the public address of a node behind NAT. The local addresses of two nodes are
    /// comparable only if this is the same for both.
    pub fn external_addr(&self) -> Option<&str> {
        let configured = self.description.as_ref().map_or("", |d| d.public_addr.as_str());
        [configured, self.observed_addr()].into_iter().find(|address| !address.is_empty())
    }

    /// Returns whether the node is behind NAT.
    pub fn is_translated(&self) -> bool {
        self.external_addr().is_some()
    }

    /// Returns whether a caller that connects from `remote_ip`, and has the local address
    /// `data_path_addr`, is on this node's host. Several hosts can share a router's address.
    pub fn is_on_host(&self, remote_ip: IpAddr, data_path_addr: &str) -> bool {
        let has_same_local_addr =
            self.description.as_ref().is_some_and(|d| d.data_path_addr == data_path_addr);
        let has_same_router = self.observed_addr().parse::<IpAddr>() == Ok(remote_ip);
        self.has_address(remote_ip) || (has_same_router && has_same_local_addr)
    }

    /// Returns the disk status if the disk is too full for new tasks or images.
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
