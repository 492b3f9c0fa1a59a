//! Controls which daemon sockets are mounted into a task's container.

use std::path::{Path, PathBuf};

use swarm_api::container::docker_socket;
use swarm_api::{DockerSocket, Task};
use swarm_engine::spec::{ContainerSpec, MountKind};

use super::error::SpecError;

/// Paths of the daemon's sockets on the node.
#[derive(Debug, Clone, Default)]
pub struct DockerSockets {
    /// Docker API socket for tasks with full access.
    pub full: PathBuf,
    /// Docker API socket for tasks with read-only access.
    pub read_only: PathBuf,
    /// Docker API socket for users on the host.
    pub host: PathBuf,
    /// Additional Docker API sockets specified on the command line.
    pub extra: Vec<PathBuf>,
    /// Directory that contains all sockets except the `extra` sockets.
    pub dir: PathBuf,
}

impl DockerSockets {
    /// Redirects mounts of the Docker socket to this daemon's socket, even if another engine owns
    /// that path on the node. The daemon's sockets are hidden from directory mounts, so a container
    /// must mount a socket by path and have the required access.
    pub fn apply_to_spec(&self, task: &Task, spec: &mut ContainerSpec) -> Result<(), SpecError> {
        let access = task.docker_socket();
        let is_limited = matches!(access, DockerSocket::ReadOnly | DockerSocket::Off);

        for mount in &mut spec.mounts {
            let MountKind::Bind { source, .. } = &mut mount.kind else { continue };
            let resolved = std::fs::canonicalize(&*source).unwrap_or_else(|_| source.clone());

            let is_api_socket = self.is_api_socket(source) || self.is_api_socket(&resolved);
            if !is_api_socket {
                // The other sockets in the directory are for `swarmctl`, and grant full access. The
                // directory itself may be mounted, because `spec.hidden` hides its contents.
                let is_in_socket_dir = resolved != self.dir && resolved.starts_with(&self.dir);
                if is_limited && is_in_socket_dir {
                    return Err(SpecError::DaemonSocketDenied(source.clone()));
                }
                continue;
            }

            let socket = match access {
                DockerSocket::Default | DockerSocket::Full => &self.full,
                DockerSocket::ReadOnly => &self.read_only,
                DockerSocket::Off => return Err(SpecError::DockerSocketDenied),
            };
            mount.options.requested_source = Some(source.clone());
            source.clone_from(socket);
            mount.options.create_source = false;
        }

        spec.hidden.push(self.dir.clone());
        if is_limited {
            spec.hidden.extend(self.extra.iter().cloned());
            // A socket may be reachable through other paths, so the daemon also checks this label
            // on connecting containers.
            let value = docker_socket::as_str(access).to_owned();
            spec.labels.insert(docker_socket::LABEL.into(), value);
        }
        Ok(())
    }

    /// Returns whether `path` is one of the daemon's sockets, or a path at which containers get
    /// one.
    pub(super) fn contains(&self, path: &Path) -> bool {
        self.is_api_socket(path)
            || path.starts_with(&self.dir)
            || self.extra.iter().any(|extra| extra == path)
    }

    fn is_api_socket(&self, source: &Path) -> bool {
        // `/var/run` is a symlink to `/run` on nodes.
        let run_path = source.strip_prefix("/var/run").map(|suffix| Path::new("/run").join(suffix));
        docker_socket::PATHS.iter().any(|path| Path::new(path) == source)
            || source == self.host
            || run_path.is_ok_and(|run_path| run_path == self.host)
    }
}

#[cfg(test)]
mod tests {
    use swarm_engine::spec::Mount;

    use super::*;

    fn build_spec(access: DockerSocket, sources: &[&str]) -> Result<ContainerSpec, String> {
        let sockets = DockerSockets {
            full: "/run/swarmd/docker/full".into(),
            read_only: "/run/swarmd/docker/read-only".into(),
            host: "/run/swarmd/docker.sock".into(),
            extra: vec!["/run/docker.sock".into()],
            dir: "/run/swarmd".into(),
        };
        let bind = |source: &&str| {
            let (source, propagation) = (PathBuf::from(source), Default::default());
            let kind = MountKind::Bind { source, read_only: false, propagation, recursive: true };
            Mount::new("/x", kind)
        };
        let mounts = sources.iter().map(bind).collect();
        let mut spec = ContainerSpec { mounts, ..ContainerSpec::default() };
        let mut task = Task::default();
        task.set_docker_socket(access);
        sockets.apply_to_spec(&task, &mut spec).map_err(|error| error.to_string())?;
        Ok(spec)
    }

    #[test]
    fn docker_socket_mount_follows_access_level() {
        let sources = |access| {
            let binds = ["/var/run/docker.sock", "/var/run/swarmd/docker.sock", "/srv"];
            let source = |mount: Mount| match mount.kind {
                MountKind::Bind { source, .. } => source.display().to_string(),
                other => panic!("{other:?}"),
            };
            Ok::<_, String>(
                build_spec(access, &binds)?.mounts.into_iter().map(source).collect::<Vec<_>>(),
            )
        };
        let (full, read_only) = ("/run/swarmd/docker/full", "/run/swarmd/docker/read-only");
        assert_eq!(sources(DockerSocket::Default).unwrap(), [full, full, "/srv"]);
        assert_eq!(sources(DockerSocket::ReadOnly).unwrap(), [read_only, read_only, "/srv"]);
        assert!(sources(DockerSocket::Off).unwrap_err().contains("--docker-socket off"));
    }

    #[test]
    fn other_daemon_sockets_require_full_access() {
        let other = ["/run/swarmd/swarmd.sock"];
        assert!(build_spec(DockerSocket::Full, &other).is_ok());
        for access in [DockerSocket::ReadOnly, DockerSocket::Off] {
            assert!(build_spec(access, &other).unwrap_err().contains("/run/swarmd/swarmd.sock"));
        }
    }

    #[test]
    fn restricted_container_is_labeled_regardless_of_mounts() {
        let label = |access| build_spec(access, &[]).unwrap().labels.remove(docker_socket::LABEL);
        assert_eq!(label(DockerSocket::Full), None);
        assert_eq!(label(DockerSocket::ReadOnly).as_deref(), Some("read-only"));
        assert_eq!(label(DockerSocket::Off).as_deref(), Some("off"));
    }

    #[test]
    fn directory_mount_hides_daemon_sockets() {
        let hidden = |access| build_spec(access, &["/var/run"]).unwrap().hidden;
        assert_eq!(hidden(DockerSocket::Full), [Path::new("/run/swarmd")]);
        for access in [DockerSocket::ReadOnly, DockerSocket::Off] {
            assert_eq!(hidden(access), [Path::new("/run/swarmd"), Path::new("/run/docker.sock")]);
        }
    }
}
