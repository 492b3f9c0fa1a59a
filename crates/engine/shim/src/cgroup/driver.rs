//! Selects the cgroup driver and assigns cgroups to containers.
//!
//! Two settings name a parent cgroup. The *daemon parent* applies to all containers, and the
//! *container parent* is the `--cgroup-parent` of one container. The cgroupfs driver reads both as
//! paths, whereas the systemd driver requires names of slices, such as `a-b.slice`.

use super::scope::{self, Slice, SystemdUnavailable};
use super::{is_unified, path};
/// Stands for a container ID in [`Layout::probe_cgroup`].
const PLACEHOLDER_ID: &str = "any";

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
    /// Returns the layout for the daemon's settings on this host. Without a configured `driver`,
    /// systemd is used if possible. Performs blocking I/O.
    pub fn detect(driver: Option<Driver>, daemon_parent: &str) -> Result<Self, DriverError> {
        Self::select(driver, daemon_parent, check_host_systemd)
    }

    /// Checks that the settings are compatible with each other, regardless of the host.
    pub fn validate(driver: Option<Driver>, daemon_parent: &str) -> Result<(), DriverError> {
        if driver == Some(Driver::Systemd) {
            daemon_slice(daemon_parent)?;
        }
        Ok(())
    }

    /// Implements [`Self::detect`]. `check_systemd` is called only if systemd is a candidate.
    fn select(
        driver: Option<Driver>,
        daemon_parent: &str,
        check_systemd: impl FnOnce() -> Result<(), SystemdUnavailable>,
    ) -> Result<Self, DriverError> {
        match driver {
            Some(Driver::Cgroupfs) => Ok(Self::Cgroupfs(daemon_parent.to_owned())),
            Some(Driver::Systemd) => {
                let slice = daemon_slice(daemon_parent)?;
                check_systemd().map_err(DriverError::Unavailable)?;
                Ok(Self::Systemd(slice))
            }
            None => {
                // A parent that is a path instead of a slice works only with cgroupfs.
                if let Ok(slice) = daemon_slice(daemon_parent)
                    && check_systemd().is_ok()
                {
                    Ok(Self::Systemd(slice))
                } else {
                    Ok(Self::Cgroupfs(daemon_parent.to_owned()))
                }
            }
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
            Self::Cgroupfs(daemon_parent) => {
                path::for_container(daemon_parent, path::NO_CONTAINER_PARENT, id)
            }
            Self::Systemd(slice) => scope::container_cgroup(&slice.clone().unwrap_or_default(), id),
        }
    }

    /// Returns the cgroup of the container `id`. `container_parent` is empty if it has none.
    pub fn container_cgroup(
        &self,
        container_parent: &str,
        id: &str,
    ) -> Result<String, DriverError> {
        if container_parent.is_empty() {
            return Ok(self.default_cgroup(id));
        }

        match self {
            Self::Cgroupfs(daemon_parent) => {
                Ok(path::for_container(daemon_parent, container_parent, id))
            }
            Self::Systemd(daemon_slice) => {
                let mut slice = parse_slice(container_parent)?;
                // If the daemon has a custom slice, its containers stay inside of it.
                if let Some(daemon_slice) = daemon_slice {
                    slice = daemon_slice.nest(slice);
                }
                Ok(scope::container_cgroup(&slice, id))
            }
        }
    }

    /// Returns a cgroup path for checks such as [`super::supports_swap_limit`] when there is no
    /// container to check. The cgroup itself does not exist, but its parent does, and has the
    /// controllers that containers get.
    pub fn probe_cgroup(&self) -> String {
        match self {
            Self::Cgroupfs(_) => self.default_cgroup(PLACEHOLDER_ID),
            Self::Systemd(_) => format!("{}/{PLACEHOLDER_ID}", Slice::default().path()),
        }
    }
}

/// Checks that this host can use the systemd driver.
fn check_host_systemd() -> Result<(), SystemdUnavailable> {
    if !is_unified() {
        return Err(SystemdUnavailable::NoCgroupV2);
    }
    scope::check_systemd()
}

/// Returns the slice that the daemon parent names, or `None` if the setting has its default value.
fn daemon_slice(daemon_parent: &str) -> Result<Option<Slice>, DriverError> {
    if daemon_parent == path::DEFAULT_PARENT {
        return Ok(None);
    }
    parse_slice(daemon_parent).map(Some)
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
