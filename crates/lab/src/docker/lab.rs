//! Operations on a single Docker lab.
//!
//! The daemon is not the main process of its container. As on a real host, it can therefore be
//! killed and restarted while its tasks keep running.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use super::engine::Engine;
use super::record::{API_PORT, DockerOptions, DockerRecord, label, network_name};
use crate::error::LabError;
use crate::progress::{ProgressCallback, ProgressEvent};
use crate::record::{HostRecord, no_such_host};
use crate::status::{HostState, HostStatus};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Number of log lines included in an error.
const LOG_TAIL_LINES: &str = "8";

/// Starts the daemon with the script's arguments unless it is running, once the entrypoint has
/// prepared the container. The output of PID 1 is the container's log.
const START_SCRIPT: &str = r#"
timeout 60 sh -c 'until [ -e /run/swarmd-entrypoint.ready ]; do sleep 0.1; done' &&
start-stop-daemon --start --quiet --oknodo --pidfile /run/swarmd.pid --exec /usr/bin/swarmd \
    --make-pidfile --background --output /proc/1/fd/1 -- "$@""#;

/// Stops the daemon, if it is running, according to the schedule `$1` (`SIGNAL/SECONDS`).
const STOP_SCRIPT: &str = r#"
start-stop-daemon --stop --oknodo --pidfile /run/swarmd.pid --exec /usr/bin/swarmd \
    --remove-pidfile --retry "$1" >&2"#;

/// Prints the PID of the daemon if it is running.
const PID_SCRIPT: &str =
    "if start-stop-daemon --status --pidfile /run/swarmd.pid; then cat /run/swarmd.pid; fi";

/// Succeeds if the daemon serves its control socket, even without a quorum. `version` exits with 0
/// in any case.
const READY_SCRIPT: &str = "timeout 10 swarmctl version | grep '^swarmd '";

/// Handle to a Docker lab.
#[derive(Debug, Clone)]
pub struct DockerLab {
    dir: PathBuf,
    record: DockerRecord,
}

impl DockerLab {
    pub(super) fn new(dir: PathBuf, record: DockerRecord) -> Self {
        Self { dir, record }
    }

    /// Returns the options with which the lab was created.
    pub fn options(&self) -> &DockerOptions {
        &self.record.options
    }

    /// Returns the managers, followed by the workers.
    pub fn hosts(&self) -> Vec<HostRecord> {
        self.record.hosts()
    }

    /// Returns the directory for the TLS files of the user's client. The caller creates it, and it
    /// is removed with the lab.
    pub fn cert_dir(&self) -> PathBuf {
        self.dir.join("certs")
    }

    pub(super) fn engine(&self) -> &Engine {
        &self.record.engine
    }

    pub(super) fn create_network(&self) -> Result<(), LabError> {
        let name = &self.options().name;
        let subnet = format!("--subnet={}", self.record.subnet);
        let label = format!("--label={}", label(name));
        self.engine().run(&["network", "create", &subnet, &label, &network_name(name)]).map(drop)
    }

    pub(super) fn create_containers(&self) -> Result<(), LabError> {
        for host in self.hosts() {
            let options = self.record.container_options(&host);

            let mut args = vec!["container", "create"];
            args.extend(options.iter().map(String::as_str));
            args.extend(["--", &self.options().image, "sleep", "infinity"]);
            self.engine().run(&args)?;
        }
        Ok(())
    }

    /// Starts the hosts and daemons that are not running.
    pub fn up(&self, progress: ProgressCallback<'_>) -> Result<(), LabError> {
        for host in self.hosts() {
            self.start(&host.name)?;
            progress(ProgressEvent::HostUp { host: host.name, address: host.address.to_string() });
        }
        Ok(())
    }

    /// Returns the current status of all hosts.
    pub fn status(&self) -> Result<Vec<HostStatus>, LabError> {
        let mut statuses = Vec::new();
        for host in self.hosts() {
            let state = self.state(&host.name)?;
            let is_link_down = state == HostState::Down;
            statuses.push(HostStatus { address: host.address.into(), host, state, is_link_down });
        }
        Ok(statuses)
    }

    /// Starts a host if it is down, and its daemon if it is stopped. Startup may still fail
    /// afterward; see [`Self::wait_ready`].
    pub fn start(&self, host: &str) -> Result<(), LabError> {
        self.engine().run(&["container", "start", &self.container(host)?])?;

        let api = format!("--docker-api-tcp=0.0.0.0:{API_PORT}");
        match self.run_script(host, START_SCRIPT, &[&api]) {
            // The log has the reason why the entrypoint has failed.
            Err(_) if !self.is_up(host)? => Err(self.exit_error(host)?),
            result => result.map(drop),
        }
    }

