//! Selects the cgroup driver and assigns cgroups to containers.

use super::scope::{self, Slice, SystemdUnavailable};
use super::{is_unified, path};

/// The component that creates the cgroups of containers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Driver {
    /// The engine creates the cgroups directly.
    Cgroupfs,
    /// Each container runs in a scope that systemd delegates to the engine.
    Systemd,
}

impl Driver {
    /// Returns the name that `docker info` reports.
    pub fn name(self) -> &'static str {
        match self {
            Self::Cgroupfs => "cgroupfs",
            Self::Systemd => "systemd",
        }
    }

    /// Returns the driver that created `cgroup`.
    pub fn of(cgroup: &str) -> Self {
        if scope::Scope::of(cgroup).is_some() { Self::Systemd } else { Self::Cgroupfs }
    }
}

/// Error from selecting a driver or a cgroup.
#[derive(Debug, thiserror::Error)]
pub enum DriverError {
    /// The systemd driver was requested on a host that does not support it.
    #[error("cannot use the systemd cgroup driver: {0}; use --cgroup-driver cgroupfs or auto")]
    Unavailable(SystemdUnavailable),
    /// The parent cgroup is not a slice.
    #[error(
        "invalid cgroup parent {0:?}: the systemd cgroup driver requires a valid slice named as \
         \"xxx.slice\""
    )]
    InvalidSlice(String),
}

/// The driver and the parent cgroup of a daemon.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Layout {
    /// Cgroups below the given parent; see [`path`].
    Cgroupfs(String),
    /// Scopes in a custom slice, or in `system.slice` for `None`.
    Systemd(Option<Slice>),
}

impl Layout {
    /// Returns the layout for the daemon's settings on this host. Performs blocking I/O.
    pub fn detect(requested: Option<Driver>, parent: &str) -> Result<Self, DriverError> {
        Self::select(requested, parent, || {
            if !is_unified() {
                return Err(SystemdUnavailable::NoCgroupV2);
            }
            scope::check_systemd()
        })
    }

    /// Checks that the settings are compatible with each other, regardless of the host.
    pub fn validate(requested: Option<Driver>, parent: &str) -> Result<(), DriverError> {
        Self::select(requested, parent, || Ok(())).map(drop)
    }

    /// Without a requested driver, a parent that is a path selects cgroupfs, because only that
    /// driver can use it.
    fn select(
        requested: Option<Driver>,
        parent: &str,
        check_systemd: impl FnOnce() -> Result<(), SystemdUnavailable>,
    ) -> Result<Self, DriverError> {
        let slice = match parent {
            path::DEFAULT_PARENT => Ok(None),
            name => parse_slice(name).map(Some),
        };

        match (requested, slice) {
            (Some(Driver::Systemd), slice) => {
                let slice = slice?;
                check_systemd().map_err(DriverError::Unavailable)?;
                Ok(Self::Systemd(slice))
            }
            (None, Ok(slice)) if check_systemd().is_ok() => Ok(Self::Systemd(slice)),
            _ => Ok(Self::Cgroupfs(parent.to_owned())),
        }
    }

    /// Returns the driver for new containers.
    pub fn driver(&self) -> Driver {
        match self {
            Self::Cgroupfs(_) => Driver::Cgroupfs,
            Self::Systemd(_) => Driver::Systemd,
        }
    }

    /// Returns the cgroup of the container `id` if it does not request a parent.
    pub fn default_cgroup(&self, id: &str) -> String {
        match self {
            Self::Cgroupfs(parent) => path::for_container(parent, "", id),
            Self::Systemd(slice) => scope::container_cgroup(&slice.clone().unwrap_or_default(), id),
        }
    }

    /// Returns the cgroup of the container `id`. `requested` is the container's parent cgroup, or
    /// empty.
    pub fn container_cgroup(&self, requested: &str, id: &str) -> Result<String, DriverError> {
        if requested.is_empty() {
            return Ok(self.default_cgroup(id));
        }

        let slice = match self {
            Self::Cgroupfs(parent) => return Ok(path::for_container(parent, requested, id)),
            Self::Systemd(None) => parse_slice(requested)?,
            Self::Systemd(Some(parent)) => parent.nest(parse_slice(requested)?),
        };
        Ok(scope::container_cgroup(&slice, id))
    }

    /// Returns a placeholder cgroup whose parent exists and has the controllers that containers
    /// get.
    pub fn probe_cgroup(&self) -> String {
        match self {
            Self::Cgroupfs(_) => self.default_cgroup("any"),
            Self::Systemd(_) => format!("{}/any", Slice::default().path()),
        }
    }
}

fn parse_slice(name: &str) -> Result<Slice, DriverError> {
    Slice::parse(name).ok_or_else(|| DriverError::InvalidSlice(name.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selects_systemd_only_if_it_is_available_and_the_parent_is_a_slice() {
        use Driver::{Cgroupfs, Systemd};
        let unavailable = || DriverError::Unavailable(SystemdUnavailable::NoCgroupV2);
        let invalid = || DriverError::InvalidSlice("lab/m1".to_owned());
        for (requested, parent, has_systemd, expected) in [
            (None, "swarmd", true, Ok(Systemd)),
            (None, "apps.slice", true, Ok(Systemd)),
            (None, "lab/m1", true, Ok(Cgroupfs)),
            (None, "swarmd", false, Ok(Cgroupfs)),
            (Some(Cgroupfs), "swarmd", true, Ok(Cgroupfs)),
            (Some(Systemd), "swarmd", true, Ok(Systemd)),
            (Some(Systemd), "swarmd", false, Err(unavailable())),
            (Some(Systemd), "lab/m1", true, Err(invalid())),
        ] {
            let check = || if has_systemd { Ok(()) } else { Err(SystemdUnavailable::NoCgroupV2) };
            let driver = Layout::select(requested, parent, check).map(|layout| layout.driver());
            let driver = driver.map_err(|error| error.to_string());
            let expected = expected.map_err(|error| error.to_string());
            assert_eq!(driver, expected, "{requested:?} {parent} {has_systemd}");
        }
    }

    #[test]
    fn requested_slice_stays_below_custom_daemon_slice() {
        for (daemon, requested, expected) in [
            ("swarmd", "", "/system.slice"),
            ("swarmd", "a-b.slice", "/a.slice/a-b.slice"),
            ("swarmd", "-.slice", ""),
            ("swarmd", "cpu.slice", "/_cpu.slice"),
            ("a.slice", "", "/a.slice"),
            ("a.slice", "-.slice", "/a.slice"),
            ("a.slice", "ab.slice", "/a.slice/a-ab.slice"),
            ("a.slice", "a-b.slice", "/a.slice/a-b.slice"),
        ] {
            let layout = Layout::select(None, daemon, || Ok(())).unwrap();
            let cgroup = layout.container_cgroup(requested, "id").unwrap();
            assert_eq!(cgroup, format!("{expected}/swarmd-id.scope/docker/id"));
            assert_eq!(Driver::of(&cgroup), Driver::Systemd);
        }
    }

    #[test]
    fn rejects_parents_that_are_not_slices() {
        for name in ["/docker/buildx", "a/b.slice", ".slice", "a--b.slice", "-a.slice", "a-.slice"]
        {
            assert!(Layout::Systemd(None).container_cgroup(name, "id").is_err(), "{name}");
        }
    }
}
