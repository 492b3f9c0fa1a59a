//! The connection to `swarmd-wireguard`, which is started if it does not run. All calls block.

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

/// How long a started process may take to answer.
const START_TIMEOUT: Duration = Duration::from_secs(5);
/// How often a started process is tried.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// How and where the process runs.
#[derive(Debug)]
pub(crate) struct Launcher {
    /// The program and its arguments, to which `dir` is added.
    pub command: Vec<OsString>,
    /// The directory of its control socket.
    pub dir: PathBuf,
    /// The namespace that it runs in.
    pub host: NetNs,
    /// Notified when it has ended.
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

    /// Sends a request to the process, which is started if it does not run. Fails if the process refuses the request, or ends
    /// before it has answered.
    pub fn request(&mut self, request: &Request, file: Option<BorrowedFd<'_>>) -> Result<Status> {
        let client = match &mut self.client {
            Some(client) => client,
            none => none.insert(self.launcher.connect()?),
        };
        let response =
            client.request(request, file).context(|| "talk to swarmd-wireguard".to_owned());
        if response.is_err() {
            self.client = None;
        }
        let status = response?;
        match &status.error {
            Some(reason) => {
                Err(NetError::kernel("swarmd-wireguard", io::Error::other(reason.clone())))
            }
            None => Ok(status),
        }
    }

    /// Whether the last request was answered.
    pub fn is_open(&self) -> bool {
        self.client.is_some()
    }

    /// Ends the process, if there is one, and waits for its end.
    pub fn stop(&mut self) -> Result<()> {
        let dir = &self.launcher.dir;
        let Some(mut client) = self.client.take().or_else(|| Client::connect(dir).ok()) else {
            return Ok(());
        };
        match client.request(&Request::Stop, None) {
            Err(error) if is_timeout(&error) => {
                return Err(NetError::kernel("end swarmd-wireguard", error));
            }
            // The process may end before its answer is sent.
            _ => client.wait_exit(),
        }
        Ok(())
    }
}

/// Whether a socket has received nothing in time.
fn is_timeout(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut)
}

impl Launcher {
    /// Connects to the process, which is started if it does not run.
    fn connect(&self) -> Result<Client> {
        if let Ok(client) = Client::connect(&self.dir) {
            self.watch(None)?;
            return Ok(client);
        }
        let mut child = self.start()?;
        let start = Instant::now();
        loop {
            let operation = || format!("connect to swarmd-wireguard in {}", self.dir.display());
            match Client::connect(&self.dir) {
                Ok(client) => {
                    self.watch(Some(child))?;
                    return Ok(client);
                }
                Err(error) if start.elapsed() > START_TIMEOUT => {
                    return Err(error).context(operation);
                }
                Err(_) => {}
            }
            if let Some(status) = child.try_wait().context(operation)? {
                let reason = io::Error::other(format!("it ended at once ({status}), see the log"));
                return Err(NetError::kernel("start swarmd-wireguard", reason));
            }
            thread::sleep(POLL_INTERVAL);
        }
    }

    fn start(&self) -> Result<Child> {
        let Some((binary, args)) = self.command.split_first() else {
            return Err(NetError::Unsupported("an encrypted network without its program".into()));
        };
        let mut command = Command::new(binary);
        command.args(args).arg(&self.dir).stdin(Stdio::null());
        let operation = || format!("start {}", binary.display());
        self.host.run_blocking(move || command.spawn())?.context(operation)
    }

    /// Waits for the end of the process on a thread of its own. `child` is given if this process has started it.
    fn watch(&self, child: Option<Child>) -> Result<()> {
        let operation = || "watch swarmd-wireguard".to_owned();
        let mut client = Client::connect(&self.dir).context(operation)?;
        let exited = self.exited.clone();
        let wait = move || {
            client.wait_exit();
            if let Some(mut child) = child
                && let Err(error) = child.wait()
            {
                tracing::debug!(%error, "could not read the exit status of swarmd-wireguard");
            }
            exited.notify_one();
        };
        thread::Builder::new().name("tunnel-watch".to_owned()).spawn(wait).context(operation)?;
        Ok(())
    }
}