    /// Waits until a host's daemon serves its control socket.
    pub fn wait_ready(&self, host: &str, timeout: Duration) -> Result<(), LabError> {
        let deadline = Instant::now() + timeout;
        while self.run_script(host, READY_SCRIPT, &[]).is_err() {
            if !matches!(self.state(host)?, HostState::Running(_)) {
                return Err(self.exit_error(host)?);
            }
            if Instant::now() >= deadline {
                let description = format!("swarmd on host {host} did not respond");
                return Err(LabError::Timeout { description, seconds: timeout.as_secs() });
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        Ok(())
    }

    /// Sends SIGTERM to a host's daemon and waits for it to exit. Its tasks keep running.
    pub fn stop(&self, host: &str) -> Result<(), LabError> {
        self.require_up(host)?;
        self.run_script(host, STOP_SCRIPT, &["TERM/60"]).map(drop)
    }

    /// Sends SIGKILL to a host's daemon. Other processes on the host are not affected.
    pub fn kill(&self, host: &str) -> Result<(), LabError> {
        self.require_up(host)?;
        self.run_script(host, STOP_SCRIPT, &["KILL/10"]).map(drop)
    }

    /// Returns a command that runs `executable` on a host, with standard input and optionally a
    /// terminal. The caller configures arguments and I/O.
    pub fn command(&self, host: &str, executable: &str, tty: bool) -> Result<Command, LabError> {
        self.require_up(host)?;

        let mut command = self.engine().command();
        command.args(["container", "exec", "--interactive"]).args(tty.then_some("--tty"));
        command.args([&self.container(host)?, executable]);
        Ok(command)
    }

    /// Returns the log of a host's daemon, followed by any errors of the entrypoint.
    pub fn log(&self, host: &str) -> Result<Vec<u8>, LabError> {
        self.log_tail(host, "all")
    }

    /// Returns the address on this machine at which a host serves remote clients. Docker selects
    /// the port whenever the host starts.
    pub fn api_address(&self, host: &str) -> Result<SocketAddr, LabError> {
        self.require_up(host)?;

        let port = format!("{API_PORT}/tcp");
        let output = self.engine().run(&["container", "port", &self.container(host)?, &port])?;
        output.lines().find_map(|line| line.parse().ok()).ok_or_else(|| LabError::Tool {
            command: "docker container port".into(),
            message: format!("expected an address, but got {output:?}"),
        })
    }

    fn state(&self, host: &str) -> Result<HostState, LabError> {
        if !self.is_up(host)? {
            return Ok(HostState::Down);
        }
        let pid = self.run_script(host, PID_SCRIPT, &[])?;
        Ok(pid.parse().map_or(HostState::Stopped, HostState::Running))
    }

    fn is_up(&self, host: &str) -> Result<bool, LabError> {
        let filter = format!("--filter=label={}", label(&self.options().name));
        let running = self.engine().list(&["container", "ls", &filter, "--format={{.Names}}"])?;
        Ok(running.contains(&self.container(host)?))
    }

    fn require_up(&self, host: &str) -> Result<(), LabError> {
        if self.is_up(host)? {
            return Ok(());
        }
        Err(LabError::Invalid(format!(
            "host {host} in lab {:?} is down: start it with 'swarmctl lab start'",
            self.options().name
        )))
    }

    /// Returns the name of a host's container. Fails if the lab has no such host.
    fn container(&self, host: &str) -> Result<String, LabError> {
        let hosts = self.hosts();
        if hosts.iter().any(|known| known.name == host) {
            return Ok(self.record.container_name(host));
        }
        Err(no_such_host(&self.options().name, host, &hosts))
    }

    fn run_script(&self, host: &str, script: &str, args: &[&str]) -> Result<String, LabError> {
        let container = self.container(host)?;
        let command = ["container", "exec", &container, "sh", "-c", script, "sh"];
        self.engine().run(&[&command, args].concat())
    }

    fn log_tail(&self, host: &str, lines: &str) -> Result<Vec<u8>, LabError> {
        let args = ["container", "logs", "--tail", lines, &self.container(host)?];
        let output = self.engine().output(&args)?;
        if !output.status.success() {
            let message = String::from_utf8_lossy(&output.stderr).trim().to_owned();
            return Err(LabError::Tool { command: "docker container logs".into(), message });
        }
        Ok([output.stdout, output.stderr].concat())
    }

    /// Returns [`LabError::DaemonExited`] with the last lines of the host's log.
    fn exit_error(&self, host: &str) -> Result<LabError, LabError> {
        let tail = self.log_tail(host, LOG_TAIL_LINES)?;
        Ok(LabError::DaemonExited {
            host: host.to_owned(),
            log: "the log of its container".to_owned(),
            tail: String::from_utf8_lossy(&tail).trim_end().to_owned(),
        })
    }
}
