//! Accessors for the network policy of a service. `swarm-network-policy` interprets the rules.

use crate::generated::{NetworkPolicy, ServiceSpec};

impl NetworkPolicy {
    /// Returns the rules for inbound connections, or `None` if they are unrestricted.
    pub fn ingress_rules(&self) -> Option<&[String]> {
        Some(self.ingress.as_ref()?.rules.as_slice())
    }

    /// Returns the rules for outbound connections, or `None` if they are unrestricted.
    pub fn egress_rules(&self) -> Option<&[String]> {
        Some(self.egress.as_ref()?.rules.as_slice())
    }
}

impl ServiceSpec {
    /// See [`NetworkPolicy::ingress_rules`].
    pub fn ingress_rules(&self) -> Option<&[String]> {
        self.network_policy.as_ref()?.ingress_rules()
    }

    /// See [`NetworkPolicy::egress_rules`].
    pub fn egress_rules(&self) -> Option<&[String]> {
        self.network_policy.as_ref()?.egress_rules()
    }

    /// Returns whether the service restricts its connections in either direction.
    pub fn has_network_policy(&self) -> bool {
        self.ingress_rules().is_some() || self.egress_rules().is_some()
    }
}
