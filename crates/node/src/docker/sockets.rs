//! The sockets of Docker's API: one for users of the host, two for tasks that mount it, and those that the command line names.
//! They outlive the daemon, see [`swarm_sockets`].

use std::fs::{self, Permissions};
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixListener as StdListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use nix::unistd::{Group, chown};
use swarm_agent::DockerSockets;
use swarm_docker_api::{Access, Socket};
use swarm_sockets::client::Client;
use tokio::net::UnixListener;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::host_socket::HostSocket;
use crate::args::Args;
use crate::host::Host;
use crate::server::bind_local;

/// Who may use Docker's API on hosts that have it.
const GROUP: &str = "docker";
/// Name of the program that keeps the sockets, beside the daemon's own.
const PROGRAM: &str = "swarmd-sockets";
/// Where that program listens, in the folder of the tasks' sockets.
const CONTROL: &str = "control";
/// How long the program may take to listen.
const START: Duration = Duration::from_secs(5);
/// Between two looks whether it does.
const START_PAUSE: Duration = Duration::from_millis(5);
/// After the program has ended by itself the next one waits.
const RESTART_PAUSE: Duration = Duration::from_secs(5);

/// A socket that is to be there.
struct Wanted {
    path: PathBuf,
    access: Access,
    /// Whether anybody who finds it may use it: what is in a container has other users than the host.
    is_for_tasks: bool,
    /// Whether another engine may have it instead.
    is_optional: bool,
}

/// The sockets for tasks, in a folder where nobody else on the host gets.
pub fn for_tasks(args: &Args) -> DockerSockets {
    let folder = folder(args);
    DockerSockets {
        full: folder.join("full.sock"),
        read_only: folder.join("read-only.sock"),
        host: args.run_dir.join("docker.sock"),
        named: args.docker_api_socket.iter().map(|arg| arg.path.clone()).collect(),
        folder: args.run_dir.clone(),
    }
}

fn folder(args: &Args) -> PathBuf {
    args.run_dir.join("docker")
}

fn wanted(args: &Args) -> Vec<Wanted> {
    let DockerSockets { full, read_only, host: own, .. } = for_tasks(args);
    let task = |path, access| Wanted { path, access, is_for_tasks: true, is_optional: false };
    let host =
        |path, access, is_optional| Wanted { path, access, is_for_tasks: false, is_optional };
    let own = host(own, Access::Full, false);
    let named = args.docker_api_socket.iter().map(|arg| host(arg.path.clone(), arg.access, true));
    let mut all = vec![own, task(full, Access::Full), task(read_only, Access::ReadOnly)];
    all.extend(named);
    all
}

/// What is there of them, to remove it again.
pub struct Sockets {
    control: PathBuf,
    paths: Vec<PathBuf>,
    handed_over: CancellationToken,
}

impl Sockets {
    /// Takes the sockets over from the last daemon, and makes those that are missing.
    pub async fn open(host: &Host) -> Result<(Self, Vec<HostSocket>)> {
        let folder = folder(&host.args);
        fs::create_dir_all(&folder).with_context(|| format!("make {}", folder.display()))?;
        let (control, all) = (folder.join(CONTROL), wanted(&host.args));
        let at = control.clone();
        let (last, all) = tokio::task::spawn_blocking(move || take(&at, all)).await?;
        let (mut listeners, mut kept) = (Vec::new(), Vec::new());
        for (wanted, taken) in all {
            let Some(socket) = bind(&wanted, taken).await? else { continue };
            open_to_users(&wanted)?;
            kept.push((wanted.path, socket.as_fd().try_clone_to_owned()?));
            let socket = Socket { listener: socket, access: wanted.access };
            listeners.push(HostSocket::new(socket, host.engine.clone(), &host.budgets));
        }
        let paths = kept.iter().map(|(path, _)| path.clone()).collect();
        let program = host.args.program(host.args.sockets.as_ref(), PROGRAM, "--sockets")?;
        let (cancel, handed_over) = (host.cancel.clone(), CancellationToken::new());
        let at = control.clone();
        let keeper =
            Keeper { program, control: at, kept, cancel, handed_over: handed_over.clone() };
        thread::Builder::new().name("sockets".to_owned()).spawn(move || keeper.run(last))?;
        Ok((Self { control, paths, handed_over }, listeners))
    }

    /// Waits until the process that keeps the sockets has them: a daemon may be stopped while it still starts.
    pub async fn wait_kept(&self) {
        if timeout(START, self.handed_over.cancelled()).await.is_err() {
            tracing::warn!(
                "{PROGRAM} did not take the sockets in time: tasks may lose Docker's API"
            );
        }
    }

