//! User namespaces of containers: a container's ids are a range of the host's that nobody else uses, so its root has no rights
//! outside.
//!
//! The user namespace exists before the container, as the owner of its network namespace. The host's root sets everything up,
//! as for any other container, and the first process enters the user namespace last, before it executes its command. Layers,
//! volumes and binds are mounted with an id mapping, so files keep their ids on disk, and containers with and without a user
//! namespace can share a volume.

use std::fs::{self, File};
use std::io;
use std::os::fd::{AsFd, AsRawFd, FromRawFd, OwnedFd, RawFd};
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::mount::{MntFlags, umount2};
use nix::sched::{CloneFlags, setns, unshare};
use nix::sys::stat::fstat;
use nix::sys::statfs::{
    CGROUP_SUPER_MAGIC, CGROUP2_SUPER_MAGIC, PROC_SUPER_MAGIC, SYSFS_MAGIC, statfs,
};
use nix::unistd::{Gid, Uid, setfsgid, setfsuid};
use pathrs::Root;

use super::failure;
use super::open_tree::{Attributes, Tree};
use super::user::User;
use crate::plan::{Plan, PlanMount, USERNS_ERROR_CODE};
use crate::spec::NetworkMode;
use crate::volume::DATA;
use crate::wire::Failure;

/// Opens the user namespace that owns another namespace (ioctl_ns(2)).
const NS_GET_USERNS: libc::Ioctl = 0xb701;
/// Capabilities stay as they are when the user changes (capabilities(7)).
const SECBIT_NO_SETUID_FIXUP: libc::c_ulong = 1 << 2;

/// Number of user and group ids in a container.
const ID_COUNT: u32 = 1 << 16;

/// A container's user namespace.
pub struct UserNamespace {
    namespace: OwnedFd,
    /// The id on the host of the container's root.
    base_id: u32,
}

impl UserNamespace {
    /// `None` if the container has the host's users. Fails with [`NO_USERS`] if this host cannot give it a user namespace.
    pub fn open(plan: &Plan) -> Result<Option<Self>, Failure> {
        let Some(base_id) = plan.userns_root_id else { return Ok(None) };
        let namespace = open_owner(&plan.network).map_err(userns_failure)?;
        let userns = Self { namespace, base_id };
        userns.check(plan).map_err(userns_failure)?;
        Ok(Some(userns))
    }

