//! Selects the user namespace of a task's container from its spec and mounts (ADR 26). The engine
//! detects the remaining obstacles when it creates the container.

use std::fs;
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};

use swarm_api::container::userns;
use swarm_api::{Task, Userns, stack};
use swarm_engine::spec::{Mount, MountKind};
use swarm_overlay_net::{HostIds, UsernsConfig};

use super::create::CreateError;
use super::docker_sockets::DockerSockets;

/// Table of the Unix sockets in the host's network namespace; see proc_net(5).
const SOCKET_TABLE: &str = "/proc/net/unix";
/// Index of the flags column in that table.
const FLAGS_COLUMN: usize = 3;
/// Value of the flags column for a listening socket.
const LISTENING_FLAGS: &str = "00010000";
/// Name of the ID mapping group that is not limited to a stack.
const NODE_WIDE_GROUP: &str = "";

/// The user namespace for a container.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Selection {
    Private(UsernsConfig),
    /// The host user namespace. Holds the reason if this is a fallback, and `None` if the task asks
    /// for that namespace.
    Host(Option<String>),
}

/// Facts about the Unix sockets through which a container's mounts connect it to other processes.
#[derive(Debug, Default)]
pub(super) struct MountFacts {
    /// Whether a mount can contain a Unix socket that other containers or the host can access.
    may_share_sockets: bool,
    /// A socket of a host process that is bind-mounted, directly or with its directory.
    host_socket: Option<PathBuf>,
}

impl MountFacts {
    /// Inspects the sources of `mounts`. Performs blocking I/O.
    pub(super) fn inspect(mounts: &[Mount], daemon: &DockerSockets) -> Self {
        // Collect the bind sources that are or may contain a socket, which excludes regular files.
        // The daemon's own sockets are not considered.
        let mut sources = Vec::new();
        let mut has_named_volume = false;
        for mount in mounts {
            match &mount.kind {
                MountKind::Bind { source, .. } if !daemon.contains(source) && !source.is_file() => {
                    sources.push(fs::canonicalize(source).unwrap_or_else(|_| source.clone()));
                }
                MountKind::Volume { name, .. } => has_named_volume |= !name.is_empty(),
                _ => {}
            }
        }
        if sources.is_empty() {
            return Self { may_share_sockets: has_named_volume, host_socket: None };
        }

        let table = fs::read(SOCKET_TABLE).unwrap_or_default();
        let table = String::from_utf8_lossy(&table);
        let host_socket = listening_sockets(&table).find(|socket| {
            is_mounted(socket, &sources) && !daemon.contains(socket) && is_socket(socket)
        });
        Self { may_share_sockets: true, host_socket }
    }
}

/// Returns whether one of the bind mount `sources` is the socket or its directory.
fn is_mounted(socket: &Path, sources: &[PathBuf]) -> bool {
    sources.iter().any(|source| source == socket || socket.parent() == Some(source.as_path()))
}

/// Returns whether a socket exists at `path`. The socket table is not sufficient: it also lists
/// paths in other mount namespaces, and any user can forge an entry with a name that contains a
/// newline.
fn is_socket(path: &Path) -> bool {
    fs::symlink_metadata(path).is_ok_and(|meta| meta.file_type().is_socket())
}

/// Returns the paths of the listening sockets in `table`. Symlinks are not resolved, because any
/// user can choose these paths.
fn listening_sockets(table: &str) -> impl Iterator<Item = PathBuf> {
    table.lines().filter_map(|line| {
        let (columns, path) = line.split_once(" /")?;

        if columns.split_whitespace().nth(FLAGS_COLUMN) != Some(LISTENING_FLAGS) {
            return None;
        }

        // `/var/run` is a symlink to `/run` on nodes.
        let path = Path::new("/").join(path);
        match path.strip_prefix("/var/run") {
            Ok(rest) => Some(Path::new("/run").join(rest)),
            Err(_) => Some(path),
        }
    })
}

/// Selects the user namespace for a container that runs as `user`. Fails with the reason if the
/// task requires a private namespace and cannot use one.
pub(super) fn select(
    task: &Task,
    user: &str,
    mounts: &MountFacts,
) -> Result<Selection, CreateError> {
    let spec = task.spec.as_deref();
    match task.userns() {
        Userns::Private => {
            if let Some(reason) = spec.and_then(userns::private_userns_conflict) {
                return Err(CreateError::UserNamespace(reason));
            }

            // Containers of one group have the same ID mapping, so that the tasks of a stack see
            // each other's real IDs on a shared socket.
            let stack = stack::namespace(task.service_annotations.as_ref());
            let group = if mounts.may_share_sockets { Some(stack.to_owned()) } else { None };
            Ok(Selection::Private(UsernsConfig { host_ids: HostIds::None, group }))
        }
        // The user has chosen the runtime's isolation instead, so there is no fallback to report.
        _ if spec.is_some_and(|spec| spec.external_runtime().is_some()) => {
            Ok(Selection::Host(None))
        }
        Userns::Auto => Ok(select_automatically(task, user, mounts)),
        Userns::Host | Userns::Default => {
            if task.container().is_some_and(|container| container.userns() == Userns::Host) {
                return Ok(Selection::Host(None));
            }

            // The task did not ask for the host namespace. The managers may have changed `auto` to
            // `host` because the spec requires it, so report that requirement as the reason.
            Ok(Selection::Host(spec.and_then(userns::fallback_reason)))
        }
    }
}