    /// Removes the sockets, and ends the process that keeps them.
    pub async fn remove(self) {
        let work = move || {
            let ended = Client::connect(&self.control).and_then(Client::end);
            if let Err(error) = ended {
                tracing::warn!(%error, "could not end {PROGRAM}");
            }
            for path in self.paths {
                if let Err(error) = fs::remove_file(&path) {
                    tracing::warn!(%error, "could not remove {}", path.display());
                }
            }
        };
        if let Err(error) = tokio::task::spawn_blocking(work).await {
            tracing::warn!(%error, "the sockets of Docker's API were not removed");
        }
    }
}

/// What the process of the last daemon has of the sockets.
fn take(control: &Path, all: Vec<Wanted>) -> (Option<Client>, Vec<(Wanted, Option<StdListener>)>) {
    let mut last = Client::connect(control).ok();
    let taken = all.into_iter().map(|wanted| {
        // One that cannot be taken is made anew.
        let taken = last.as_mut().and_then(|last| last.take(&wanted.path).ok()?);
        (wanted, taken)
    });
    let taken = taken.collect();
    (last, taken)
}

/// The socket as it was `taken` over, or a new one; `None` if another engine has the path and may keep it.
async fn bind(wanted: &Wanted, taken: Option<StdListener>) -> Result<Option<UnixListener>> {
    let path = wanted.path.display();
    if let Some(taken) = taken {
        taken.set_nonblocking(true)?;
        return Ok(Some(UnixListener::from_std(taken)?));
    }
    match bind_local(&wanted.path).await {
        Err(error) if wanted.is_optional => {
            tracing::warn!(%error, "Docker's API is not served on {path}");
            Ok(None)
        }
        bound => bound.map(Some).with_context(|| format!("bind {path}")),
    }
}

/// Root and the group `docker` may use a socket on the host; a task's is open to all users of its container.
fn open_to_users(wanted: &Wanted) -> Result<()> {
    let path = &wanted.path;
    let mode = if wanted.is_for_tasks { 0o666 } else { 0o660 };
    let opened = || -> io::Result<()> {
        if let Some(group) = Group::from_name(GROUP)?.filter(|_| !wanted.is_for_tasks) {
            chown(path, None, Some(group.gid))?;
        }
        fs::set_permissions(path, Permissions::from_mode(mode))
    };
    opened().with_context(|| format!("open {} to its users", path.display()))
}

/// Has a process keep copies of the sockets, as long as the daemon runs.
struct Keeper {
    program: PathBuf,
    control: PathBuf,
    kept: Vec<(PathBuf, OwnedFd)>,
    cancel: CancellationToken,
    /// Cancelled as soon as the process has the sockets, or cannot be started.
    handed_over: CancellationToken,
}

impl Keeper {
    /// The process of the `last` daemon, which may be of an older release, ends first. Blocks until the daemon ends.
    fn run(self, last: Option<Client>) {
        if let Some(Err(error)) = last.map(Client::end) {
            tracing::warn!(%error, "could not end {PROGRAM} of the last daemon");
        }
        loop {
            let kept = self.keep();
            self.handed_over.cancel();
            match kept {
                // Ended by this daemon.
                Ok(()) if self.cancel.is_cancelled() => return,
                Ok(()) => tracing::warn!("{PROGRAM} has ended, and is started again"),
                Err(error) => tracing::warn!(
                    %error,
                    "could not start {PROGRAM}: tasks lose Docker's API with the next restart"
                ),
            }
            thread::sleep(RESTART_PAUSE);
            if self.cancel.is_cancelled() {
                return;
            }
        }
    }

    /// Starts the process and waits for its end.
    fn keep(&self) -> io::Result<()> {
        let mut command = Command::new(&self.program);
        // Whoever waits for the daemon's output shall not wait for that of this process.
        command.arg(&self.control).current_dir("/");
        let mut process =
            command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
        let kept = self.hand_over(&mut process);
        if kept.is_err() {
            process.kill()?;
        }
        process.wait()?;
        kept
    }

    fn hand_over(&self, process: &mut Child) -> io::Result<()> {
        let mut client = connect(&self.control, process)?;
        for (path, listener) in &self.kept {
            match client.keep(path, listener) {
                // Somebody has removed it: nobody can connect there any more.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                kept => kept?,
            }
        }
        self.handed_over.cancel();
        client.wait_end();
        Ok(())
    }
}

/// Connects as soon as the process listens.
fn connect(control: &Path, process: &mut Child) -> io::Result<Client> {
    let began = Instant::now();
    loop {
        match Client::connect(control) {
            Ok(client) => return Ok(client),
            Err(error) if began.elapsed() > START => return Err(error),
            Err(_) => {}
        }
        if let Some(status) = process.try_wait()? {
            return Err(io::Error::other(format!("it ended with {status}")));
        }
        thread::sleep(START_PAUSE);
    }
}
