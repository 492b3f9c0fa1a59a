//! Identifies the peer of a Unix socket connection.
//!
//! A container can reach the node's sockets through paths that were not anticipated when it was
//! created, so its mounts alone cannot determine its access.

use std::os::fd::AsFd;

use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::socket::{getsockopt, sockopt};
use swarm_api::DockerSocket;
use swarm_api::container::docker_socket;
use swarm_budget::{Caller, Tier};
use swarm_engine::{ContainerState, Engine};
use tokio::net::UnixStream;

/// The process on the other end of a connection.
pub struct Peer {
    /// ID of the container that the process belongs to, if any.
    pub container: Option<String>,
    /// Access level on this node. Host processes have full access because the socket's file mode
    /// has already authorized them.
    pub access: DockerSocket,
}

impl Peer {
    /// Returns the budget owner for this process. All host processes share one budget per tier.
    pub fn caller(&self, tier: Tier) -> Caller {
        match &self.container {
            Some(id) => Caller::new(tier, format!("container {id}")),
            None => Caller::new(tier, format!("the host's {} socket", tier.name())),
        }
    }
}

/// Identifies the process that opened `stream`.
pub async fn identify(engine: &Engine, stream: &UnixStream) -> Peer {
    let host = Peer { container: None, access: DockerSocket::Full };

    // A missing or zero PID indicates a process outside the daemon's PID namespace. Container
    // processes are always inside it.
    let pid = stream.peer_cred().ok().and_then(|peer| peer.pid()).filter(|pid| *pid > 0);
    let Some(pid) = pid else { return host };

    match engine.find_by_pid(pid).await {
        // If the process is still alive after the lookup, its PID cannot have been reused.
        Ok(None) if !has_exited(stream) => host,
        Ok(Some(container)) => {
            Peer { access: container_access(&container), container: Some(container.id) }
        }
        Ok(None) | Err(_) => Peer { container: None, access: DockerSocket::Off },
    }
}

/// Returns whether the connecting process has exited. In that case, another process may have
/// inherited the connection and the PID may have been reused, so lookups by PID cannot be trusted.
fn has_exited(stream: impl AsFd) -> bool {
    let process = match getsockopt(&stream, sockopt::PeerPidfd) {
        Ok(process) => process,
        // `SO_PEERPIDFD` requires Linux 6.5.
        Err(Errno::ENOPROTOOPT) => return false,
        Err(_) => return true,
    };

    // A pidfd becomes readable when the process exits.
    let mut fds = [PollFd::new(process.as_fd(), PollFlags::POLLIN)];
    poll(&mut fds, PollTimeout::ZERO) != Ok(0)
}

/// Returns the container's socket access level. Containers with full access have no label.
fn container_access(container: &ContainerState) -> DockerSocket {
    match container.labels().get(docker_socket::LABEL) {
        Some(label) => docker_socket::parse(label).unwrap_or(DockerSocket::Off),
        None => DockerSocket::Full,
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixListener;
    use std::process::{Command, Stdio};

    use super::*;

    #[test]
    #[ignore = "needs python3"]
    fn detects_exit_of_connected_process() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("socket");
        let listener = UnixListener::bind(&path).unwrap();
        let connect = "import socket, sys\n\
                       s = socket.socket(socket.AF_UNIX); s.connect(sys.argv[1]); sys.stdin.read()";
        let mut client = Command::new("python3")
            .args(["-c", connect])
            .arg(&path)
            .stdin(Stdio::piped())
            .spawn()
            .unwrap();
        let (stream, _) = listener.accept().unwrap();
        assert!(!has_exited(&stream));
        client.kill().unwrap();
        // The process remains a zombie until it is reaped.
        nix::sys::wait::waitid(
            nix::sys::wait::Id::Pid(nix::unistd::Pid::from_raw(client.id().cast_signed())),
            nix::sys::wait::WaitPidFlag::WEXITED | nix::sys::wait::WaitPidFlag::WNOWAIT,
        )
        .unwrap();
        assert!(has_exited(&stream));
        client.wait().unwrap();
        assert!(has_exited(&stream));
    }
}
