//! Entitlements: privileges that a Dockerfile can use only if the client grants them. Dockerfiles
//! and the `ONBUILD` triggers of base images are untrusted.

use std::fmt::{self, Display, Formatter};
use std::str::FromStr;

/// A privilege that the client grants to a build.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Entitlement {
    /// `RUN --network=host`
    NetworkHost,
}

/// Error returned when the client grants an entitlement that this builder does not support.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("entitlement {0:?} is not supported; supported entitlements: network.host")]
pub struct UnsupportedEntitlement(String);

impl FromStr for Entitlement {
    type Err = UnsupportedEntitlement;

    fn from_str(name: &str) -> Result<Self, Self::Err> {
        match name {
            "network.host" => Ok(Self::NetworkHost),
            other => Err(UnsupportedEntitlement(other.to_owned())),
        }
    }
}

impl Display for Entitlement {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NetworkHost => "network.host",
        })
    }
}
