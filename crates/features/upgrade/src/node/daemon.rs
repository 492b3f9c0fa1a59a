//! Starts the installer so that it outlives the daemon, and lets it restart the daemon.
//!
//! Under systemd, the installer has a separate unit, which is enabled until its job has finished
//! and therefore also runs after a reboot. Without systemd, it is a detached process that starts
//! the new daemon with the arguments, environment and output of the old one.

use std::ffi::OsString;
use std::fs;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fd::OwnedFd;
use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};

use super::store::Store;
use super::{NodeError, command};

pub(super) const DAEMON_UNIT: &str = "swarmd.service";
const INSTALLER_UNIT: &str = "swarmd-installer.service";
const INSTALLER_UNIT_PATH: &str = "/etc/systemd/system/swarmd-installer.service";
/// The hidden subcommand of `swarmd` that calls [`super::run_installer`].
const SUBCOMMAND: &str = "installer";
/// A flag that applies to one start. Repeating it would remove all other managers.
const FORCE_NEW_CLUSTER: &str = "--force-new-cluster";
/// Time between SIGTERM and SIGKILL, as in the daemon's unit.
const STOP_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) fn has_systemd() -> bool {
    Path::new("/run/systemd/system").exists()
}

pub(super) fn systemctl(args: &[&str]) -> Result<String, NodeError> {
    command::run(Command::new("systemctl").args(args))
}

fn is_active() -> bool {
    systemctl(&["is-active", "--quiet", DAEMON_UNIT]).is_ok()
}

/// Returns the PID of the daemon's unit, or `None` if it has no process.
fn main_pid() -> Result<Option<u32>, NodeError> {
    let output = systemctl(&["show", "--property=MainPID", "--value", DAEMON_UNIT])?;
    Ok(output.lines().find_map(|line| line.parse().ok()).filter(|pid| *pid != 0))
}

/// Checks that an installer could restart this process, which must be the daemon.
pub(super) fn check_restartable() -> Result<(), NodeError> {
    if has_systemd() && main_pid()? != Some(std::process::id()) {
        return Err(NodeError::NotTheService);
    }
    Ok(())
}

/// Starts the installer for the stored job. Must be called by the daemon.
pub(super) fn start_installer(store: &Store) -> Result<(), NodeError> {
    if has_systemd() {
        return start_installer_unit(store);
    }

    let path = store.installer_path();
    let mut command = Command::new(&path);
    command.arg(SUBCOMMAND).arg(&store.dir).arg(std::process::id().to_string()).arg("--");
    command.args(std::env::args_os().skip(1).filter(|arg| arg != FORCE_NEW_CLUSTER));
    let mut child = command.stdin(Stdio::null()).spawn().map_err(NodeError::io("run", &path))?;

    // The daemon outlives the installer only if that fails before the restart.
    std::thread::spawn(move || child.wait());
    Ok(())
}

fn start_installer_unit(store: &Store) -> Result<(), NodeError> {
    let path = Path::new(INSTALLER_UNIT_PATH);
    let unit = installer_unit(store);
    swarm_disk::write_atomic(path, 0o644, unit.as_bytes()).map_err(NodeError::io("write", path))?;
    systemctl(&["enable", INSTALLER_UNIT])?;

    // The link that enables the unit must be on disk before the first file is replaced.
    let wants = path.with_file_name("multi-user.target.wants");
    fs::File::open(&wants).and_then(|dir| dir.sync_all()).map_err(NodeError::io("sync", &wants))?;
    systemctl(&["restart", "--no-block", INSTALLER_UNIT]).map(drop)
}

fn installer_unit(store: &Store) -> String {
    let dir = store.dir.display();
    let installer = store.installer_path();

    // SELinux does not let systemd execute a file in the state directory, except through `env`.
    format!(
        "[Unit]\n\
         Description=Install a release of swarmd, or restore the previous one\n\
         RequiresMountsFor=\"{dir}\"\n\
         \n\
         [Service]\n\
         ExecStart=/usr/bin/env \"{}\" {SUBCOMMAND} \"{dir}\"\n\
         Restart=on-failure\n\
         RestartSec=5s\n\
         \n\
         [Install]\n\
         WantedBy=multi-user.target\n",
        installer.display()
    )
}

