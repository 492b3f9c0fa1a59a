//! Per-container user namespaces. A container's root user maps to an otherwise unused host ID, so
//! it is unprivileged on the host.
//!
//! The user namespace is created before the container, as the owner of its network namespace. Setup
//! runs as host root, as for any other container, and the main process enters the user namespace
//! just before exec. Layers, volumes and bind mounts are ID-mapped, so files keep their on-disk
//! IDs, and containers with and without a user namespace can share a volume.

use std::fmt::Display;
use std::fs::{self, File};
use std::io;
use std::os::fd::{AsFd, AsRawFd, FromRawFd, OwnedFd, RawFd};
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::Path;

use nix::errno::Errno;
use nix::mount::{MntFlags, umount2};
use nix::sched::{CloneFlags, setns, unshare};
use nix::sys::statfs::{
    CGROUP_SUPER_MAGIC, CGROUP2_SUPER_MAGIC, PROC_SUPER_MAGIC, SYSFS_MAGIC, statfs,
};
use nix::unistd::{Gid, Uid, setfsgid, setfsuid};

use super::user::User;
use crate::error::{Context, OperationError};
use crate::open_tree::{Attributes, DetachedMount};
use crate::plan::VOLUME_DATA_DIR;
use crate::plan::{Plan, PlanMount, USERNS_ERROR_CODE};
use crate::spec::{IdMap, NetworkMode, UnmappedId};
use crate::wire::Failure;

/// Request that opens the user namespace owning another namespace; see ioctl_ns(2).
const NS_GET_USERNS: libc::Ioctl = 0xb701;
/// Preserves capabilities across UID changes; see capabilities(7).
const SECBIT_NO_SETUID_FIXUP: libc::c_ulong = 1 << 2;
const NO_SECUREBITS: libc::c_ulong = 0;

