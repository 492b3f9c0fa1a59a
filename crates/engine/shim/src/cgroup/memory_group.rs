//! A parent cgroup that limits the total memory of several containers.
//!
//! Memory that a container has allocated stays charged to the ancestors of its cgroup after that is
//! removed. The limit therefore also covers what a container has passed on before it exited, such as
//! a memfd.

use std::fs;
use std::io;
use std::path::Path;

use super::driver::Layout;
use super::limits::{Limits, UNLIMITED};
use super::path::{self, CONTAINER_PARENT};
use super::scope::{self, Slice};
use super::v1::Hierarchies;
use super::{ENABLE_MEMORY_CONTROLLER, ROOT, is_unified, supports_memory_limit, v2};
use crate::spec::Resources;

/// The location of a group. The kernel gives it the CPU and I/O weight of one container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MemoryGroup {
    /// The absolute path of its cgroup.
    Cgroupfs(String),
    /// The slice that contains the scopes of its containers.
    Systemd(Slice),
}

impl MemoryGroup {
    /// Returns the group `name`, which must be a valid stack name to be unique.
    pub fn new(layout: &Layout, name: &str) -> Self {
        // A dash would nest the slice of `shop-eu` in that of `shop`.
        let escaped = name.replace(|c: char| !c.is_ascii_alphanumeric() && c != '_', ".");
        let leaf = format!("swarmd_{escaped}");

        match layout {
            Layout::Cgroupfs(parent) => {
                Self::Cgroupfs(path::for_container(parent, path::NO_CONTAINER_PARENT, &leaf))
            }
            Layout::Systemd(parent) => {
                Self::Systemd(parent.clone().unwrap_or_default().child(&leaf))
            }
        }
    }

    /// Returns the cgroup of the member `id`.
    pub fn container_cgroup(&self, id: &str) -> String {
        match self {
            Self::Cgroupfs(group) => format!("{group}/{CONTAINER_PARENT}/{id}"),
            Self::Systemd(slice) => scope::container_cgroup(slice, id),
        }
    }

    /// Creates the group if necessary, and limits it to `memory` bytes, plus `swap` bytes unless that
    /// is `None`. Performs blocking I/O.
    ///
    /// If the group uses more and the kernel cannot reclaim it, cgroup v2 invokes the OOM killer,
    /// whereas cgroup v1 fails with [`io::ErrorKind::ResourceBusy`].
    pub fn set_limit(&self, memory: u64, swap: Option<u64>) -> io::Result<()> {
        // Unlike a container's own limit, this one restricts an operator, so it is never omitted.
        if !supports_memory_limit() {
            let message = format!("the kernel cannot limit memory: {ENABLE_MEMORY_CONTROLLER}");
            return Err(io::Error::new(io::ErrorKind::Unsupported, message));
        }

        let group = match self {
            Self::Cgroupfs(group) => group,
            // systemd would overwrite the control files of a slice.
            Self::Systemd(slice) => return scope::limit_memory(slice, memory, swap),
        };

        let total = swap.and_then(|swap| i64::try_from(memory.saturating_add(swap)).ok());
        let memory_swap = Some(total.unwrap_or(UNLIMITED));
        let resources = Resources { memory: Some(memory), memory_swap, ..Resources::default() };
        let limits = Limits { memory: Limits::new(&resources, group).memory, ..Limits::default() };

        if is_unified() {
            let directory = Path::new(ROOT).join(group.trim_start_matches('/'));
            fs::create_dir_all(&directory)?;
            return v2::apply(&directory, &limits);
        }

        let hierarchies = Hierarchies::of(group);
        hierarchies.create()?;
        hierarchies.apply(&limits)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cgroup::driver::Driver;

    #[test]
    fn members_keep_their_driver_and_groups_do_not_nest() {
        let cgroupfs = MemoryGroup::new(&Layout::Cgroupfs("swarmd".into()), "shop-eu");
        assert_eq!(cgroupfs.container_cgroup("id"), "/swarmd/docker/swarmd_shop.eu/docker/id");

        let cgroup = MemoryGroup::new(&Layout::Systemd(None), "shop-eu").container_cgroup("id");
        assert_eq!(cgroup, "/system.slice/system-swarmd_shop.eu.slice/swarmd-id.scope/docker/id");
        assert_eq!(Driver::of(&cgroup), Driver::Systemd);
    }
}
