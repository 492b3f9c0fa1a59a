//! Creates a container's `/dev`: a tmpfs with device nodes and symlinks, and the mounts for
//! terminals, shared memory and message queues. This runs before the requested mounts, so neither
//! the image nor a volume can affect the contents of `/dev`.

use std::io;
use std::os::fd::AsFd;
use std::path::Path;

use nix::mount::MsFlags;
use pathrs::Root;
use rustix::fs::{AtFlags, FileType, Gid, Mode, OFlags, Uid, chmodat, chownat, makedev, mknodat};
use rustix::io::Errno;
use rustix::mount::{OpenTreeFlags, open_tree};

use super::paths::{self, FileKind};
use super::system::{
    Access, NO_OPTIONS, NOSUID_NODEV_NOEXEC, bind_at_path, bind_on_fd, mount_at_path, mount_named,
};
use crate::error::{Context, OperationError};
use crate::open_tree::{Attributes, DetachedMount};
use crate::plan::{Devices, Plan, ShmSource};
use crate::profile::device::{self, DeviceNode};
use crate::spec::{Device, IdKind, Sharing};

/// The character devices of every container, with their major and minor numbers.
const DEFAULT_DEVICES: [(&str, u32, u32); 6] = [
    ("/dev/null", 1, 3),
    ("/dev/zero", 1, 5),
    ("/dev/full", 1, 7),
    ("/dev/random", 1, 8),
    ("/dev/urandom", 1, 9),
    ("/dev/tty", 5, 0),
];
/// The symlinks in `/dev`, with their targets.
const SYMLINKS: [(&str, &str); 5] = [
    ("fd", "/proc/self/fd"),
    ("stdin", "/proc/self/fd/0"),
    ("stdout", "/proc/self/fd/1"),
    ("stderr", "/proc/self/fd/2"),
    ("ptmx", "pts/ptmx"),
];
/// The target of `/dev/core`, which exists only if the kernel has this file.
const KCORE: &str = "/proc/kcore";
const CONSOLE: &str = "/dev/console";
const SHM: &str = "/dev/shm";
/// ID of the group `tty`, which owns terminals in all distributions.
const TTY_GROUP: u32 = 5;

/// Mounts and populates `/dev`.
pub fn create(plan: &Plan, root: &Root) -> Result<(), OperationError> {
    let flags = MsFlags::MS_NOSUID | MsFlags::MS_STRICTATIME;
    mount_at_path(root, "/dev", "tmpfs", flags, "mode=755,size=65536k")?;

    create_nodes(plan, root)?;
    create_symlinks(root).context("failed to create symlinks in /dev")?;
    if plan.terminal.is_some() && root.resolve_nofollow(CONSOLE).is_err() {
        paths::create(root, Path::new(CONSOLE), FileKind::File)
            .with_context(|| format!("failed to create {CONSOLE}"))?;
    }

    let tty_group = plan.to_host_id(IdKind::Group, TTY_GROUP);
    let options = format!("newinstance,ptmxmode=0666,mode=0620,gid={tty_group}");
    mount_at_path(root, "/dev/pts", "devpts", MsFlags::MS_NOSUID | MsFlags::MS_NOEXEC, &options)?;
    mount_at_path(root, "/dev/mqueue", "mqueue", NOSUID_NODEV_NOEXEC, NO_OPTIONS)?;

    mount_shm(plan, root)
}

fn mount_shm(plan: &Plan, root: &Root) -> Result<(), OperationError> {
    let shm = Path::new(SHM);
    // A container in the host's IPC namespace also uses the host's shared memory.
    if plan.ipc == Sharing::Host {
        return bind_at_path(root, shm, shm, Access::ReadWrite);
    }

    match &plan.shm {
        ShmSource::Bind(source) => bind_at_path(root, source, shm, Access::ReadWrite),
        ShmSource::None => Ok(()),
        ShmSource::Tmpfs => {
            let options = format!("mode=1777,size={}", plan.shm_size);
            // Docker names the source `shm`, which scripts look for in the mount table.
            paths::open_or_create_dir(root, shm)
                .and_then(|dir| mount_named("shm", &dir, "tmpfs", NOSUID_NODEV_NOEXEC, &options))
                .with_context(|| format!("cannot mount tmpfs on {SHM}"))
        }
    }
}

