//! Adopts the helper processes of a previous daemon, starts new ones, and reports their exit.

use std::ffi::OsString;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{fmt, fs, io, thread};

use swarm_throttle::{Backoff, Delays};

use crate::binary_id::BinaryId;
use crate::client::{Client, POLL_INTERVAL, Protocol, TIMEOUT, is_disconnected, with_context};

/// Minimum intervals between the starts of a process that keeps exiting.
const RESTART_BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(5));
/// Time since the last start after which the backoff is reset.
const BACKOFF_RESET_UPTIME: Duration = Duration::from_secs(10);

/// Supervisor for the processes of one helper binary.
pub struct Supervisor {
    command: Vec<OsString>,
    spawn: Box<dyn Fn(Command) -> io::Result<Child> + Send>,
    on_exit: Option<Arc<dyn Fn() + Send + Sync>>,
    /// Time at which the last process was started. `None` if the start failed or the process was
    /// stopped on purpose.
    started_at: Option<Instant>,
    backoff: Delays,
}

impl Supervisor {
    /// Creates a supervisor. `command` is the binary and its arguments, to which the control socket
    /// path is appended.
    pub fn new(command: Vec<OsString>) -> Self {
        let spawn = Box::new(|mut command: Command| command.spawn());
        Self { command, spawn, on_exit: None, started_at: None, backoff: RESTART_BACKOFF.delays() }
    }

    /// Replaces [`Command::spawn`], for example to start the process in another namespace.
    pub fn with_spawn(self, spawn: impl Fn(Command) -> io::Result<Child> + Send + 'static) -> Self {
        Self { spawn: Box::new(spawn), ..self }
    }

    /// Sets a function that is called when a process exits or closes its connection while its
    /// [`Client`] exists.
    pub fn on_exit(self, on_exit: impl Fn() + Send + Sync + 'static) -> Self {
        Self { on_exit: Some(Arc::new(on_exit)), ..self }
    }

    /// Returns the identity of the installed binary. A process that reports a different one is
    /// outdated.
    pub fn binary_id(&self) -> io::Result<BinaryId> {
        match self.command.first() {
            Some(binary) => BinaryId::from_path(Path::new(binary)),
            None => Ok(BinaryId::default()),
        }
    }

    /// Connects to a running process. Returns `None` if no process listens at `socket_path`, or if
    /// it was hung and has been killed.
    pub fn adopt<P: Protocol>(&self, socket_path: &Path) -> io::Result<Option<Client<P>>> {
        self.watch(Client::connect_checked(socket_path))
    }

    /// Starts the liveness checks of a process, if the attempt to connect has found one.
    fn watch<P: Protocol>(
        &self,
        connected: io::Result<Client<P>>,
    ) -> io::Result<Option<Client<P>>> {
        let client = match connected {
            Ok(client) => client,
            Err(error) if is_disconnected(&error) => return Ok(None),
            Err(error) => {
                return Err(with_context(&format!("failed to connect to {}", P::BINARY), &error));
            }
        };

        let on_exit = self.on_exit.clone();
        client.watch(move || {
            if let Some(on_exit) = on_exit {
                on_exit();
            }
        })?;
        Ok(Some(client))
    }

    /// Starts a process and waits until it accepts connections. The start is delayed if the
    /// previous process exited soon after it was started. A failed start is reported without delay,
    /// and the caller decides when to retry.
    pub fn start<P: Protocol>(&mut self, socket_path: &Path) -> io::Result<Client<P>> {
        let uptime = self.started_at.take().map(|started_at| started_at.elapsed());
        thread::sleep(self.restart_delay(uptime));

        let mut child = self.spawn::<P>(socket_path)?;
        let result = self.wait_until_ready(&mut child, socket_path);
        match result {
            Ok(_) => self.started_at = Some(Instant::now()),
            Err(_) => child.kill()?,
        }

        // Whenever the process exits, it must be reaped so that it does not remain as a zombie.
        thread::Builder::new().name("helper-reaper".to_owned()).spawn(move || child.wait())?;
        result
    }

    /// Stops a process. The next start is not delayed.
    pub fn stop<P: Protocol>(&mut self, client: Client<P>) -> io::Result<()> {
        self.started_at = None;
        client.stop()
    }

    /// Returns the delay before the next start. `uptime` is the time since the previous one.
    fn restart_delay(&mut self, uptime: Option<Duration>) -> Duration {
        match uptime {
            Some(uptime) if uptime < BACKOFF_RESET_UPTIME => {
                self.backoff.next_delay().saturating_sub(uptime)
            }
            _ => {
                self.backoff.reset();
                Duration::ZERO
            }
        }
    }

    fn spawn<P: Protocol>(&self, socket_path: &Path) -> io::Result<Child> {
        let Some((binary, args)) = self.command.split_first() else {
            return Err(io::Error::other(format!("no {} binary is configured", P::BINARY)));
        };
        if let Some(dir) = socket_path.parent() {
            fs::create_dir_all(dir)?;
        }

        let mut command = Command::new(binary);
        command.args(args).arg(socket_path).stdin(Stdio::null());
        // Only the daemon communicates with the service manager.
        command.env_remove("NOTIFY_SOCKET").env_remove("WATCHDOG_PID").env_remove("WATCHDOG_USEC");

        (self.spawn)(command)
            .map_err(|error| with_context(&format!("failed to start {}", binary.display()), &error))
    }

    fn wait_until_ready<P: Protocol>(
        &self,
        child: &mut Child,
        socket_path: &Path,
    ) -> io::Result<Client<P>> {
        let binary = P::BINARY;
        let deadline = Instant::now() + TIMEOUT;
        loop {
            if let Some(client) = self.watch(Client::connect(socket_path))? {
                return Ok(client);
            }
            if let Some(status) = child.try_wait()? {
                let message =
                    format!("{binary} exited during startup ({status}); see the log for details");
                return Err(io::Error::other(message));
            }
            if Instant::now() > deadline {
                let message = format!("timed out waiting for {binary} to start");
                return Err(io::Error::new(io::ErrorKind::TimedOut, message));
            }
            thread::sleep(POLL_INTERVAL);
        }
    }
}

impl fmt::Debug for Supervisor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Supervisor").field("command", &self.command).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restart_delay_grows_in_a_crash_loop_and_is_reset_by_uptime() {
        let mut supervisor = Supervisor::new(Vec::new());
        let mut delay = |uptime_ms: Option<u64>| {
            let delay = supervisor.restart_delay(uptime_ms.map(Duration::from_millis));
            (delay.as_secs_f64() * 1000.0).round() as u64
        };
        assert_eq!(delay(None), 0);
        assert_eq!([0, 0, 30].map(|uptime| delay(Some(uptime))), [50, 100, 170]);
        assert_eq!([0; 20].map(|uptime| delay(Some(uptime)))[19], 5000);
        assert_eq!([10_000, 0].map(|uptime| delay(Some(uptime))), [0, 50]);
    }
}