/// The daemon, from the view of the installer.
pub(super) enum Daemon {
    /// With the PID that the unit had when it was last looked at.
    Unit {
        pid: Option<u32>,
    },
    Process(DaemonProcess),
}

impl Daemon {
    /// Returns the daemon with this PID and arguments, or else that of the systemd unit.
    pub fn open(process: Option<(i32, Vec<OsString>)>) -> Self {
        let Some((pid, args)) = process else { return Self::Unit { pid: None } };

        // A signal to the daemon's process group or terminal must not end the installer.
        let _ = rustix::process::setsid();
        let pidfd = Pid::from_raw(pid).and_then(|pid| pidfd_open(pid, PidfdFlags::empty()).ok());
        Self::Process(DaemonProcess { args, pidfd, child: None })
    }

    /// Prepares for an installation, which may restart the unit. A healthy daemon keeps running.
    pub fn prepare(&mut self) -> Result<(), NodeError> {
        let Self::Unit { pid } = self else { return Ok(()) };

        // A crash loop would exhaust the unit's start limit, and a hung start blocks other jobs.
        if !is_active() {
            systemctl(&["stop", DAEMON_UNIT])?;
            let _ = systemctl(&["reset-failed", DAEMON_UNIT]);
        }
        *pid = main_pid()?;
        Ok(())
    }

    /// Restarts the daemon from `program`, unless that has happened since [`Self::prepare`].
    pub fn restart(&mut self, program: &Path) -> Result<(), NodeError> {
        match self {
            Self::Process(process) => process.restart(program),
            Self::Unit { pid } => {
                // A second restart would shorten what remains of the singleton leases.
                if !is_active() || main_pid()? == *pid {
                    systemctl(&["restart", DAEMON_UNIT])?;
                }
                *pid = main_pid()?;
                Ok(())
            }
        }
    }

    /// Returns whether the unit was running at [`Self::prepare`], but is not now.
    pub fn has_failed_to_restart(&self) -> bool {
        matches!(self, Self::Unit { pid: Some(_) }) && !is_active()
    }

    /// Returns whether the process of the last restart has exited.
    pub fn has_exited(&self) -> bool {
        match self {
            Self::Process(process) => process.wait_for_exit(Duration::ZERO),
            Self::Unit { pid } => main_pid().is_ok_and(|now| now.is_none() || now != *pid),
        }
    }

    /// Removes the installer's unit, so that it does not run at the next boot.
    pub fn remove_installer_unit(&self) -> Result<(), NodeError> {
        let path = Path::new(INSTALLER_UNIT_PATH);
        if matches!(self, Self::Process(_)) || !path.exists() {
            return Ok(());
        }

        systemctl(&["disable", "--no-reload", INSTALLER_UNIT])?;
        fs::remove_file(path).map_err(NodeError::io("remove", path))
    }
}

/// A daemon that no service manager supervises.
pub(super) struct DaemonProcess {
    args: Vec<OsString>,
    /// `None` if the daemon had exited before the installer started.
    pidfd: Option<OwnedFd>,
    /// Set if the installer has started the daemon.
    child: Option<Child>,
}

impl DaemonProcess {
    fn restart(&mut self, program: &Path) -> Result<(), NodeError> {
        for signal in [Signal::TERM, Signal::KILL] {
            // This fails if the process has exited.
            let _ = self.pidfd.as_ref().map(|pidfd| pidfd_send_signal(pidfd, signal));
            if self.wait_for_exit(STOP_TIMEOUT) {
                break;
            }
        }
        if let Some(child) = &mut self.child {
            let _ = child.try_wait();
        }

        let mut command = Command::new(program);
        command.args(&self.args).process_group(0);
        let child = self.child.insert(command.spawn().map_err(NodeError::io("run", program))?);

        let pidfd = pidfd_open(Pid::from_child(child), PidfdFlags::empty());
        self.pidfd = Some(pidfd.map_err(|error| NodeError::io("monitor", program)(error.into()))?);
        Ok(())
    }

    /// Returns whether the process has exited within `timeout`.
    fn wait_for_exit(&self, timeout: Duration) -> bool {
        let Some(pidfd) = &self.pidfd else { return true };
        let timeout = Timespec::try_from(timeout).unwrap_or_default();
        poll(&mut [PollFd::new(pidfd, PollFlags::IN)], Some(&timeout)).is_ok_and(|ready| ready > 0)
    }
}
