//! Network namespaces: made, pinned to files, opened, entered, deleted. They are entered on threads of their own, so no thread
//! of the runtime ever changes its namespace.

use std::fs::{self, File};
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, RawFd};
use std::path::Path;
use std::sync::Arc;
use std::thread;

use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sched::{CloneFlags, setns, unshare};
use nix::sys::statfs::{NSFS_MAGIC, statfs};
use tokio::sync::oneshot;

use crate::error::{Context, NetError, Result};
use crate::kernel::user_namespace;

/// The file of the namespace that the thread which opens it is in.
const THREAD_NETNS: &str = "/proc/thread-self/ns/net";

/// An open network namespace. It is cheap to clone, and keeps the namespace alive.
#[derive(Clone, Debug)]
pub struct NetNs(Arc<File>);

impl NetNs {
    /// The namespace that the calling thread is in.
    pub fn current() -> Result<Self> {
        Self::open(Path::new(THREAD_NETNS))
    }

    /// Opens a namespace by path: a pin made by [`NetNs::create`], or `/proc/<pid>/ns/net`.
    pub fn open(path: &Path) -> Result<Self> {
        let file = File::open(path).context(|| format!("open namespace {}", path.display()))?;
        Ok(Self(Arc::new(file)))
    }

    /// Opens the namespace that is pinned at `path`, or makes one and pins it there with a bind mount. A plain file that a
    /// reboot has left at `path` is reused.
    pub async fn create(path: &Path) -> Result<Self> {
        if is_pinned(path) {
            return Self::open(path);
        }
        Self::create_with(path, None, || Ok(())).await
    }

    /// Makes a namespace, runs `configure` in it, and pins it at `path` if that was successful. With `ids` it is owned by a new
    /// user namespace, which has the host's user ids from there on; else by the host.
    pub(crate) async fn create_with(
        path: &Path,
        base_uid: Option<u32>,
        configure: impl FnOnce() -> Result<()> + Send + 'static,
    ) -> Result<Self> {
        let pin_path = path.to_owned();
        on_thread(move || pin_new(&pin_path, base_uid, configure)).await?
    }

    /// Pins this namespace at `path`, unless it is pinned there. Returns whether the pin was missing.
    pub fn pin(&self, path: &Path) -> Result<bool> {
        if is_pinned(path) {
            return Ok(false);
        }
        let fd_path = format!("/proc/self/fd/{}", self.raw_fd());
        bind(Path::new(&fd_path), path).map(|()| true)
    }

    /// Runs `f` on a new thread in the namespace and waits for it, without blocking the runtime. Sockets that `f` opens stay in
    /// the namespace wherever they are used.
    pub async fn run<T, F>(&self, f: F) -> Result<T>
    where
        T: Send + 'static,
        F: FnOnce() -> T + Send + 'static,
    {
        let ns = self.clone();
        on_thread(move || ns.enter().map(|()| f())).await?
    }

    /// Like [`NetNs::run`], for callers outside of a runtime: it blocks.
    pub fn run_blocking<T, F>(&self, f: F) -> Result<T>
    where
        T: Send + 'static,
        F: FnOnce() -> T + Send + 'static,
    {
        let ns = self.clone();
        let thread = spawn(move || ns.enter().map(|()| f()))?;
        thread.join().map_err(|_| panic_error())?
    }

    /// Moves the calling thread into the namespace for good. Only for threads that end, or for a process that is about to exec.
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

/// Whether a namespace is pinned at `path` in this mount namespace.
pub fn is_pinned(path: &Path) -> bool {
    statfs(path).is_ok_and(|stat| stat.filesystem_type() == NSFS_MAGIC)
}

/// Removes the pin at `path`, if it is there. The namespace ends when nothing else keeps it.
pub fn delete(path: &Path) -> Result<()> {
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

fn pin_new(
    path: &Path,
    base_uid: Option<u32>,
    configure: impl FnOnce() -> Result<()>,
) -> Result<NetNs> {
    match base_uid {
        None => {
            unshare(CloneFlags::CLONE_NEWNET).context(|| "make a network namespace".to_owned())?
        }
        Some(uid) => {
            let file = user_namespace::create(uid).map_err(NetError::UserNamespace)?;
            NetNs(Arc::new(file)).enter()?;
        }
    }
    configure()?;
    bind(Path::new(THREAD_NETNS), path)?;
    NetNs::open(path)
}

fn bind(namespace: &Path, path: &Path) -> Result<()> {
    let operation = || format!("pin namespace {}", path.display());
    if let Some(parent) = path.parent() {
        fs::create_dir_all(parent).context(operation)?;
    }
    File::create(path).context(operation)?;
    mount(Some(namespace), path, None::<&str>, MsFlags::MS_BIND, None::<&str>).context(operation)
}

async fn on_thread<T: Send + 'static>(f: impl FnOnce() -> T + Send + 'static) -> Result<T> {
    let (sender, receiver) = oneshot::channel();
    spawn(move || {
        // Fails only when the caller's future was dropped: then nobody needs the value.
        let _ = sender.send(f());
    })?;
    receiver.await.map_err(|_| panic_error())
}

fn spawn<T: Send + 'static>(
    f: impl FnOnce() -> T + Send + 'static,
) -> Result<thread::JoinHandle<T>> {
    let builder = thread::Builder::new().name("netns".to_owned());
    builder.spawn(f).context(|| "start a thread for a namespace".to_owned())
}

fn panic_error() -> NetError {
    NetError::kernel("work in a namespace", io::Error::other("its thread panicked"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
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