/// The reason why a container cannot run in a user namespace.
#[derive(Debug, thiserror::Error)]
enum UsernsError {
    #[error("container uses the host network")]
    HostNetwork,
    #[error("network namespace is owned by the host's user namespace")]
    OwnedByHost,
    #[error(transparent)]
    Unmapped(#[from] UnmappedId),
    #[error(transparent)]
    Operation(#[from] OperationError),
}

/// A container's user namespace.
pub struct UserNamespace {
    namespace: OwnedFd,
    /// Host UID of the container's root user.
    root_uid: u32,
    /// Host GID of the container's root user.
    root_gid: u32,
}

impl UserNamespace {
    /// Opens the container's user namespace, or returns `None` if it uses the host's. Fails with
    /// [`USERNS_ERROR_CODE`] if the host cannot provide one.
    pub fn open(plan: &Plan) -> Result<Option<Self>, Failure> {
        let Some(map) = &plan.id_map else { return Ok(None) };
        let namespace = open_owning_userns(&plan.network).map_err(userns_failure)?;
        let (root_uid, root_gid) = plan.to_host_owner(0, 0);
        let userns = Self { namespace, root_uid, root_gid };
        userns.check_mounts(plan, map).map_err(userns_failure)?;
        Ok(Some(userns))
    }

    /// Verifies that the filesystems of all bind mounts and volumes support ID mapping, and that
    /// the owners of their top directories are mapped.
    fn check_mounts(&self, plan: &Plan, map: &IdMap) -> Result<(), UsernsError> {
        // The layers of a mounted image are mapped together with the root filesystem.
        for mount in plan.mounts.iter().filter(|mount| mount.image().is_none()) {
            let PlanMount::Bind { source, recursive, .. } = mount else { continue };
            let Some(namespace) = self.idmap_fd(source) else { continue };
            // A missing source is reported when it is mounted.
            let Ok(meta) = fs::metadata(source) else { continue };

            let subject = format!("the owner of {}", source.display());
            map.check(&subject, meta.uid(), &[meta.gid()])?;

            // Creating the mount is the test. It is dropped without being attached.
            let attributes =
                Attributes { user_namespace: Some(namespace), ..Attributes::default() };
            DetachedMount::open(source, *recursive, attributes).with_context(|| {
                format!("filesystem of {} does not support ID-mapped mounts", source.display())
            })?;
        }
        Ok(())
    }

    /// Returns the namespace for an ID-mapped mount of `source`, or `None` for devices and
    /// pseudo-filesystems such as `/proc`, which cannot be ID-mapped.
    pub fn idmap_fd(&self, source: &Path) -> Option<RawFd> {
        let unmapped = [PROC_SUPER_MAGIC, SYSFS_MAGIC, CGROUP_SUPER_MAGIC, CGROUP2_SUPER_MAGIC];
        let is_pseudo_fs =
            statfs(source).is_ok_and(|stat| unmapped.contains(&stat.filesystem_type()));

        let kind = fs::metadata(source).map(|meta| meta.file_type());
        let is_device = kind.is_ok_and(|kind| kind.is_char_device() || kind.is_block_device());

        if is_pseudo_fs || is_device {
            return None;
        }
        Some(self.namespace.as_raw_fd())
    }

    /// Calls `f` with an ID-mapped path to the volume, so that its files have the same IDs as the
    /// container's root filesystem.
    pub fn with_idmapped_volume<E: From<OperationError>>(
        &self,
        volume: &Path,
        f: impl FnOnce(&Path) -> Result<(), E>,
    ) -> Result<(), E> {
        let target = Path::new("./volume");
        // Copy-up stages files in the parent of a volume's data directory, so map that parent. For
        // a host directory, map only the directory itself.
        let (dir, mapped_volume) = match volume.parent() {
            Some(dir) if volume.ends_with(VOLUME_DATA_DIR) => (dir, target.join(VOLUME_DATA_DIR)),
            _ => (volume, target.to_owned()),
        };

        let mount_result = fs::create_dir_all(target).and_then(|()| {
            let user_namespace = self.idmap_fd(dir);
            let attributes = Attributes { private: true, user_namespace, ..Attributes::default() };
            // The data directory may be a mount point, so a clone of its parent needs submounts.
            let recursive = dir != volume;
            let tree = DetachedMount::open(dir, recursive, attributes)?;
            tree.attach(File::open(target)?.as_fd())
        });
        mount_result
            .with_context(|| format!("failed to create ID-mapped mount of {}", dir.display()))?;

        let result = f(&mapped_volume);
        let _ = umount2(target, MntFlags::MNT_DETACH);
        result
    }

    /// Sets the filesystem IDs so that files created by this process and its children are owned by
    /// the container's root user.
    pub fn set_fs_ids_to_root(&self) -> Result<(), OperationError> {
        const OPERATION: &str = "failed to set filesystem IDs to container root";

        // Changing the filesystem UID would otherwise drop the capabilities for file access.
        set_securebits(SECBIT_NO_SETUID_FIXUP).context(OPERATION)?;
        setfsgid(Gid::from_raw(self.root_gid));
        setfsuid(Uid::from_raw(self.root_uid));
        set_securebits(NO_SECUREBITS).context(OPERATION)
    }

    /// Prepares the main process to enter the namespace as `user`.
    pub fn prepare_entry(&self, plan: &Plan, user: &User) -> UsernsEntry {
        let has_sys_admin = plan.capabilities.iter().any(|name| name == "CAP_SYS_ADMIN");
        UsernsEntry { namespace: self.namespace.as_raw_fd(), user: user.clone(), has_sys_admin }
    }
}

fn set_securebits(bits: libc::c_ulong) -> nix::Result<()> {
    // SAFETY: all arguments are integers.
    Errno::result(unsafe { libc::prctl(libc::PR_SET_SECUREBITS, bits) }).map(drop)
}

/// Creates a failure that would not occur in the host's user namespace.
pub fn userns_failure(error: impl Display) -> Failure {
    Failure { message: error.to_string(), code: USERNS_ERROR_CODE }
}

/// Rejects a user with IDs that the container's user namespace does not map.
pub fn check_user(plan: &Plan, user: &User) -> Result<(), UnmappedId> {
    let Some(map) = &plan.id_map else { return Ok(()) };
    map.check(&format!("user {}:{}", user.uid, user.gid), user.uid, &user.groups)
}

/// Opens the user namespace that owns the container's network namespace.
fn open_owning_userns(network: &NetworkMode) -> Result<OwnedFd, UsernsError> {
    let NetworkMode::Namespace(path) = network else {
        return Err(UsernsError::HostNetwork);
    };

    let owner =
        open_foreign_owner(path).with_context(|| format!("failed to open {}", path.display()))?;
    owner.ok_or(UsernsError::OwnedByHost)
}

/// Opens the user namespace that owns the namespace at `path`. Returns `None` if the owner is the
/// user namespace of this process.
fn open_foreign_owner(path: &Path) -> io::Result<Option<OwnedFd>> {
    let namespace = File::open(path)?;
    // SAFETY: the request takes no argument. The returned descriptor is checked and has no other
    // owner.
    let owner = unsafe {
        let fd = Errno::result(libc::ioctl(namespace.as_raw_fd(), NS_GET_USERNS))?;
        File::from_raw_fd(fd)
    };

    if owner.metadata()?.ino() == fs::metadata("/proc/self/ns/user")?.ino() {
        return Ok(None);
    }
    Ok(Some(owner.into()))
}

/// Parameters for moving a container's main process into its user namespace.
#[derive(Clone)]
pub struct UsernsEntry {
    namespace: RawFd,
    user: User,
    /// Whether the container has `CAP_SYS_ADMIN`.
    has_sys_admin: bool,
}

impl AsRawFd for UsernsEntry {
    fn as_raw_fd(&self) -> RawFd {
        self.namespace
    }
}

impl UsernsEntry {
    /// Enters the namespace. The process gains all capabilities inside it and loses all
    /// capabilities outside.
    pub fn enter(&self) -> Result<(), OperationError> {
        const OPERATION: &str = "failed to enter user namespace";

        // SAFETY: the process that created the container keeps the descriptor open for this
        // process.
        let namespace = unsafe { std::os::fd::BorrowedFd::borrow_raw(self.namespace) };
        setns(namespace, CloneFlags::CLONE_NEWUSER).context(OPERATION)?;

        // `CAP_SYS_ADMIN` applies only to namespaces that the container's user namespace owns, and
        // the current ones were created by host root. New mount and UTS namespaces let the
        // container mount filesystems and change its host name.
        if self.has_sys_admin {
            unshare(CloneFlags::CLONE_NEWNS | CloneFlags::CLONE_NEWUTS).context(OPERATION)?;
        }
        Ok(())
    }

    pub fn switch_user(&self) -> Result<(), Failure> {
        self.user.apply()
    }
}
