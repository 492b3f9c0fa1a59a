//! Reads the signs that a running container has reached a limit: of memory, CPU time, processes or
//! open files, or of the space in a mount.

mod processes;

use std::fs::{self, File};
use std::io;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rustix::fs::{Mode, OFlags, ResolveFlags, openat2};
use swarm_shim::free_space;
use tokio::task::spawn_blocking;

use super::Engine;
use crate::cgroup::usage::{self, Throttling};
use crate::{ContainerState, EngineError, MountKind, cgroup};

/// Filesystems whose free space can be read without blocking on a server.
const LOCAL_FILESYSTEMS: [&str; 6] = ["tmpfs", "ext4", "xfs", "btrfs", "zfs", "f2fs"];
/// Filesystems that ask a server.
const NETWORK_FILESYSTEMS: [&str; 5] = ["nfs", "nfs4", "cifs", "smb3", "ceph"];
/// Start of the types of FUSE filesystems, such as `fuse.sshfs` and `fuseblk`.
const FUSE_PREFIX: &str = "fuse";
/// Time after which a network filesystem counts as unresponsive.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// The effect of its limits on a container since its start.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Pressure {
    /// Number of processes that the OOM killer has killed.
    pub oom_kills: u64,
    /// Read only with [`PressureSources::cpu`].
    pub throttling: Throttling,
    /// Targets of the writable mounts that have no free space or inodes.
    pub full_mounts: Vec<PathBuf>,
    /// Target of a writable mount whose server does not respond.
    pub unresponsive_mount: Option<PathBuf>,
    /// Number of processes and threads that the limit has prevented.
    pub denied_forks: u64,
    /// The soft limit of open files of a process that is at that limit now.
    pub open_files_limit: Option<u64>,
}

/// Selects what is read for one container.
#[derive(Debug, Clone, Default)]
pub struct PressureSources {
    /// Whether to read the effect of the CPU limit.
    pub cpu: bool,
    pub network_mounts: NetworkMounts,
}

/// The state of one container's network filesystems. A server can take forever to respond, so they
/// are read in the background, by at most one thread. Clones share the state.
#[derive(Debug, Clone, Default)]
pub struct NetworkMounts(Arc<Mutex<NetworkMountsState>>);

#[derive(Debug, Default)]
struct NetworkMountsState {
    /// The mount that the thread is reading, and since when.
    reading: Option<(PathBuf, Instant)>,
    /// The result of the last thread.
    full: Vec<PathBuf>,
}

impl NetworkMounts {
    /// Adds the last result to `pressure`, and reads `targets` again unless that is in progress.
    fn poll(
        &self,
        targets: Vec<PathBuf>,
        is_full: impl Fn(&Path) -> bool + Send + 'static,
        now: Instant,
        pressure: &mut Pressure,
    ) {
        let Some(first) = targets.first().cloned() else { return };
        let mut state = self.0.lock();
        pressure.full_mounts.extend(state.full.iter().cloned());

        if let Some((target, since)) = &state.reading {
            let is_overdue = now.saturating_duration_since(*since) >= RESPONSE_TIMEOUT;
            pressure.unresponsive_mount = is_overdue.then(|| target.clone());
            // Its last result says nothing about the present.
            pressure.full_mounts.retain(|full| !is_overdue || full != target);
            return;
        }

        // The runtime would wait for a thread of its blocking pool when the daemon exits.
        let shared = self.clone();
        match std::thread::Builder::new().spawn(move || shared.read(targets, is_full)) {
            Ok(_) => state.reading = Some((first, now)),
            Err(error) => tracing::warn!(%error, "failed to check network filesystems"),
        }
    }

    fn read(&self, mut targets: Vec<PathBuf>, is_full: impl Fn(&Path) -> bool) {
        targets.retain(|target| {
            self.0.lock().reading = Some((target.clone(), Instant::now()));
            is_full(target)
        });
        *self.0.lock() = NetworkMountsState { reading: None, full: targets };
    }
}

impl Engine {
    /// Returns the effect of its limits on a container, and its full mounts. The state of a network
    /// filesystem is that at the previous call.
    pub async fn pressure(
        &self,
        container: &ContainerState,
        sources: PressureSources,
    ) -> Result<Pressure, EngineError> {
        let group = container.plan().cgroup.clone();
        let pid = container.pid;
        let targets = writable_targets(container);
        let shim = self.inner.config.shim_path.clone();

        let read = move || {
            // Without a limit, processes are killed when the node runs out of memory.
            let oom_kills = cgroup::oom_kills(&group);
            let mut pressure = Pressure { oom_kills, ..Pressure::default() };
            processes::read(&group, &mut pressure);
            if sources.cpu {
                pressure.throttling = usage::usage(&group).throttling;
            }
            if let Some(pid) = pid.filter(|_| !targets.is_empty()) {
                read_mounts(pid, &targets, &sources.network_mounts, shim, &mut pressure);
            }
            pressure
        };
        Ok(spawn_blocking(read).await?)
    }
}

