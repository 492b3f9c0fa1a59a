//! Who is at the other end of a Unix socket. A container may find the node's sockets by a path that nobody thought of when it was
//! made, so its mounts alone do not say what it may do there.

use std::os::fd::AsFd;

use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::socket::{getsockopt, sockopt};
use swarm_api::{DockerSocket, docker_socket};
use swarm_budget::{Caller, Tier};
use swarm_engine::{ContainerState, Engine};
use tokio::net::UnixStream;

/// The process that has connected.
pub struct Peer {
    /// The id of the container that it belongs to, if it does.
    pub container: Option<String>,
    /// What it may do on this node. Processes of the host may do everything: the mode of the socket's file has let them in.
    pub access: DockerSocket,
}

impl Peer {
    /// Returns the owner of this process's budget. All processes outside of containers share one per tier.
    pub fn caller(&self, tier: Tier) -> Caller {
        match &self.container {
            Some(id) => Caller::new(tier, format!("container {id}")),
            None => Caller::new(tier, format!("the host's {} socket", tier.name())),
        }
    }
}

/// Finds out who has connected.
pub async fn identify(engine: &Engine, stream: &UnixStream) -> Peer {
    let host = Peer { container: None, access: DockerSocket::Full };
    // None, or 0, is a process outside of this daemon's PID namespace. Those of its containers are inside.
    let pid = stream.peer_cred().ok().and_then(|peer| peer.pid()).filter(|pid| *pid > 0);
    let Some(pid) = pid else { return host };
    match engine.find_by_pid(pid).await {
        // This is asked after the id was used.
        Ok(None) if !has_exited(stream) => host,
        Ok(Some(container)) => Peer { access: access(&container), container: Some(container.id) },
        Ok(None) | Err(_) => Peer { container: None, access: DockerSocket::Off },
    }
}

/// Whether the process that has connected has ended. Others may have the connection from it, and another one its id, so nothing
/// that is known by the id holds for them.
fn has_exited(stream: impl AsFd) -> bool {
    let process = match getsockopt(&stream, sockopt::PeerPidfd) {
        Ok(process) => process,
        // Linux before 6.5 does not know.
        Err(Errno::ENOPROTOOPT) => return false,
        Err(_) => return true,
    };
    // It can be read from its end on.
    let mut fds = [PollFd::new(process.as_fd(), PollFlags::POLLIN)];
    poll(&mut fds, PollTimeout::ZERO) != Ok(0)
}

/// Containers that may do everything have no word for it.
fn access(container: &ContainerState) -> DockerSocket {
    let label = container.labels().get(docker_socket::LABEL);
    label.map_or(DockerSocket::Full, |label| {
        docker_socket::parse(label).unwrap_or(DockerSocket::Off)
    })
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixListener;
    use std::process::{Command, Stdio};

    use super::*;

    #[test]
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
        // It is a zombie until it is waited for.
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
