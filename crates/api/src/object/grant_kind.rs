//! Classes of grants, which an admin can give to the repository of a followed stack.

use crate::{ApiClient, GrantKind};

impl GrantKind {
    /// All kinds that can be granted.
    pub const ALL: [Self; 8] = [
        Self::HostAccess,
        Self::DockerSocket,
        Self::Ports,
        Self::LogDriver,
        Self::Priority,
        Self::Limits,
        Self::Settings,
        Self::ConcurrentRuns,
    ];

    /// Returns the user-facing name.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Unknown => "unknown",
            Self::HostAccess => "host-access",
            Self::Priority => "priority",
            Self::Ports => "ports",
            Self::Limits => "limits",
            Self::Settings => "settings",
            Self::ConcurrentRuns => "concurrent-runs",
            Self::DockerSocket => "docker-socket",
            Self::LogDriver => "log-driver",
        }
    }
}

impl ApiClient {
    /// Returns whether an admin has granted the settings of `kind` to this operator.
    pub fn has_grant(&self, kind: GrantKind) -> bool {
        self.grants.contains(&kind.into())
    }
}