fn writable_targets(container: &ContainerState) -> Vec<PathBuf> {
    let mounts = container.spec().mounts.iter().filter(|mount| match &mount.kind {
        MountKind::Bind { read_only, .. } | MountKind::Volume { read_only, .. } => !read_only,
        other => matches!(other, MountKind::Tmpfs { .. }),
    });
    mounts.map(|mount| mount.target.clone()).collect()
}

/// Checks `targets` in the mount namespace of `pid`. Does nothing if the process has exited.
fn read_mounts(
    pid: i32,
    targets: &[PathBuf],
    network: &NetworkMounts,
    shim: PathBuf,
    pressure: &mut Pressure,
) {
    let Ok(root) = File::open(format!("/proc/{pid}/root")) else { return };
    let table = fs::read_to_string(format!("/proc/{pid}/mounts")).unwrap_or_default();

    let mut remote = Vec::new();
    let mut fuse = Vec::new();
    for target in targets {
        let kind = filesystem_type(&table, target).unwrap_or_default();
        if kind.starts_with(FUSE_PREFIX) {
            fuse.push(target.clone());
            remote.push(target.clone());
        } else if NETWORK_FILESYSTEMS.contains(&kind) {
            remote.push(target.clone());
        } else if LOCAL_FILESYSTEMS.contains(&kind)
            && open_mount(&root, target).and_then(free_space::is_full).unwrap_or(false)
        {
            pressure.full_mounts.push(target.clone());
        }
    }

    let is_full = move |target: &Path| {
        let Ok(mount) = open_mount(&root, target) else { return false };
        let is_fuse = fuse.iter().any(|other| other == target);
        let result = if is_fuse { ask_shim(&shim, mount) } else { free_space::is_full(mount) };
        result.unwrap_or(false)
    };
    network.poll(remote, is_full, Instant::now(), pressure);
}

/// Returns the type of the topmost mount at `target` in a table of proc_pid_mounts(5).
fn filesystem_type<'t>(table: &'t str, target: &Path) -> Option<&'t str> {
    for line in table.lines().rev() {
        let mut fields = line.split(' ').skip(1);
        if fields.next().is_some_and(|path| Path::new(&path.replace("\\040", " ")) == target) {
            return fields.next();
        }
    }
    None
}

fn open_mount(root: &File, target: &Path) -> io::Result<OwnedFd> {
    // The container controls the path, so it must not lead out of its root.
    let resolve = ResolveFlags::IN_ROOT | ResolveFlags::NO_SYMLINKS;
    Ok(openat2(root, target, OFlags::PATH | OFlags::CLOEXEC, Mode::empty(), resolve)?)
}

/// Like [`free_space::is_full`], in a separate process.
fn ask_shim(shim: &Path, mount: OwnedFd) -> io::Result<bool> {
    let mut command = Command::new(shim);
    command.arg(free_space::SUBCOMMAND).stdin(mount).stdout(Stdio::null()).stderr(Stdio::null());
    Ok(command.status()?.code() == Some(free_space::EXIT_FULL))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_the_type_of_the_topmost_mount() {
        let table = "tmpfs /a\\040b tmpfs rw 0 0\n/dev/sda /c ext4 rw 0 0\nnas:/ /c nfs4 rw 0 0\n";
        assert_eq!(filesystem_type(table, Path::new("/a b")), Some("tmpfs"));
        assert_eq!(filesystem_type(table, Path::new("/c")), Some("nfs4"));
        assert_eq!(filesystem_type(table, Path::new("/d")), None);
    }

    #[test]
    fn slow_server_is_reported_without_blocking_and_is_asked_once() {
        let mounts = NetworkMounts::default();
        let targets = vec![PathBuf::from("/nas")];
        let (respond, response) = std::sync::mpsc::channel::<bool>();
        let ask_server = move |_: &Path| response.recv().unwrap();
        mounts.poll(targets.clone(), ask_server, Instant::now(), &mut Pressure::default());

        let poll = |now: Instant| {
            let mut pressure = Pressure::default();
            mounts.poll(targets.clone(), |_: &Path| true, now, &mut pressure);
            pressure
        };
        let later = Instant::now() + Duration::from_secs(3600);
        assert_eq!(poll(later).unresponsive_mount.as_ref(), targets.first());

        respond.send(true).unwrap();
        let deadline = Instant::now() + Duration::from_secs(60);
        while poll(Instant::now()).full_mounts != targets {
            assert!(Instant::now() < deadline, "the full mount was not reported");
            std::thread::yield_now();
        }
    }
}