/// Bind-mounts the terminal on standard input on `/dev/console`. Called after `pivot_root`.
pub fn bind_console() -> io::Result<()> {
    let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let console = rustix::fs::open(CONSOLE, flags, Mode::empty())?;

    // With an empty path, `open_tree` clones the file that the descriptor itself refers to.
    let flags = OpenTreeFlags::OPEN_TREE_CLONE
        | OpenTreeFlags::OPEN_TREE_CLOEXEC
        | OpenTreeFlags::AT_EMPTY_PATH;
    DetachedMount::from_fd(open_tree(io::stdin(), "", flags)?, Attributes::default())?
        .attach(console.as_fd())
}

/// Creates the device nodes. If several devices have the same path, the first one is used, so
/// requested devices override the defaults.
fn create_nodes(plan: &Plan, root: &Root) -> Result<(), OperationError> {
    let requested: Vec<Device> = match &plan.devices {
        Devices::All(files) => {
            files.iter().flat_map(device::expand).chain(device::host_devices()).collect()
        }
        Devices::Some(files, _) => files.iter().flat_map(device::expand).collect(),
    };

    for file in &requested {
        if let Some(node) = device::resolve_node(file) {
            create_node(root, &file.source, &file.target, &node)
                .with_context(|| format!("failed to create device {}", file.target.display()))?;
        }
    }

    // The default devices belong to the container's root user.
    let (uid, gid) = plan.to_host_owner(0, 0);
    for (path, major, minor) in DEFAULT_DEVICES {
        let node = DeviceNode { kind: 'c', major, minor, mode: 0o666, uid, gid };
        create_node(root, Path::new(path), Path::new(path), &node)
            .with_context(|| format!("failed to create device {path}"))?;
    }
    Ok(())
}

fn create_node(root: &Root, source: &Path, target: &Path, node: &DeviceNode) -> io::Result<()> {
    let target = crate::path::clean_path(target);
    let parent = target.parent().filter(|parent| parent.starts_with("/dev"));
    let (Some(parent), Some(name)) = (parent, target.file_name()) else {
        return Err(io::Error::other("path must be under /dev"));
    };

    let directory = paths::open_or_create_dir(root, parent)?;
    let kind = if node.kind == 'b' { FileType::BlockDevice } else { FileType::CharacterDevice };
    match mknodat(&directory, name, kind, Mode::empty(), makedev(node.major, node.minor)) {
        Ok(()) => {}
        Err(Errno::EXIST) => return Ok(()),
        // A daemon that runs in a user namespace cannot create device nodes, but can bind-mount
        // existing ones.
        Err(Errno::PERM) => {
            let file = paths::create(root, &target, FileKind::File).map_err(io::Error::other)?;
            return bind_on_fd(&file, source, Access::ReadWrite.attribute());
        }
        Err(error) => return Err(error.into()),
    }

    let uid = Uid::from_raw(node.uid);
    let gid = Gid::from_raw(node.gid);
    chownat(&directory, name, Some(uid), Some(gid), AtFlags::SYMLINK_NOFOLLOW)?;
    Ok(chmodat(&directory, name, Mode::from_raw_mode(node.mode), AtFlags::empty())?)
}

fn create_symlinks(root: &Root) -> io::Result<()> {
    let directory = paths::open_or_create_dir(root, Path::new("/dev"))?;
    let mut symlinks = SYMLINKS.to_vec();
    if paths::open_no_symlinks(root, Path::new(KCORE))?.is_some() {
        symlinks.push(("core", KCORE));
    }

    for (name, target) in symlinks {
        match rustix::fs::symlinkat(target, &directory, name) {
            // A requested device has this name.
            Err(Errno::EXIST) => {}
            result => result?,
        }
    }
    Ok(())
}
