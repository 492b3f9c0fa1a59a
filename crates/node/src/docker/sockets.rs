//! Docker API sockets: one for host users, two for tasks, and any specified on the command line.
//! The sockets outlive the daemon; see [`swarm_supervisor::socket_keeper`].

use std::fs::{self, Permissions};
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixListener as StdListener;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result};
use nix::unistd::{Group, chown};
use swarm_agent::DockerSockets;
use swarm_docker_api::{Access, UnixSocketListener};
use swarm_supervisor::socket_keeper::protocol::Request;
use swarm_supervisor::{Client, Instance, Protocol, Supervisor};
use tokio::net::UnixListener;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::host_socket::HostSocket;
use crate::args::Args;
use crate::host::Host;
use crate::server::bind_local;

/// Group that may use the Docker API, if it exists on the host.
const DOCKER_GROUP: &str = "docker";
/// Exists until `docker swarm leave`, if Docker has its default data directory.
const DOCKER_SWARM_STATE: &str = "/var/lib/docker/swarm/docker-state.json";
/// Name of the socket keeper binary, located next to the daemon binary.
const KEEPER_BINARY: &str = Request::BINARY;
/// Name of the socket keeper's control socket in the task socket directory.
const CONTROL_SOCKET: &str = "control";
/// Timeout for the socket keeper to start and receive the sockets.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(5);
/// Delay before retrying a failed handover.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// Connection to the socket keeper.
type KeeperClient = Client<Request>;

/// Specification of a socket to serve.
struct SocketSpec {
    path: PathBuf,
    access: Access,
    /// Whether the socket is mounted into tasks. Such a socket is world-writable, because container
    /// users differ from host users.
    is_for_tasks: bool,
    /// Whether the socket is skipped if another engine uses the path.
    is_optional: bool,
}

/// Returns the socket paths for tasks. The task sockets are in a directory that other host users
/// cannot access.
pub fn task_sockets(args: &Args) -> DockerSockets {
    let dir = socket_dir(args);
    DockerSockets {
        full: dir.join("full.sock"),
        read_only: dir.join("read-only.sock"),
        host: args.run_dir.join("docker.sock"),
        extra: args.docker_api_socket.iter().map(|arg| arg.path.clone()).collect(),
        dir: args.run_dir.clone(),
    }
}

fn socket_dir(args: &Args) -> PathBuf {
    args.run_dir.join("docker")
}

fn socket_specs(args: &Args) -> Vec<SocketSpec> {
    let DockerSockets { full, read_only, host: primary, .. } = task_sockets(args);
    let mut specs = vec![
        SocketSpec { path: primary, access: Access::Full, is_for_tasks: false, is_optional: false },
        SocketSpec { path: full, access: Access::Full, is_for_tasks: true, is_optional: false },
        SocketSpec {
            path: read_only,
            access: Access::ReadOnly,
            is_for_tasks: true,
            is_optional: false,
        },
    ];

    for arg in &args.docker_api_socket {
        // After a reboot, this daemon can start before Docker has bound its socket.
        if arg.path == args.dockerd_socket && Path::new(DOCKER_SWARM_STATE).exists() {
            let path = arg.path.display();
            tracing::warn!(
                "not serving the Docker API on {path}, because the host is in a Docker Swarm: run \
                 'docker swarm leave', or delete {DOCKER_SWARM_STATE} if Docker is gone"
            );
            continue;
        }

        specs.push(SocketSpec {
            path: arg.path.clone(),
            access: arg.access,
            is_for_tasks: false,
            is_optional: true,
        });
    }
    specs
}

/// Handle to the open sockets, used to remove them on shutdown.
pub struct Sockets {
    control_socket: PathBuf,
    paths: Vec<PathBuf>,
    handed_over: CancellationToken,
}

impl Sockets {
    /// Takes over the previous daemon's sockets and creates any that are missing.
    pub async fn open(host: &Host) -> Result<(Self, Vec<HostSocket>)> {
        let dir = socket_dir(&host.args);
        fs::create_dir_all(&dir).with_context(|| format!("failed to create {}", dir.display()))?;

        let control_socket = dir.join(CONTROL_SOCKET);
        let specs = socket_specs(&host.args);
        let control_path = control_socket.clone();
        let (previous_keeper, specs) =
            tokio::task::spawn_blocking(move || take_over(&control_path, specs)).await?;

        let mut listeners = Vec::new();
        let mut fds = Vec::new();
        for (spec, inherited) in specs {
            let Some(socket) = bind(&spec, inherited).await? else { continue };
            let path = spec.path.display();
            match set_permissions(&spec, Group::from_name) {
                Err(error) if spec.is_optional => {
                    tracing::warn!(%error, "not serving the Docker API on {path}");
                    continue;
                }
                result => result.with_context(|| format!("failed to set permissions of {path}"))?,
            }

            fds.push((spec.path, socket.as_fd().try_clone_to_owned()?));
            let socket = UnixSocketListener { listener: socket, access: spec.access };
            listeners.push(HostSocket::new(socket, host.engine.clone(), &host.budgets));
        }
        let paths = fds.iter().map(|(path, _)| path.clone()).collect();

        let binary = host.args.helper_path(
            host.args.sockets_path.as_ref(),
            KEEPER_BINARY,
            "--sockets-path",
        )?;
        let handed_over = CancellationToken::new();
        let handover = Handover {
            keeper: keeper_instance(binary, control_socket.clone()),
            fds,
            cancel: host.cancel.clone(),
            handed_over: handed_over.clone(),
        };

        thread::Builder::new()
            .name("sockets".to_owned())
            .spawn(move || handover.run(previous_keeper))?;
        Ok((Self { control_socket, paths, handed_over }, listeners))
    }

