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
use super::tree::{Attributes, Tree};
use super::user::User;
use crate::plan::{NO_USERS, Plan, PlanMount};
use crate::spec::NetworkMode;
use crate::volume::DATA;
use crate::wire::Failure;

/// Opens the user namespace that owns another namespace (ioctl_ns(2)).
const NS_GET_USERNS: libc::Ioctl = 0xb701;
/// Capabilities stay as they are when the user changes (capabilities(7)).
const SECBIT_NO_SETUID_FIXUP: libc::c_ulong = 1 << 2;

/// Number of user and group ids in a container.
const IDS: u32 = 1 << 16;

/// A container's user namespace.
pub struct UserNamespace {
    namespace: OwnedFd,
    /// The id on the host of the container's root.
    first: u32,
}

impl UserNamespace {
    /// `None` if the container has the host's users. Fails with [`NO_USERS`] if this host cannot give it a user namespace.
    pub fn of(plan: &Plan) -> Result<Option<Self>, Failure> {
        let Some(first) = plan.users else { return Ok(None) };
        let namespace = owner(&plan.network).map_err(no_users)?;
        let users = Self { namespace, first };
        users.check(plan).map_err(no_users)?;
        Ok(Some(users))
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
        let is_of_kernel =
            statfs(source).is_ok_and(|found| unmapped.contains(&found.filesystem_type()));
        let kind = fs::metadata(source).map(|meta| meta.file_type());
        let is_device = kind.is_ok_and(|kind| kind.is_char_device() || kind.is_block_device());
        (!is_of_kernel && !is_device).then_some(self.namespace.as_raw_fd())
    }

    /// Calls `work` with a path where the volume's files have the container's ids, as the files in its root have.
    pub fn with_mapped<E: From<String>>(
        &self,
        volume: &Path,
        work: impl FnOnce(&Path) -> Result<(), E>,
    ) -> Result<(), E> {
        let place = Path::new("./volume");
        // The folder around a volume's content belongs to the volume too. That around a folder of the host does not.
        let (folder, content) = match volume.parent() {
            Some(folder) if volume.ends_with(DATA) => (folder, place.join(DATA)),
            _ => (volume, place.to_owned()),
        };
        let mapped = fs::create_dir_all(place).and_then(|()| {
            let user_namespace = self.mapping(folder);
            let mapped = Attributes { private: true, user_namespace, ..Attributes::default() };
            let tree = Tree::open(folder, folder != volume, mapped)?;
            tree.attach(File::open(place)?.as_fd())
        });
        mapped.map_err(|e| format!("map the ids of {}: {e}", folder.display()))?;
        let done = work(&content);
        let _ = umount2(place, MntFlags::MNT_DETACH);
        done
    }

    /// Makes the container's root the owner of all files that this process and its children make from now on.
    pub fn make_files_as_root(&self) -> Result<(), Failure> {
        let keep = |bits: libc::c_ulong| {
            // SAFETY: plain numbers.
            Errno::result(unsafe { libc::prctl(libc::PR_SET_SECUREBITS, bits) })
        };
        keep(SECBIT_NO_SETUID_FIXUP)
            .map(|_| {
                setfsgid(Gid::from_raw(self.first));
                setfsuid(Uid::from_raw(self.first));
            })
            .and_then(|()| keep(0))
            .map(drop)
            .map_err(|e| failure(format!("make files as the container's root: {e}")))
    }

    /// Prepares the entry of the first process as `user`.
    pub fn entry(&self, plan: &Plan, user: &User) -> Entry {
        let owns_mounts = plan.capabilities.iter().any(|name| name == "CAP_SYS_ADMIN");
        Entry { namespace: self.namespace.as_raw_fd(), user: user.clone(), owns_mounts }
    }
}

fn no_users(message: String) -> Failure {
    Failure { message, code: NO_USERS }
}

/// Refuses a user whose ids do not exist in a user namespace.
pub fn check_user(user: &User) -> Result<(), Failure> {
    match user.groups.iter().chain([&user.uid, &user.gid]).find(|id| **id >= IDS) {
        Some(id) => Err(failure(format!(
            "user {}:{} needs the id {id}, and a container with users of its own has only 0 to {}: \
             use --userns host",
            user.uid,
            user.gid,
            IDS - 1
        ))),
        None => Ok(()),
    }
}

/// Returns a failure if the owner of a file in the image does not exist in a user namespace, so that the file cannot be copied
/// into a volume. The failure is not [`NO_USERS`], because an image must not decide that its container gets the host's users.
pub fn foreign_owner(plan: &Plan, path: &Path) -> Option<Failure> {
    let owner = match owner_on_disk(plan, path)? {
        (uid, _) if uid >= IDS => format!("user {uid}"),
        (_, gid) if gid >= IDS => format!("group {gid}"),
        _ => return None,
    };
    Some(failure(format!(
        "the image's {} belongs to {owner}, and a container with users of its own has \
         only 0 to {}: use --userns host",
        path.display(),
        IDS - 1
    )))
}

/// The user and group of a file in the topmost layer that has it.
fn owner_on_disk(plan: &Plan, path: &Path) -> Option<(u32, u32)> {
    let find = |layer: &PathBuf| Root::open(layer).ok()?.resolve_nofollow(path).ok();
    let file = fstat(plan.layers.iter().rev().find_map(find)?).ok()?;
    Some((file.st_uid, file.st_gid))
}

/// Opens the user namespace that owns the container's network namespace.
fn owner(network: &NetworkMode) -> Result<OwnedFd, String> {
    let NetworkMode::Namespace(path) = network else {
        return Err("its network is the host's".to_owned());
    };
    let open = |e: io::Error| format!("open {}: {e}", path.display());
    let network = File::open(path).map_err(open)?;
    // SAFETY: the request takes no argument. The result is checked, and nobody else owns it.
    let owner = unsafe {
        let fd = Errno::result(libc::ioctl(network.as_raw_fd(), NS_GET_USERNS));
        File::from_raw_fd(fd.map_err(|e| open(e.into()))?)
    };
    let number = |meta: io::Result<fs::Metadata>| meta.map(|meta| meta.ino()).map_err(open);
    if number(owner.metadata())? == number(fs::metadata("/proc/self/ns/user"))? {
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

    pub fn become_user(&self) -> Result<(), Failure> {
        self.user.apply()
    }
}
