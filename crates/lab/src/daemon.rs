//! Manages the `swarmd` process on a host. The daemon runs in the host's namespaces and the lab
//! cgroup, and outlives the command that started it.

use std::fs::{self, File, OpenOptions};
use std::io::Read;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use nix::sys::signal::Signal;
use nix::sys::socket::{getsockopt, sockopt};

use crate::cgroup;
use crate::error::LabError;
use crate::fault::clock;
use crate::host;
use crate::layout::{HOST_RUN_DIR, Layout, MAX_SOCKET_PATH, SOCKET_FILE};
use crate::process::{self, wait_until};
use crate::record::{HostRecord, LabRecord};
use crate::tool::{run, spawn_error};

/// Timeouts for daemon startup, exit after SIGTERM, and exit after SIGKILL.
const START_TIMEOUT: Duration = Duration::from_secs(10);
const STOP_TIMEOUT: Duration = Duration::from_secs(60);
const KILL_TIMEOUT: Duration = Duration::from_secs(10);

/// Timeout for binding the control socket. The daemon first opens its engine and its containers.
const BIND_TIMEOUT: Duration = Duration::from_secs(60);

/// Timeout for receiving the first byte of the daemon's HTTP/2 preface in a readiness probe.
const PREFACE_TIMEOUT: Duration = Duration::from_secs(1);

/// Number of log lines included in an error.
const LOG_TAIL_LINES: usize = 8;

/// Number of bytes read from the end of the log.
const LOG_TAIL_BYTES: usize = 8192;

/// Launcher script: joins the cgroup (if any), writes the PID file, and execs the daemon.
const LAUNCH_SCRIPT: &str = r#"[ -z "$1" ] || echo $$ > "$1"
echo $$ > "$2.new" && mv "$2.new" "$2"
shift 2
exec "$@"
"#;

/// Installs the archive `$1` with the root directory `$2`.
const INSTALL_SCRIPT: &str = r#"set -e
mkdir -p "$2/unpacked"
tar --strip-components=1 -xf "$1" -C "$2/unpacked"
DESTDIR=$2 PREFIX=/usr/local sh "$2/unpacked/install.sh"
rm -r "$2/unpacked"
"#;

/// Validates that the daemon binary is executable and that the control socket paths are not too
/// long.
pub(crate) fn validate(record: &LabRecord, layout: &Layout) -> Result<(), LabError> {
    let path = &record.swarmd;
    let is_executable = fs::metadata(path)
        .is_ok_and(|metadata| metadata.is_file() && metadata.permissions().mode() & 0o111 != 0);
    if !is_executable || !path.is_absolute() {
        return Err(LabError::Invalid(format!(
            "invalid swarmd path {}: expected an absolute path to an executable",
            path.display()
        )));
    }

    for host in &record.hosts {
        let socket = layout.socket_path(&host.name);
        let length = socket.as_os_str().len();
        if length > MAX_SOCKET_PATH {
            return Err(LabError::Invalid(format!(
                "control socket path {} is too long ({length} bytes, maximum \
                 {MAX_SOCKET_PATH}): use a shorter lab name or root directory",
                socket.display()
            )));
        }
    }

    Ok(())
}

/// Returns the PID of the daemon if it is running.
pub(crate) fn running_pid(layout: &Layout, host: &str) -> Option<i32> {
    let pid = read_pid(&layout.pid_file(host))?;
    if is_running_on_host(layout, host, pid) {
        return Some(pid);
    }

    // `cluster upgrade` replaces the daemon without the lab, but only in an installation.
    if !layout.install_root(host).exists() {
        return None;
    }
    let stream = UnixStream::connect(layout.socket_path(host)).ok()?;
    let pid = getsockopt(&stream, sockopt::PeerCredentials).ok()?.pid();
    is_running_on_host(layout, host, pid).then_some(pid)
}

