//! Network drivers.

use crate::generated::NetworkSpec;

/// Driver of a user-defined network.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Driver {
    /// A network that spans all nodes.
    Overlay,
    /// A node-local network. Tasks can reach only tasks on the same node.
    Bridge,
    /// The network of a host interface. Each task has its own address on that network.
    Macvlan,
    /// Like macvlan, but all tasks share the MAC address of the host interface.
    Ipvlan,
}

impl Driver {
    /// All supported drivers.
    pub const ALL: [Driver; 4] = [Self::Overlay, Self::Bridge, Self::Macvlan, Self::Ipvlan];

    /// Returns the user-facing driver name.
    pub fn name(self) -> &'static str {
        match self {
            Self::Overlay => "overlay",
            Self::Bridge => "bridge",
            Self::Macvlan => "macvlan",
            Self::Ipvlan => "ipvlan",
        }
    }

    /// Returns whether containers are attached directly to the network of a host interface.
    pub fn is_lan(self) -> bool {
        matches!(self, Self::Macvlan | Self::Ipvlan)
    }

    /// Parses a driver name.
    pub fn parse(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|driver| driver.name() == name)
    }

    /// Returns the driver configured in `spec`, defaulting to overlay. Managers reject specs with
    /// unknown drivers.
    pub fn from_spec(spec: Option<&NetworkSpec>) -> Self {
        spec.and_then(|spec| Self::parse(&spec.driver)).unwrap_or(Self::Overlay)
    }
}