    /// Checks that the file systems of all binds and volumes can map ids.
    fn check(&self, plan: &Plan) -> Result<(), String> {
        for mount in &plan.mounts {
            let PlanMount::Bind { source, recursive, .. } = mount else { continue };
            let Some(namespace) = self.mapping(source) else { continue };
            // A missing source is reported when it is mounted.
            let mapped = Attributes { user_namespace: Some(namespace), ..Attributes::default() };
            match Tree::open(source, *recursive, mapped) {
                Err(error) if source.exists() => {
                    let source = source.display();
                    return Err(format!("the file system of {source} cannot map ids: {error}"));
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// The namespace with which the ids of the files at `source` are mapped. `None` for devices and for file systems of the
    /// kernel such as `/proc`, whose ids cannot be mapped.
    pub fn mapping(&self, source: &Path) -> Option<RawFd> {
        let unmapped = [PROC_SUPER_MAGIC, SYSFS_MAGIC, CGROUP_SUPER_MAGIC, CGROUP2_SUPER_MAGIC];
        let is_pseudo_fs =
            statfs(source).is_ok_and(|stat| unmapped.contains(&stat.filesystem_type()));
        let kind = fs::metadata(source).map(|meta| meta.file_type());
        let is_device = kind.is_ok_and(|kind| kind.is_char_device() || kind.is_block_device());
        (!is_pseudo_fs && !is_device).then_some(self.namespace.as_raw_fd())
    }

    /// Calls `work` with a path where the volume's files have the container's ids, as the files in its root have.
    pub fn with_mapped<E: From<String>>(
        &self,
        volume: &Path,
        f: impl FnOnce(&Path) -> Result<(), E>,
    ) -> Result<(), E> {
        let target = Path::new("./volume");
        // The folder around a volume's content belongs to the volume too. That around a folder of the host does not.
        let (dir, content) = match volume.parent() {
            Some(dir) if volume.ends_with(DATA) => (dir, target.join(DATA)),
            _ => (volume, target.to_owned()),
        };
        let mapped = fs::create_dir_all(target).and_then(|()| {
            let user_namespace = self.mapping(dir);
            let mapped = Attributes { private: true, user_namespace, ..Attributes::default() };
            let tree = Tree::open(dir, dir != volume, mapped)?;
            tree.attach(File::open(target)?.as_fd())
        });
        mapped.map_err(|e| format!("map the ids of {}: {e}", dir.display()))?;
        let result = f(&content);
        let _ = umount2(target, MntFlags::MNT_DETACH);
        result
    }

    /// Makes the container's root the owner of all files that this process and its children make from now on.
    pub fn set_fs_ids_to_root(&self) -> Result<(), Failure> {
        let set_securebits = |bits: libc::c_ulong| {
            // SAFETY: plain numbers.
            Errno::result(unsafe { libc::prctl(libc::PR_SET_SECUREBITS, bits) })
        };
        set_securebits(SECBIT_NO_SETUID_FIXUP)
            .map(|_| {
                setfsgid(Gid::from_raw(self.base_id));
                setfsuid(Uid::from_raw(self.base_id));
            })
            .and_then(|()| set_securebits(0))
            .map(drop)
            .map_err(|e| failure(format!("make files as the container's root: {e}")))
    }

    /// Prepares the entry of the first process as `user`.
    pub fn entry(&self, plan: &Plan, user: &User) -> Entry {
        let owns_mounts = plan.capabilities.iter().any(|name| name == "CAP_SYS_ADMIN");
        Entry { namespace: self.namespace.as_raw_fd(), user: user.clone(), owns_mounts }
    }
}

fn userns_failure(message: String) -> Failure {
    Failure { message, code: USERNS_ERROR_CODE }
}

/// Refuses a user whose ids do not exist in a user namespace.
pub fn check_user(user: &User) -> Result<(), Failure> {
    match user.groups.iter().chain([&user.uid, &user.gid]).find(|id| **id >= ID_COUNT) {
        Some(id) => Err(failure(format!(
            "user {}:{} needs the id {id}, and a container with users of its own has only 0 to {}: \
             use --userns host",
            user.uid,
            user.gid,
            ID_COUNT - 1
        ))),
        None => Ok(()),
    }
}

/// Returns a failure if the owner of a file in the image does not exist in a user namespace, so that the file cannot be copied
/// into a volume. The failure is not [`NO_USERS`], because an image must not decide that its container gets the host's users.
pub fn check_file_owner(plan: &Plan, path: &Path) -> Option<Failure> {
    let owner = match owner_on_disk(plan, path)? {
        (uid, _) if uid >= ID_COUNT => format!("user {uid}"),
        (_, gid) if gid >= ID_COUNT => format!("group {gid}"),
        _ => return None,
    };
    Some(failure(format!(
        "the image's {} belongs to {owner}, and a container with users of its own has \
         only 0 to {}: use --userns host",
        path.display(),
        ID_COUNT - 1
    )))
}

/// The user and group of a file in the topmost layer that has it.
fn owner_on_disk(plan: &Plan, path: &Path) -> Option<(u32, u32)> {
    let find = |layer: &PathBuf| Root::open(layer).ok()?.resolve_nofollow(path).ok();
    let file = fstat(plan.layers.iter().rev().find_map(find)?).ok()?;
    Some((file.st_uid, file.st_gid))
}

/// Opens the user namespace that owns the container's network namespace.
fn open_owner(network: &NetworkMode) -> Result<OwnedFd, String> {
    let NetworkMode::Namespace(path) = network else {
        return Err("its network is the host's".to_owned());
    };
    let open_error = |e: io::Error| format!("open {}: {e}", path.display());
    let network = File::open(path).map_err(open_error)?;
    // SAFETY: the request takes no argument. The result is checked, and nobody else owns it.
    let owner = unsafe {
        let fd = Errno::result(libc::ioctl(network.as_raw_fd(), NS_GET_USERNS));
        File::from_raw_fd(fd.map_err(|e| open_error(e.into()))?)
    };
    let inode = |meta: io::Result<fs::Metadata>| meta.map(|meta| meta.ino()).map_err(open_error);
    if inode(owner.metadata())? == inode(fs::metadata("/proc/self/ns/user"))? {
        return Err("its network belongs to the host".to_owned());
    }
    Ok(owner.into())
}

/// How a container's first process enters its user namespace.
#[derive(Clone)]
pub struct Entry {
    namespace: RawFd,
    user: User,
    /// Whether the process also gets a new mount namespace that its root owns, which it needs to mount.
    owns_mounts: bool,
}

impl AsRawFd for Entry {
    fn as_raw_fd(&self) -> RawFd {
        self.namespace
    }
}

impl Entry {
    /// Enters the namespace, where this process has all rights. Outside it has none any more.
    pub fn enter(&self) -> Result<(), Failure> {
        // SAFETY: the process that made the container left the descriptor open for this one.
        let namespace = unsafe { std::os::fd::BorrowedFd::borrow_raw(self.namespace) };
        setns(namespace, CloneFlags::CLONE_NEWUSER)
            .and_then(|()| {
                if self.owns_mounts {
                    unshare(CloneFlags::CLONE_NEWNS | CloneFlags::CLONE_NEWUTS)
                } else {
                    Ok(())
                }
            })
            .map_err(|e| failure(format!("enter the user namespace: {e}")))
    }

    pub fn switch_user(&self) -> Result<(), Failure> {
        self.user.apply()
    }
}