fn is_running_on_host(layout: &Layout, host: &str, pid: i32) -> bool {
    // The PID file remains after a crash or a reboot, so the PID may belong to an unrelated process
    // by now. Only a process in the host's mount namespace can be the daemon.
    let pin = layout.namespace_pin(host, "mount");
    let namespace = process::namespace_inode(pid, "mnt");
    let is_on_host = crate::mounts::is_pinned_namespace(&pin)
        && namespace.is_some()
        && process::inode(&pin) == namespace;

    is_on_host && process::is_alive(pid)
}

fn read_pid(pid_file: &Path) -> Option<i32> {
    fs::read_to_string(pid_file).ok()?.trim().parse().ok()
}

/// Starts the daemon, which must not already be running, and returns its PID. Startup may still
/// fail afterward; see [`wait_ready`].
pub(crate) fn start(
    layout: &Layout,
    record: &LabRecord,
    host: &HostRecord,
) -> Result<i32, LabError> {
    let name = host.name.as_str();
    let pid_file = layout.pid_file(name);
    remove_if_exists(&pid_file)?;
    remove_if_exists(&layout.socket_path(name))?;

    let program = program(layout, record, name)?;

    let log_path = layout.log_path(name);
    let log = open_log(&log_path)?;
    let stderr = log.try_clone().map_err(LabError::with_path("open", &log_path))?;
    let procs_file = cgroup::create(&format!("{}/daemon", layout.host_cgroup(name)));

    let mut command = host::nsenter_command(layout, name);
    command
        .args(["setsid", "--fork", "sh", "-c", LAUNCH_SCRIPT, "swarmd"])
        .arg(procs_file.unwrap_or_default())
        .arg(&pid_file)
        .arg(program)
        .args(daemon_args(layout, host))
        .args(&record.arguments)
        .env_remove("SWARM_HOST")
        .stdin(Stdio::null())
        .stdout(log)
        .stderr(stderr);
    clock::preload(layout, name, &mut command);

    let status = command.status().map_err(|error| spawn_error(&command, error))?;
    if !status.success() {
        return Err(exit_error(layout, name));
    }

    // `setsid --fork` returns without waiting for the launcher script to write the PID file.
    let mut pid = None;
    wait_until(START_TIMEOUT, || {
        pid = read_pid(&pid_file);
        pid.is_some()
    });
    pid.ok_or_else(|| exit_error(layout, name))
}

/// Returns the path of the host's daemon, which is installed first if the lab has an archive.
pub(crate) fn program(
    layout: &Layout,
    record: &LabRecord,
    host: &str,
) -> Result<PathBuf, LabError> {
    match &record.archive {
        Some(archive) => install(archive, &layout.install_root(host)),
        None => Ok(record.swarmd.clone()),
    }
}

/// Installs `archive` below `root` unless a version is there already, and returns the daemon's
/// path.
fn install(archive: &Path, root: &Path) -> Result<PathBuf, LabError> {
    let program = root.join("usr/local/bin/swarmd");
    if !program.exists() {
        run(Command::new("sh").args(["-c", INSTALL_SCRIPT, "install"]).arg(archive).arg(root), "")?;
    }
    Ok(program)
}

fn daemon_args(layout: &Layout, host: &HostRecord) -> Vec<std::ffi::OsString> {
    let mut args: Vec<std::ffi::OsString> =
        vec!["--state-dir".into(), layout.state_dir(&host.name).into()];
    let options = [
        ("--run-dir", HOST_RUN_DIR.to_owned()),
        ("--plugin-dir", format!("{HOST_RUN_DIR}/plugins")),
        ("--host", format!("unix://{HOST_RUN_DIR}/{SOCKET_FILE}")),
        ("--hostname", host.name.clone()),
        ("--cgroup-parent", layout.host_cgroup(&host.name)),
    ];
    for (flag, value) in options {
        args.push(flag.into());
        args.push(value.into());
    }
    args
}

