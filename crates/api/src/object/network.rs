//! Questions about networks.

use crate::driver::Driver;
use crate::generated::{Network, NetworkSpec};
use crate::name;
use crate::object::{Stored, annotation_name};

/// Bytes that VXLAN over IPv4 adds to a packet.
const VXLAN_OVERHEAD: u32 = 50;
/// Bytes that WireGuard over IPv4 adds to an encrypted packet, besides those of VXLAN.
const WIREGUARD_OVERHEAD: u32 = 60;

/// Digits of the id of a network that one node has for itself. Ids of the cluster are shorter.
const LOCAL_ID_LEN: usize = 64;

impl Network {
    /// Name in the spec. A removed network keeps it for its last tasks.
    pub fn spec_name(&self) -> &str {
        annotation_name(self.spec.as_ref().and_then(|spec| spec.annotations.as_ref()))
    }

    /// Its driver.
    pub fn driver(&self) -> Driver {
        Driver::from_spec(self.spec.as_ref())
    }

    /// Whether it is the ingress network, which carries published ports.
    pub fn is_ingress(&self) -> bool {
        self.spec.as_ref().is_some_and(|s| s.ingress)
    }

    /// Docker's scope: `swarm`, or `local` for networks that each node has of its own.
    pub fn scope(&self) -> &'static str {
        let is_local = self.id.len() == LOCAL_ID_LEN || name::is_node_network(self.name());
        if is_local { "local" } else { "swarm" }
    }

    /// Whether its traffic between nodes is encrypted.
    pub fn is_encrypted(&self) -> bool {
        self.spec.as_ref().is_none_or(NetworkSpec::is_encrypted)
    }
}

impl NetworkSpec {
    /// Name of the encapsulation between nodes, and the bytes that it adds to each packet.
    pub fn encapsulation(&self) -> (&'static str, u32) {
        if self.is_encrypted() {
            ("VXLAN in WireGuard", VXLAN_OVERHEAD + WIREGUARD_OVERHEAD)
        } else {
            ("VXLAN", VXLAN_OVERHEAD)
        }
    }

    /// Whether traffic between nodes is encrypted, which is the default.
    pub fn is_encrypted(&self) -> bool {
        let is_overlay = Driver::from_spec(Some(self)) == Driver::Overlay;
        is_overlay && self.driver_opts.get("encrypted").is_none_or(|value| value != "false")
    }
}
