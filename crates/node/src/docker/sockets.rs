//! The sockets of Docker's API: one for users of the host, two for tasks that mount it, and those that the command line names.
//! They outlive the daemon, see [`swarm_socket_keeper`].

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
use swarm_socket_keeper::client::Client;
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
const KEEPER_BINARY: &str = "swarmd-sockets";
/// Where that program listens, in the folder of the tasks' sockets.
const CONTROL_SOCKET: &str = "control";
/// How long the program may take to listen.
const START_TIMEOUT: Duration = Duration::from_secs(5);
/// Between two looks whether it does.
const START_POLL_INTERVAL: Duration = Duration::from_millis(5);
/// After the program has ended by itself the next one waits.
const RESTART_DELAY: Duration = Duration::from_secs(5);

/// A socket that is to be there.
struct SocketSpec {
    path: PathBuf,
    access: Access,
    /// Whether anybody who finds it may use it: what is in a container has other users than the host.
    is_for_tasks: bool,
    /// Whether another engine may have it instead.
    is_optional: bool,
}

/// The sockets for tasks, in a folder where nobody else on the host gets.
pub fn for_tasks(args: &Args) -> DockerSockets {
    let dir = socket_dir(args);
    DockerSockets {
        full: dir.join("full.sock"),
        read_only: dir.join("read-only.sock"),
        host: args.run_dir.join("docker.sock"),
        named: args.docker_api_socket.iter().map(|arg| arg.path.clone()).collect(),
        dir: args.run_dir.clone(),
    }
}

fn socket_dir(args: &Args) -> PathBuf {
    args.run_dir.join("docker")
}