/// Returns whether a server has sent its HTTP/2 preface on a new connection to `socket`.
///
/// A successful `connect` is not enough: the daemon binds the control socket early in its startup,
/// before the Docker socket.
fn is_serving(socket: &Path) -> bool {
    let Ok(mut stream) = UnixStream::connect(socket) else { return false };
    stream.set_read_timeout(Some(PREFACE_TIMEOUT)).is_ok() && stream.read_exact(&mut [0]).is_ok()
}

/// Waits until the daemon has bound its control socket, or has exited. [`wait_ready`] reports the
/// reason for an exit.
pub(crate) fn wait_bound(layout: &Layout, host: &str) -> Result<(), LabError> {
    let socket = layout.socket_path(host);
    let is_bound_or_gone =
        || UnixStream::connect(&socket).is_ok() || running_pid(layout, host).is_none();
    if wait_until(BIND_TIMEOUT, is_bound_or_gone) {
        return Ok(());
    }

    Err(LabError::Timeout {
        description: format!("swarmd on host {host} did not bind {}", socket.display()),
        seconds: BIND_TIMEOUT.as_secs(),
    })
}

/// Waits until the daemon has started and serves its control socket. Its other sockets are open by
/// then.
pub(crate) fn wait_ready(layout: &Layout, host: &str, timeout: Duration) -> Result<(), LabError> {
    let socket = layout.socket_path(host);
    let mut is_ready = false;
    let mut has_exited = false;
    wait_until(timeout, || {
        is_ready = is_serving(&socket);
        has_exited = !is_ready && running_pid(layout, host).is_none();
        is_ready || has_exited
    });

    if is_ready {
        return Ok(());
    }
    if has_exited {
        return Err(exit_error(layout, host));
    }
    Err(LabError::Timeout {
        description: format!("swarmd on host {host} did not respond on {}", socket.display()),
        seconds: timeout.as_secs(),
    })
}

/// Sends `signal` to the daemon, if it is running, and waits for it to exit.
pub(crate) fn terminate(layout: &Layout, host: &str, signal: Signal) -> Result<(), LabError> {
    let Some(pid) = running_pid(layout, host) else { return Ok(()) };
    let timeout = if signal == Signal::SIGKILL { KILL_TIMEOUT } else { STOP_TIMEOUT };

    process::send_signal(pid, signal);
    if wait_until(timeout, || !process::is_alive(pid)) {
        return remove_if_exists(&layout.pid_file(host));
    }

    Err(LabError::Timeout {
        description: format!("swarmd on host {host} (pid {pid}) did not exit after {signal}"),
        seconds: timeout.as_secs(),
    })
}

/// Returns [`LabError::DaemonExited`] with the last lines of the host's log.
fn exit_error(layout: &Layout, host: &str) -> LabError {
    let log = layout.log_path(host);
    let bytes = fs::read(&log).unwrap_or_default();

    let tail_bytes = &bytes[bytes.len().saturating_sub(LOG_TAIL_BYTES)..];
    let text = String::from_utf8_lossy(tail_bytes);
    let lines: Vec<_> = text.lines().collect();
    let tail = lines[lines.len().saturating_sub(LOG_TAIL_LINES)..].join("\n");

    LabError::DaemonExited { host: host.to_owned(), log: log.display().to_string(), tail }
}

fn open_log(path: &Path) -> Result<File, LabError> {
    OpenOptions::new()
        .create(true)
        .append(true)
        .open(path)
        .map_err(LabError::with_path("open", path))
}

pub(crate) fn remove_if_exists(path: &Path) -> Result<(), LabError> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            Err(LabError::with_path("remove", path)(error))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bound_socket_is_not_ready_until_server_responds() {
        use std::io::Write;

        let dir = tempfile::tempdir().unwrap();
        let socket = dir.path().join("socket");
        let listener = std::os::unix::net::UnixListener::bind(&socket).unwrap();
        assert!(!is_serving(&socket));
        drop(listener.accept().unwrap());
        let server = std::thread::spawn(move || listener.accept().unwrap().0.write_all(&[0]));
        assert!(is_serving(&socket));
        server.join().unwrap().unwrap();
    }
}
