//! Moves the process into the ingress network's namespace and drops its privileges.

use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::{Path, PathBuf};

use nix::sched::{CloneFlags, setns};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use swarm_confine::{Confinement, Directory};

/// Location of the access log's directory after confinement.
pub(super) const LOG_DIR: &str = "/logs";
/// User and group ID. No distribution assigns it, and it differs from that of `swarmd-stack`.
const USER_ID: u32 = 65528;
/// The descriptor limit to request. Each request may need two sockets.
const MAX_DESCRIPTORS: u64 = 1 << 20;

/// Enters the network namespace that is open as standard input. Afterwards, `log_dir` is the only
/// accessible directory.
pub(super) fn enter(log_dir: &Path) -> io::Result<()> {
    // Fails only if the process is already a session leader.
    let _ = nix::unistd::setsid();
    setns(io::stdin(), CloneFlags::CLONE_NEWNET)?;
    nix::unistd::dup2_stdin(File::open("/dev/null")?)?;
    raise_descriptor_limit()?;

    // Reads the CPU quota while the cgroup files are accessible.
    crate::worker::count();

    fs::create_dir_all(log_dir)?;
    chown(log_dir, Some(USER_ID), Some(USER_ID))?;
    fs::set_permissions(log_dir, Permissions::from_mode(0o700))?;

    let logs = Directory {
        host_path: log_dir.to_owned(),
        subdirectory: PathBuf::new(),
        path: LOG_DIR,
        writable: true,
    };
    let confinement = Confinement {
        directories: vec![logs],
        allow_network: true,
        user: Some(USER_ID),
        ..Confinement::default()
    };
    confinement
        .enter()
        .map_err(|error| io::Error::other(format!("failed to confine the process: {error}")))
}

fn raise_descriptor_limit() -> nix::Result<()> {
    let (_, hard) = getrlimit(Resource::RLIMIT_NOFILE)?;
    let limit = hard.max(MAX_DESCRIPTORS);
    // Raising the hard limit requires a capability that the daemon may lack.
    setrlimit(Resource::RLIMIT_NOFILE, limit, limit)
        .or_else(|_| setrlimit(Resource::RLIMIT_NOFILE, hard, hard))
}
