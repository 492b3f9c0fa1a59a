//! Creates, pins, opens, enters and deletes network namespaces. Namespaces are entered on dedicated
//! threads so that runtime threads never change namespace.

use std::fs::{self, File};
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, RawFd};
use std::path::Path;
use std::sync::{Arc, mpsc};

use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sched::{CloneFlags, setns, unshare};
use nix::sys::statfs::{NSFS_MAGIC, statfs};
use tokio::sync::oneshot;

use crate::error::{Context, NetError, Result};
use crate::kernel::namespace_thread::THREADS;
use crate::kernel::user_namespace::{self, NewUserns};

/// Path of the calling thread's network namespace.
const THREAD_NETNS: &str = "/proc/thread-self/ns/net";

/// Handle that keeps a network namespace alive. Cheap to clone.
#[derive(Clone, Debug)]
pub struct NetNs(Arc<File>);

impl NetNs {
    /// Opens the calling thread's namespace.
    pub fn current() -> Result<Self> {
        Self::open(Path::new(THREAD_NETNS))
    }

    /// Opens a namespace by path: either a pin created by [`NetNs::create`] or
    /// `/proc/<pid>/ns/net`.
    pub fn open(path: &Path) -> Result<Self> {
        let file = File::open(path).context(|| format!("open namespace {}", path.display()))?;
        Ok(Self(Arc::new(file)))
    }

    /// Opens the namespace pinned at `path`, or creates one and pins it with a bind mount. A
    /// regular file left at `path` after a reboot is reused.
    pub async fn create(path: &Path) -> Result<Self> {
        if is_pinned(path) {
            return Self::open(path);
        }

        let path = path.to_owned();
        let pin = move || bind_mount(Path::new(THREAD_NETNS), &path);
        let userns = None;
        let (ns, ()) = Self::create_with(userns, pin).await?;
        Ok(ns)
    }

    /// Creates a namespace without a pin and returns it with the result of `configure`, which runs
    /// in it. If `userns` is set, the namespace is owned by a new user namespace; otherwise it is
    /// owned by the host.
    pub(crate) async fn create_with<T: Send + 'static>(
        userns: Option<NewUserns>,
        configure: impl FnOnce() -> Result<T> + Send + 'static,
    ) -> Result<(Self, T)> {
        run_on_namespace_thread(move || {
            let ns = enter_new(userns)?;
            Ok((ns, configure()?))
        })
        .await?
    }

    /// Pins this namespace at `path` unless a pin already exists. Returns whether a pin was
    /// created.
    pub fn pin(&self, path: &Path) -> Result<bool> {
        if is_pinned(path) {
            return Ok(false);
        }
        let fd_path = format!("/proc/self/fd/{}", self.raw_fd());
        bind_mount(Path::new(&fd_path), path)?;
        Ok(true)
    }

    /// Runs `f` on a dedicated thread in the namespace without blocking the runtime. Sockets opened
    /// by `f` remain in the namespace when used from other threads.
    pub async fn run<T, F>(&self, f: F) -> Result<T>
    where
        T: Send + 'static,
        F: FnOnce() -> T + Send + 'static,
    {
        let ns = self.clone();
        run_on_namespace_thread(move || ns.enter().map(|()| f())).await?
    }

    /// Blocking version of [`NetNs::run`] for callers outside an async runtime.
    pub fn run_blocking<T, F>(&self, f: F) -> Result<T>
    where
        T: Send + 'static,
        F: FnOnce() -> T + Send + 'static,
    {
        let ns = self.clone();
        let (sender, receiver) = mpsc::channel();
        execute(move || {
            let result = ns.enter().map(|()| f());
            // Sending cannot fail, because the caller waits for the result.
            let _ = sender.send(result);
        })?;
        receiver.recv().map_err(|_| panic_error())?
    }

    /// Moves the calling thread into the namespace. Only call this from [`NetNs::run`], from a
    /// short-lived thread or immediately before `exec`.
    pub fn enter(&self) -> Result<()> {
        setns(self.as_fd(), CloneFlags::CLONE_NEWNET).context(|| "enter namespace".to_owned())
    }

    pub(crate) fn raw_fd(&self) -> RawFd {
        self.0.as_raw_fd()
    }
}

impl AsFd for NetNs {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

/// Returns whether a namespace is pinned at `path` in the current mount namespace.
pub fn is_pinned(path: &Path) -> bool {
    statfs(path).is_ok_and(|stat| stat.filesystem_type() == NSFS_MAGIC)
}

/// Removes the pin at `path`, if any. The namespace is destroyed when its last reference is
/// released.
pub fn delete(path: &Path) -> Result<()> {
    // Mounts can be stacked on one path, and each call removes only the topmost.
    while is_pinned(path) {
        umount2(path, MntFlags::MNT_DETACH).context(|| format!("unmount {}", path.display()))?;
    }

    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(NetError::kernel(format!("remove {}", path.display()), error))
        }
        _ => Ok(()),
    }
}

/// Creates a namespace and moves the calling thread into it.
fn enter_new(userns: Option<NewUserns>) -> Result<NetNs> {
    let Some(userns) = userns else {
        unshare(CloneFlags::CLONE_NEWNET).context(|| "create network namespace".to_owned())?;
        return NetNs::current();
    };

    let ns = NetNs(Arc::new(user_namespace::create(&userns).map_err(NetError::UserNamespace)?));
    ns.enter()?;
    Ok(ns)
}

fn bind_mount(namespace: &Path, path: &Path) -> Result<()> {
    let operation = || format!("pin namespace {}", path.display());
    if let Some(parent) = path.parent() {
        fs::create_dir_all(parent).context(operation)?;
    }
    File::create(path).context(operation)?;
    mount(Some(namespace), path, None::<&str>, MsFlags::MS_BIND, None::<&str>).context(operation)
}

async fn run_on_namespace_thread<T: Send + 'static>(
    f: impl FnOnce() -> T + Send + 'static,
) -> Result<T> {
    let (sender, receiver) = oneshot::channel();
    execute(move || {
        // Sending only fails if the caller's future was dropped, so the result can be discarded.
        let _ = sender.send(f());
    })?;
    receiver.await.map_err(|_| panic_error())
}

fn execute(job: impl FnOnce() + Send + 'static) -> Result<()> {
    THREADS.execute(job).context(|| "spawn namespace thread".to_owned())
}

fn panic_error() -> NetError {
    NetError::kernel("run in namespace", io::Error::other("thread panicked"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    #[ignore = "needs root"]
    async fn creates_reopens_and_deletes_pinned_namespace() {
        let dir = tempfile::tempdir().unwrap();
        let pin = dir.path().join("deep/a");
        let ns = NetNs::create(&pin).await.unwrap();
        assert!(is_pinned(&pin));
        let inside = ns.run(|| fs::read_link(THREAD_NETNS).unwrap()).await.unwrap();
        assert_ne!(inside, fs::read_link(THREAD_NETNS).unwrap());
        let reopened = NetNs::create(&pin).await.unwrap();
        let reopened_link = reopened.run_blocking(|| fs::read_link(THREAD_NETNS).unwrap()).unwrap();
        assert_eq!(inside, reopened_link);
        delete(&pin).unwrap();
        assert!(!pin.exists());
        delete(&pin).unwrap();
    }
}