/// Selects a private user namespace unless the spec or a mounted socket rules it out.
fn select_automatically(task: &Task, user: &str, mounts: &MountFacts) -> Selection {
    if let Some(reason) = task.spec.as_deref().and_then(userns::fallback_reason) {
        return Selection::Host(Some(reason));
    }

    // In a private user namespace, the host process that listens on the socket would see the
    // container's root user as an unprivileged user.
    if let Some(path) = &mounts.host_socket
        && is_root(user)
    {
        let path = path.display();
        return Selection::Host(Some(format!(
            "connecting to the host socket {path} as root requires the host user namespace"
        )));
    }

    // The peer of a shared socket can be any other container or a host process. All such containers
    // therefore form one group with the same ID mapping, in which user IDs match the host's.
    Selection::Private(if mounts.may_share_sockets {
        UsernsConfig { host_ids: HostIds::HighAndUsers, group: Some(NODE_WIDE_GROUP.to_owned()) }
    } else {
        UsernsConfig { host_ids: HostIds::High, group: None }
    })
}

fn is_root(user: &str) -> bool {
    let name = user.split_once(':').map_or(user, |(name, _group)| name);
    matches!(name, "" | "0" | "root")
}

#[cfg(test)]
mod tests {
    use swarm_api::{ContainerSpec, TaskSpec};

    use super::*;

    fn task(resolved: Userns, requested: Userns, cap_add: &[&str]) -> Task {
        let cap_add = cap_add.iter().map(ToString::to_string).collect();
        let container = ContainerSpec { userns: requested.into(), cap_add, ..Default::default() };
        let spec = TaskSpec { container: Some(container), ..TaskSpec::default() };
        Task { userns: resolved.into(), spec: Some(spec.into()), ..Task::default() }
    }

    #[test]
    fn exposes_host_ids_only_as_far_as_the_mounts_require() {
        let shared = MountFacts { may_share_sockets: true, host_socket: None };
        let socket = MountFacts { may_share_sockets: true, host_socket: Some("/run/bus".into()) };
        let layout = |mode, user: &str, mounts: &MountFacts| match select(
            &task(mode, mode, &[]),
            user,
            mounts,
        )
        .unwrap()
        {
            Selection::Private(config) => Some((config.host_ids, config.group.is_some())),
            Selection::Host(_) => None,
        };
        assert_eq!(layout(Userns::Auto, "", &MountFacts::default()), Some((HostIds::High, false)));
        assert_eq!(layout(Userns::Auto, "", &shared), Some((HostIds::HighAndUsers, true)));
        assert_eq!(layout(Userns::Auto, "999:0", &socket), Some((HostIds::HighAndUsers, true)));
        assert_eq!(layout(Userns::Auto, "root:5", &socket), None);
        assert_eq!(
            layout(Userns::Private, "", &MountFacts::default()),
            Some((HostIds::None, false))
        );
        assert_eq!(layout(Userns::Private, "", &socket), Some((HostIds::None, true)));
    }

    #[test]
    fn conflict_is_recorded_for_auto_and_fatal_for_private() {
        let run = |resolved, requested| {
            select(&task(resolved, requested, &["SYS_TIME"]), "", &MountFacts::default())
        };
        let reason = "capability SYS_TIME requires the host user namespace".to_owned();
        assert_eq!(run(Userns::Host, Userns::Default), Ok(Selection::Host(Some(reason.clone()))));
        assert_eq!(run(Userns::Host, Userns::Host), Ok(Selection::Host(None)));
        assert_eq!(run(Userns::Private, Userns::Default), Err(CreateError::UserNamespace(reason)));
    }

    #[test]
    fn external_runtime_is_not_reported_as_a_fallback() {
        let container = ContainerSpec { runtime: "runsc".into(), ..ContainerSpec::default() };
        let spec = TaskSpec { container: Some(container), ..TaskSpec::default() };
        let task = Task { userns: Userns::Host.into(), spec: Some(spec.into()), ..Task::default() };

        assert_eq!(select(&task, "", &MountFacts::default()), Ok(Selection::Host(None)));
    }

    #[test]
    fn lists_only_listening_sockets_with_a_path() {
        let table = "Num RefCount Protocol Flags Type St Inode Path\n\
                     0000: 00000002 00000000 00010000 0001 01 101 /var/run/my app/a.sock\n\
                     0000: 00000002 00000000 00010000 0001 01 102 @/abstract\n\
                     0000: 00000002 00000000 00000000 0002 01 103 /dev/log\n";
        let sockets: Vec<PathBuf> = listening_sockets(table).collect();
        assert_eq!(sockets, [Path::new("/run/my app/a.sock")]);
    }
}
