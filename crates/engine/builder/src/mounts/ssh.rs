//! Forwards a socket in the container to the client's SSH agent.

use std::fs::{File, Permissions};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::PathBuf;

use tokio::net::UnixListener;
use tokio::task::JoinSet;

use super::parse::MountSpec;
use super::{RunMounts, bind_mount};
use crate::error::{BuildError, Result};
use crate::stage::Stage;

/// File name of the socket on the host.
const SOCKET_NAME: &str = "agent";
/// Maximum concurrent agent connections per command. Additional connections wait.
const MAX_CONNECTIONS: usize = 16;
const AUTH_SOCK_VAR: &str = "SSH_AUTH_SOCK";
/// Default socket mode.
const DEFAULT_MODE: u32 = 0o600;

impl Stage {
    /// Creates the agent socket and serves it until the mounts are dropped.
    pub(super) fn add_ssh_agent(
        &self,
        spec: &MountSpec,
        target: PathBuf,
        mounts: &mut RunMounts,
    ) -> Result<()> {
        let dir = self.session.images().create_temp_dir()?;
        let path = dir.path().join(SOCKET_NAME);

        let context = "create SSH agent socket";
        // Bind through a directory descriptor, because socket paths are limited in length.
        let dir_fd = File::open(dir.path()).map_err(BuildError::io(context))?;
        let short_path = format!("/proc/self/fd/{}/{SOCKET_NAME}", dir_fd.as_raw_fd());
        let listener = UnixListener::bind(short_path).map_err(BuildError::io(context))?;

        let permissions = Permissions::from_mode(spec.mode.unwrap_or(DEFAULT_MODE));
        let (uid, gid) = spec.owner;
        std::fs::set_permissions(&path, permissions).map_err(BuildError::io(context))?;
        chown(&path, Some(uid), Some(gid)).map_err(BuildError::io(context))?;

        let credentials = self.session.credentials.clone();
        let id = spec.agent_id().to_owned();
        mounts._agents.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                if connections.len() >= MAX_CONNECTIONS {
                    connections.join_next().await;
                }
                let credentials = credentials.clone();
                let id = id.clone();
                connections.spawn(async move { credentials.forward_ssh_agent(&id, stream).await });
            }
        });

        if !mounts.env.iter().any(|variable| variable.starts_with(AUTH_SOCK_VAR)) {
            mounts.env.push(format!("{AUTH_SOCK_VAR}={}", target.display()));
        }

        mounts.mounts.push(bind_mount(path, target, false));
        mounts._dirs.push(dir);
        Ok(())
    }
}