    /// Waits until the socket keeper holds the sockets, in case the daemon is stopped during
    /// startup.
    pub async fn wait_handed_over(&self) {
        if timeout(HANDOVER_TIMEOUT, self.handed_over.cancelled()).await.is_err() {
            tracing::warn!(
                "timed out handing over the sockets to {KEEPER_BINARY}; tasks may lose access \
                 to the Docker API"
            );
        }
    }

    /// Stops the socket keeper and removes the sockets.
    pub async fn remove(self) {
        let work = move || {
            let result = KeeperClient::connect_checked(&self.control_socket).and_then(Client::stop);
            if let Err(error) = result {
                tracing::warn!(%error, "failed to stop {KEEPER_BINARY}");
            }

            for path in self.paths {
                if let Err(error) = fs::remove_file(&path) {
                    tracing::warn!(%error, "failed to remove {}", path.display());
                }
            }
        };

        if let Err(error) = tokio::task::spawn_blocking(work).await {
            tracing::warn!(%error, "failed to remove Docker API sockets");
        }
    }
}

/// Retrieves the sockets held by the previous daemon's socket keeper.
fn take_over(
    control_socket: &Path,
    specs: Vec<SocketSpec>,
) -> (Option<KeeperClient>, Vec<(SocketSpec, Option<StdListener>)>) {
    let mut previous_keeper = KeeperClient::connect_checked(control_socket).ok();

    let mut sockets = Vec::new();
    for spec in specs {
        // A socket that cannot be retrieved is recreated.
        let inherited = match &mut previous_keeper {
            Some(keeper) => keeper.fetch(&spec.path).unwrap_or(None),
            None => None,
        };
        sockets.push((spec, inherited));
    }

    (previous_keeper, sockets)
}

/// Returns the `inherited` socket or binds a new one. Returns `None` if an optional socket cannot
/// be bound.
async fn bind(spec: &SocketSpec, inherited: Option<StdListener>) -> Result<Option<UnixListener>> {
    let path = spec.path.display();
    if let Some(inherited) = inherited {
        inherited.set_nonblocking(true)?;
        return Ok(Some(UnixListener::from_std(inherited)?));
    }

    match bind_local(&spec.path).await {
        Err(error) if spec.is_optional => {
            tracing::warn!(%error, "not serving the Docker API on {path}");
            Ok(None)
        }
        bound => bound.map(Some).with_context(|| format!("failed to bind {path}")),
    }
}

/// Restricts a host socket to root and the `docker` group. A task socket is accessible to all users
/// in the container.
fn set_permissions(
    spec: &SocketSpec,
    find_group: impl FnOnce(&str) -> nix::Result<Option<Group>>,
) -> io::Result<()> {
    if !spec.is_for_tasks {
        // The lookup fails if `nsswitch.conf` names a directory service that is not running.
        let result = match find_group(DOCKER_GROUP) {
            Ok(Some(group)) => chown(&spec.path, None, Some(group.gid)),
            Ok(None) => Ok(()),
            Err(error) => Err(error),
        };
        if let Err(error) = result {
            let path = spec.path.display();
            tracing::warn!(%error, "failed to give the group {DOCKER_GROUP} access to {path}");
        }
    }

    let mode = if spec.is_for_tasks { 0o666 } else { 0o660 };
    fs::set_permissions(&spec.path, Permissions::from_mode(mode))
}

fn keeper_instance(binary: PathBuf, control_socket: PathBuf) -> Instance<Request> {
    // Do not inherit stdio, so that readers of the daemon's output do not wait for this process.
    let supervisor = Supervisor::new(vec![binary.into()]).with_spawn(|mut command| {
        command.current_dir("/").stdout(Stdio::null()).stderr(Stdio::null()).spawn()
    });
    Instance::new(supervisor, control_socket)
}

/// Provides the socket keeper with duplicates of the sockets, so that they stay open across daemon
/// restarts.
struct Handover {
    keeper: Instance<Request>,
    fds: Vec<(PathBuf, OwnedFd)>,
    cancel: CancellationToken,
    /// Canceled once the process holds the sockets or fails to start.
    handed_over: CancellationToken,
}

impl Handover {
    /// Stops the previous daemon's socket keeper, which may be an older version, and runs a new
    /// one. Blocks until the daemon stops.
    fn run(mut self, previous_keeper: Option<KeeperClient>) {
        if let Some(Err(error)) = previous_keeper.map(Client::stop) {
            tracing::warn!(%error, "failed to stop the previous {KEEPER_BINARY}");
        }

        loop {
            if let Err(error) = self.store_and_wait() {
                self.handed_over.cancel();
                tracing::warn!(
                    %error,
                    "failed to hand over the sockets to {KEEPER_BINARY}; tasks will lose access \
                     to the Docker API at the next restart"
                );
                thread::sleep(RETRY_DELAY);
            }

            if self.cancel.is_cancelled() {
                return;
            }
            tracing::warn!("restarting {KEEPER_BINARY}");
        }
    }

    /// Sends the sockets to the socket keeper, then blocks until it closes the control connection.
    fn store_and_wait(&mut self) -> io::Result<()> {
        let client = self.keeper.client()?;
        for (path, listener) in &self.fds {
            match client.store(path, listener) {
                // The socket file was removed, so it can no longer accept connections.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                result => result?,
            }
        }

        self.handed_over.cancel();
        client.wait_closed();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn socket_is_restricted_if_the_group_lookup_fails() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let path = file.path().to_owned();
        let spec =
            SocketSpec { path, access: Access::Full, is_for_tasks: false, is_optional: false };

        set_permissions(&spec, |_| Err(nix::errno::Errno::ENOENT)).unwrap();
        assert_eq!(fs::metadata(&spec.path).unwrap().permissions().mode() & 0o777, 0o660);
    }
}
