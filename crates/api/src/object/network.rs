//! Accessors for networks.

use crate::generated::{Network, NetworkSpec};
use crate::name;
use crate::network::driver::Driver;
use crate::object::{Stored, annotation_name};

/// Per-packet overhead of VXLAN over IPv4, in bytes.
const VXLAN_OVERHEAD: u32 = 50;
/// Additional per-packet overhead of WireGuard over IPv4, in bytes.
const WIREGUARD_OVERHEAD: u32 = 60;

/// Length of the ID of a node-local network. Cluster network IDs are shorter.
const LOCAL_ID_LEN: usize = 64;

impl Network {
    /// Returns the name from the spec, even if the network is pending deletion.
    pub fn spec_name(&self) -> &str {
        annotation_name(self.spec.as_ref().and_then(|spec| spec.annotations.as_ref()))
    }

    /// Returns the network driver.
    pub fn driver(&self) -> Driver {
        Driver::from_spec(self.spec.as_ref())
    }

    /// See [`NetworkSpec::is_configured_per_node`].
    pub fn is_configured_per_node(&self) -> bool {
        self.spec.as_ref().is_some_and(NetworkSpec::is_configured_per_node)
    }

    /// Returns whether this is the ingress network, which carries traffic for published ports.
    pub fn is_ingress(&self) -> bool {
        self.spec.as_ref().is_some_and(|s| s.ingress)
    }

    /// Returns the Docker network scope: `swarm`, or `local` for node-local networks.
    pub fn scope(&self) -> &'static str {
        let is_local = self.id.len() == LOCAL_ID_LEN || name::is_predefined_network(self.name());
        if is_local { "local" } else { "swarm" }
    }

    /// Returns whether traffic between nodes is encrypted.
    pub fn is_encrypted(&self) -> bool {
        self.spec.as_ref().is_none_or(NetworkSpec::is_encrypted)
    }
}

impl NetworkSpec {
    /// Returns whether each node takes the subnet and options from its own config-only network and
    /// allocates the addresses. Overlay networks contain a copy of one configuration instead.
    pub fn is_configured_per_node(&self) -> bool {
        !self.config_from.is_empty()
            && self.ipam.is_empty()
            && self.driver_opts.is_empty()
            && Driver::from_spec(Some(self)) != Driver::Overlay
    }

    /// Returns whether tasks can reach only the tasks on their own node.
    pub fn is_confined_to_node(&self) -> bool {
        let driver = Driver::from_spec(Some(self));
        let has_parent = self.driver_opts.contains_key("parent") || self.is_configured_per_node();
        driver == Driver::Bridge || (driver.is_lan() && !has_parent)
    }

    /// Returns the name of the encapsulation used between nodes and its per-packet overhead in
    /// bytes.
    pub fn encapsulation(&self) -> (&'static str, u32) {
        if self.is_encrypted() {
            ("VXLAN in WireGuard", VXLAN_OVERHEAD + WIREGUARD_OVERHEAD)
        } else {
            ("VXLAN", VXLAN_OVERHEAD)
        }
    }

    /// Returns whether traffic between nodes is encrypted. Overlay networks are encrypted by
    /// default.
    pub fn is_encrypted(&self) -> bool {
        let is_overlay = Driver::from_spec(Some(self)) == Driver::Overlay;
        is_overlay && self.driver_opts.get("encrypted").is_none_or(|value| value != "false")
    }
}
