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
}

impl Driver {
    /// All supported drivers.
    pub const ALL: [Driver; 3] = [Self::Overlay, Self::Bridge, Self::Macvlan];

    /// Returns the user-facing driver name.
    pub fn name(self) -> &'static str {
        match self {
            Self::Overlay => "overlay",
            Self::Bridge => "bridge",
            Self::Macvlan => "macvlan",
        }
    }

    /// Parses a driver name.
    pub fn parse(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|driver| driver.name() == name)
    }

    /// Returns the driver configured in `spec`, defaulting to overlay. Managers reject specs with unknown drivers.
    pub fn from_spec(spec: Option<&NetworkSpec>) -> Self {
        spec.and_then(|spec| Self::parse(&spec.driver)).unwrap_or(Self::Overlay)
    }
}
