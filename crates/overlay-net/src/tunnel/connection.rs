//! Blocking connection to `swarmd-wireguard`. Starts the process on demand.

use std::ffi::OsString;
use std::io;
use std::os::fd::BorrowedFd;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use swarm_wireguard::client::Client;
use swarm_wireguard::protocol::{Request, Status};
use tokio::sync::Notify;

use crate::error::{Context, NetError, Result};
use crate::kernel::netns::NetNs;

/// Maximum time for a new process to accept connections.
const START_TIMEOUT: Duration = Duration::from_secs(5);
/// Interval between connection attempts during startup.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Launch configuration of the tunnel process.
#[derive(Debug)]
pub(crate) struct Launcher {
    /// Binary and arguments. `dir` is appended as the last argument.
    pub command: Vec<OsString>,
    /// Directory that contains the control socket.
    pub dir: PathBuf,
    /// Network namespace to run the process in.
    pub host_ns: NetNs,
    /// Notified when the process exits.
    pub exited: Arc<Notify>,
}

#[derive(Debug)]
pub(super) struct Connection {
    launcher: Launcher,
    client: Option<Client>,
}

impl Connection {
    pub fn new(launcher: Launcher) -> Self {
        Self { launcher, client: None }
    }

    /// Sends a request, starting the process if necessary. Fails if the process rejects the request or exits before responding.
    pub fn request(&mut self, request: &Request, file: Option<BorrowedFd<'_>>) -> Result<Status> {
        let client = match &mut self.client {
            Some(client) => client,
            none => none.insert(self.launcher.connect()?),
        };
        let response = client
            .request(request, file)
            .context(|| "communicate with swarmd-wireguard".to_owned());
        if response.is_err() {
            self.client = None;
        }
        let status = response?;
        match &status.error {
            Some(reason) => Err(NetError::kernel(
                "configure swarmd-wireguard",
                io::Error::other(reason.clone()),
            )),
            None => Ok(status),
        }
    }

    /// Returns whether the connection is open, meaning that the last request received a response.
    pub fn is_open(&self) -> bool {
        self.client.is_some()
    }

    /// Stops the process if it is running and waits for it to exit.
    pub fn stop(&mut self) -> Result<()> {
        let dir = &self.launcher.dir;
        let Some(mut client) = self.client.take().or_else(|| Client::connect(dir).ok()) else {
            return Ok(());
        };
        match client.request(&Request::Stop, None) {
            Err(error) if is_timeout(&error) => {
                return Err(NetError::kernel("stop swarmd-wireguard", error));
            }
            // The process may exit before it sends the response.
            _ => client.wait_exit(),
        }
        Ok(())
    }
}

/// Returns whether `error` is a socket timeout.
fn is_timeout(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut)
}

impl Launcher {
    /// Connects to the process, starting it if necessary.
    fn connect(&self) -> Result<Client> {
        if let Ok(client) = Client::connect(&self.dir) {
            self.spawn_exit_watcher(None)?;
            return Ok(client);
        }
        let mut child = self.start()?;
        let start = Instant::now();
        loop {
            let operation = || format!("connect to swarmd-wireguard in {}", self.dir.display());
            match Client::connect(&self.dir) {
                Ok(client) => {
                    self.spawn_exit_watcher(Some(child))?;
                    return Ok(client);
                }
                Err(error) if start.elapsed() > START_TIMEOUT => {
                    return Err(error).context(operation);
                }
                Err(_) => {}
            }
            if let Some(status) = child.try_wait().context(operation)? {
                let reason = io::Error::other(format!(
                    "process exited during startup ({status}); see the log for details"
                ));
                return Err(NetError::kernel("start swarmd-wireguard", reason));
            }
            thread::sleep(POLL_INTERVAL);
        }
    }

    fn start(&self) -> Result<Child> {
        let Some((binary, args)) = self.command.split_first() else {
            return Err(NetError::Unsupported(
                "an encrypted network without the swarmd-wireguard binary".into(),
            ));
        };
        let mut command = Command::new(binary);
        command.args(args).arg(&self.dir).stdin(Stdio::null());
        let operation = || format!("start {}", binary.display());
        self.host_ns.run_blocking(move || command.spawn())?.context(operation)
    }

    /// Spawns a thread that waits for the process to exit. `child` is set if this daemon started the process.
    fn spawn_exit_watcher(&self, child: Option<Child>) -> Result<()> {
        let operation = || "watch swarmd-wireguard".to_owned();
        let mut client = Client::connect(&self.dir).context(operation)?;
        let exited = self.exited.clone();
        let wait = move || {
            client.wait_exit();
            if let Some(mut child) = child
                && let Err(error) = child.wait()
            {
                tracing::debug!(%error, "failed to read swarmd-wireguard exit status");
            }
            exited.notify_one();
        };
        thread::Builder::new().name("tunnel-watch".to_owned()).spawn(wait).context(operation)?;
        Ok(())
    }
}
