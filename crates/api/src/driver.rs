//! Network drivers: how the nodes make a network.

use crate::generated::NetworkSpec;

/// Drivers of the networks that users make.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Driver {
    /// One network over all nodes.
    Overlay,
    /// Every node has one of its own: tasks reach those on the same node.
    Bridge,
    /// The network that a link of the hosts is in: tasks have addresses of their own there.
    Macvlan,
}

impl Driver {
    /// All of them.
    pub const ALL: [Driver; 3] = [Self::Overlay, Self::Bridge, Self::Macvlan];

    /// As users write it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Overlay => "overlay",
            Self::Bridge => "bridge",
            Self::Macvlan => "macvlan",
        }
    }

    /// The driver of that name.
    pub fn parse(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|driver| driver.name() == name)
    }

    /// The driver that a spec names. The managers refuse specs with unknown drivers.
    pub fn from_spec(spec: Option<&NetworkSpec>) -> Self {
        spec.and_then(|spec| Self::parse(&spec.driver)).unwrap_or(Self::Overlay)
    }
}
