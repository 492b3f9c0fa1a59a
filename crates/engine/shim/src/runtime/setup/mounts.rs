//! Builds a container's filesystem in its own mount namespace, and sets it as the root of the
//! calling process.
//!
//! This is the only code that mounts anything in a container, for both its main process and `cp` in
//! a stopped container. The image and the volumes are untrusted, and other containers can change
//! shared volumes concurrently. Every target is therefore resolved beneath the root to a file
//! descriptor, the location of that descriptor is checked, and the mount is attached to the
//! descriptor. No path in the container is passed to the kernel while the host's filesystem is
//! reachable.
//!
//! - [`system`]: procfs, sysfs, cgroups, and the masked and read-only paths.
//! - [`dev`]: `/dev` and its device nodes.
//! - [`requested`]: bind mounts, volumes, tmpfs mounts, secrets, and the generated files in `/etc`.
//! - [`subpath`], [`tmpfs`]: the sources of subpath and tmpfs mounts.
//! - [`paths`]: path resolution, and the rules for mount targets.

pub mod dev;
mod error;
mod paths;
mod requested;
pub mod subpath;
mod system;
mod tmpfs;

use std::os::fd::OwnedFd;
use std::path::Path;

use nix::mount::{MntFlags, MsFlags, mount, umount2};
use pathrs::Root;

pub use self::error::MountError;
pub use self::paths::resolve_path;
pub use self::requested::{Sources, StagedMount, stage_all};
use crate::error::{Context, OperationError};
use crate::open_tree::{self, set_read_only};
use crate::plan::Plan;

/// A container's filesystem under construction.
pub struct Filesystem<'a> {
    plan: &'a Plan,
    root: Root,
    /// The tmpfs that holds the cgroup v1 hierarchies. It remains writable until all mount points
    /// exist.
    cgroup_tmpfs: Option<OwnedFd>,
}

impl<'a> Filesystem<'a> {
    /// Mounts `/proc`, `/dev` and `/sys` in the root filesystem at `root`. The calling process must
    /// be in the container's namespaces, because the kernel binds these filesystems to the
    /// namespaces of the process that mounts them.
    pub fn new(plan: &'a Plan, root: &Path) -> Result<Self, MountError> {
        let root = Root::open(root).context("failed to open root filesystem")?;
        paths::check_image(&root)?;

        system::mount_proc(&root)?;
        dev::create(plan, &root)?;
        let cgroup_tmpfs = system::mount_sys(plan, &root)?;
        Ok(Self { plan, root, cgroup_tmpfs })
    }

    /// Sets the container's kernel parameters.
    pub fn write_sysctls(&self) -> Result<(), OperationError> {
        for (name, value) in &self.plan.sysctls {
            let host_value = super::sysctl::to_host_value(name, value, self.plan.id_map.as_ref());
            system::write_sysctl(&self.root, name, host_value.as_deref().unwrap_or(value))
                .with_context(|| format!("failed to set sysctl {name} to {value:?}"))?;
        }
        Ok(())
    }

    /// Creates the mounts that the plan requests.
    pub fn mount_all(&self, sources: Sources<'_>) -> Result<(), MountError> {
        // If the user bind-mounts a host directory that contains the container's root, the
        // recursive mount would include a copy of that root, whose `/proc` is never masked. An
        // unbindable mount is left out of recursive mounts.
        self.set_propagation(MsFlags::MS_UNBINDABLE)?;
        requested::mount_all(self.plan, &self.root, sources)?;
        Ok(self.set_propagation(MsFlags::MS_PRIVATE)?)
    }

    fn set_propagation(&self, kind: MsFlags) -> Result<(), OperationError> {
        open_tree::set_flags(&self.root, kind).context("failed to set root mount propagation")
    }

    /// Creates the working directory if it is missing, and returns its path without symlinks.
    pub fn create_workdir(&self) -> Result<String, MountError> {
        let workdir = &self.plan.workdir;
        let path = paths::resolve_path(&self.root, Path::new(workdir))?;
        if path.starts_with("/proc") && path != Path::new("/proc") {
            return Err(MountError::WorkdirInProc(workdir.clone()));
        }

        match self.root.resolve(&path) {
            Ok(fd) if paths::is_directory(&fd) => {}
            Ok(_) => return Err(MountError::WorkdirNotDirectory(workdir.clone())),
            Err(_) => {
                paths::create(&self.root, &path, paths::FileKind::Directory)
                    .with_context(|| format!("cannot create working directory {workdir}"))?;
            }
        }

        let path = path.into_os_string().into_string();
        path.map_err(|_| MountError::WorkdirNotUtf8(workdir.clone()))
    }

    /// Applies the masked and read-only paths, pivots into the filesystem, and detaches the host's
    /// root.
    pub fn enter(self) -> Result<(), MountError> {
        let is_unconfined = self.plan.system_paths;
        if !is_unconfined {
            system::restrict_cgroups(self.cgroup_tmpfs.as_ref())?;
        }
        system::restrict_paths(self.plan, &self.root)?;
        if self.plan.read_only {
            set_read_only(&self.root).context("failed to remount root filesystem read-only")?;
        }

        // With both arguments set to ".", pivot_root(2) stacks the old root on top of the new one,
        // so the image needs no directory for the old root.
        nix::unistd::fchdir(&self.root)
            .and_then(|()| nix::unistd::pivot_root(".", "."))
            .and_then(|()| umount2(".", MntFlags::MNT_DETACH))
            .and_then(|()| nix::unistd::chdir("/"))
            .context("pivot_root failed")?;

        if self.plan.shared_mount_sources().next().is_some() {
            // As in Docker, a container with a shared bind mount has a shared root.
            mount(None::<&str>, "/", None::<&str>, MsFlags::MS_SHARED, None::<&str>)
                .context("failed to set root mount propagation to shared")?;
        }
        Ok(())
    }
}