fn socket_specs(args: &Args) -> Vec<SocketSpec> {
    let DockerSockets { full, read_only, host: primary, .. } = for_tasks(args);
    let task = |path, access| SocketSpec { path, access, is_for_tasks: true, is_optional: false };
    let host =
        |path, access, is_optional| SocketSpec { path, access, is_for_tasks: false, is_optional };
    let primary = host(primary, Access::Full, false);
    let named = args.docker_api_socket.iter().map(|arg| host(arg.path.clone(), arg.access, true));
    let mut specs = vec![primary, task(full, Access::Full), task(read_only, Access::ReadOnly)];
    specs.extend(named);
    specs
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
        let dir = socket_dir(&host.args);
        fs::create_dir_all(&dir).with_context(|| format!("make {}", dir.display()))?;
        let (control, specs) = (dir.join(CONTROL_SOCKET), socket_specs(&host.args));
        let control_path = control.clone();
        let (previous, specs) =
            tokio::task::spawn_blocking(move || take_over(&control_path, specs)).await?;
        let (mut listeners, mut fds) = (Vec::new(), Vec::new());
        for (spec, inherited) in specs {
            let Some(socket) = bind(&spec, inherited).await? else { continue };
            set_permissions(&spec)?;
            fds.push((spec.path, socket.as_fd().try_clone_to_owned()?));
            let socket = Socket { listener: socket, access: spec.access };
            listeners.push(HostSocket::new(socket, host.engine.clone(), &host.budgets));
        }
        let paths = fds.iter().map(|(path, _)| path.clone()).collect();
        let binary = host.args.helper_path(
            host.args.sockets_path.as_ref(),
            KEEPER_BINARY,
            "--sockets-path",
        )?;
        let (cancel, handed_over) = (host.cancel.clone(), CancellationToken::new());
        let control_path = control.clone();
        let keeper =
            Keeper { binary, control: control_path, fds, cancel, handed_over: handed_over.clone() };
        thread::Builder::new().name("sockets".to_owned()).spawn(move || keeper.run(previous))?;
        Ok((Self { control, paths, handed_over }, listeners))
    }

    /// Waits until the process that keeps the sockets has them: a daemon may be stopped while it still starts.
    pub async fn wait_handed_over(&self) {
        if timeout(START_TIMEOUT, self.handed_over.cancelled()).await.is_err() {
            tracing::warn!(
                "{KEEPER_BINARY} did not take the sockets in time: tasks may lose Docker's API"
            );
        }
    }

    /// Removes the sockets, and ends the process that keeps them.
    pub async fn remove(self) {
        let work = move || {
            let result = Client::connect(&self.control).and_then(Client::shutdown);
            if let Err(error) = result {
                tracing::warn!(%error, "could not end {KEEPER_BINARY}");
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
fn take_over(
    control: &Path,
    specs: Vec<SocketSpec>,
) -> (Option<Client>, Vec<(SocketSpec, Option<StdListener>)>) {
    let mut previous = Client::connect(control).ok();
    let inherited = specs.into_iter().map(|spec| {
        // One that cannot be taken is made anew.
        let inherited = previous.as_mut().and_then(|previous| previous.take(&spec.path).ok()?);
        (spec, inherited)
    });
    let inherited = inherited.collect();
    (previous, inherited)
}

/// The socket as it was `taken` over, or a new one; `None` if another engine has the path and may keep it.
async fn bind(spec: &SocketSpec, inherited: Option<StdListener>) -> Result<Option<UnixListener>> {
    let path = spec.path.display();
    if let Some(inherited) = inherited {
        inherited.set_nonblocking(true)?;
        return Ok(Some(UnixListener::from_std(inherited)?));
    }
    match bind_local(&spec.path).await {
        Err(error) if spec.is_optional => {
            tracing::warn!(%error, "Docker's API is not served on {path}");
            Ok(None)
        }
        bound => bound.map(Some).with_context(|| format!("bind {path}")),
    }
}

/// Root and the group `docker` may use a socket on the host; a task's is open to all users of its container.
fn set_permissions(spec: &SocketSpec) -> Result<()> {
    let path = &spec.path;
    let mode = if spec.is_for_tasks { 0o666 } else { 0o660 };
    let apply = || -> io::Result<()> {
        if let Some(group) = Group::from_name(GROUP)?.filter(|_| !spec.is_for_tasks) {
            chown(path, None, Some(group.gid))?;
        }
        fs::set_permissions(path, Permissions::from_mode(mode))
    };
    apply().with_context(|| format!("open {} to its users", path.display()))
}

/// Has a process keep copies of the sockets, as long as the daemon runs.
struct Keeper {
    binary: PathBuf,
    control: PathBuf,
    fds: Vec<(PathBuf, OwnedFd)>,
    cancel: CancellationToken,
    /// Cancelled as soon as the process has the sockets, or cannot be started.
    handed_over: CancellationToken,
}

impl Keeper {
    /// The process of the `last` daemon, which may be of an older release, ends first. Blocks until the daemon ends.
    fn run(self, previous: Option<Client>) {
        if let Some(Err(error)) = previous.map(Client::shutdown) {
            tracing::warn!(%error, "could not end {KEEPER_BINARY} of the last daemon");
        }
        loop {
            let result = self.run_process();
            self.handed_over.cancel();
            match result {
                // Ended by this daemon.
                Ok(()) if self.cancel.is_cancelled() => return,
                Ok(()) => tracing::warn!("{KEEPER_BINARY} has ended, and is started again"),
                Err(error) => tracing::warn!(
                    %error,
                    "could not start {KEEPER_BINARY}: tasks lose Docker's API with the next restart"
                ),
            }
            thread::sleep(RESTART_DELAY);
            if self.cancel.is_cancelled() {
                return;
            }
        }
    }

    /// Starts the process and waits for its end.
    fn run_process(&self) -> io::Result<()> {
        let mut command = Command::new(&self.binary);
        // Whoever waits for the daemon's output shall not wait for that of this process.
        command.arg(&self.control).current_dir("/");
        let mut process =
            command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
        let result = self.hand_over(&mut process);
        if result.is_err() {
            process.kill()?;
        }
        process.wait()?;
        result
    }

    fn hand_over(&self, process: &mut Child) -> io::Result<()> {
        let mut client = connect(&self.control, process)?;
        for (path, listener) in &self.fds {
            match client.store(path, listener) {
                // Somebody has removed it: nobody can connect there any more.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                result => result?,
            }
        }
        self.handed_over.cancel();
        client.wait_closed();
        Ok(())
    }
}

/// Connects as soon as the process listens.
fn connect(control: &Path, process: &mut Child) -> io::Result<Client> {
    let start = Instant::now();
    loop {
        match Client::connect(control) {
            Ok(client) => return Ok(client),
            Err(error) if start.elapsed() > START_TIMEOUT => return Err(error),
            Err(_) => {}
        }
        if let Some(status) = process.try_wait()? {
            return Err(io::Error::other(format!("it ended with {status}")));
        }
        thread::sleep(START_POLL_INTERVAL);
    }
}
