//! The process that installs a package, and reinstalls the previous one unless the leader confirms
//! the health of the new daemon.
//!
//! It needs neither a daemon nor the network. Each phase is stored before it begins and can be
//! repeated, so the job continues after a reboot.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::Duration;

use swarm_rpc::{InstallJob, InstallPhase};

use super::NodeError;
use super::daemon::Daemon;
use super::installation::Installation;
use super::store::{Store, is_finished};

/// Time from the start of the new daemon until the verdict. It allows for a change of the leader.
const VERDICT_TIMEOUT: Duration = Duration::from_secs(120);
/// A crash must be noticed quickly, because singleton leases expire while no daemon runs.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Time for which another program may hold the lock of the package manager.
const LOCK_TIMEOUT: Duration = Duration::from_secs(300);
const SAVE_RETRY_DELAY: Duration = Duration::from_secs(5);
/// Number of starts of the installer in which it tries the new package.
const MAX_STARTS: u32 = 2;
/// With doubling delays, the attempts span four minutes, in which a lock of dpkg may be released.
const ROLLBACK_ATTEMPTS: u32 = 8;
/// Time for which the previous daemon must keep running, and the first delay between attempts.
const ROLLBACK_DELAY: Duration = Duration::from_secs(1);

/// The effects of the installer on its host. Packages are identified by their paths.
trait Host {
    /// Does the part of an installation that changes nothing, unless it is done already.
    fn unpack(&mut self, package: &str) -> Result<(), NodeError>;
    fn is_package_manager_busy(&mut self) -> bool;
    /// Installs a package and restarts the daemon.
    fn install(&mut self, package: &str) -> Result<(), NodeError>;
    fn has_daemon_exited(&mut self) -> bool;
    /// Makes the installation durable.
    fn sync(&mut self) -> Result<(), NodeError>;
    fn sleep(&mut self, duration: Duration);
}

/// Runs the job in `dir` to its end. `process` has the PID and the arguments of a daemon that does
/// not run under systemd. Fails only if the job has not finished.
pub fn run_installer(dir: &Path, process: Option<(i32, Vec<OsString>)>) -> Result<(), NodeError> {
    let daemon = Daemon::open(process);
    let store = Store { dir: dir.to_owned() };
    let _lock = store.lock()?;

    let Some(job) = store.job()?.filter(|job| !is_finished(job)) else {
        return daemon.remove_installer_unit();
    };
    let installation = Installation::detect(Path::new(&job.program))?;
    let unpack_dir = store.unpack_dir();
    let mut host = ThisHost {
        installation,
        is_held: job.is_held,
        daemon,
        unpack_dir,
        unpacked: BTreeMap::new(),
    };
    run_job(&store, job, &mut host);

    host.daemon.remove_installer_unit()?;
    let _ = swarm_disk::remove_tree(&host.unpack_dir);
    let _ = std::fs::remove_file(store.installer_path());
    Ok(())
}

fn run_job(store: &Store, mut job: InstallJob, host: &mut impl Host) {
    job.starts += 1;
    let outcome = install_or_roll_back(store, &mut job, host);

    // This has no limit, because the alternative is worse: an installer that exits is started
    // again, and would restart the daemon each time while the admin tries to free disk space.
    while let Err(error) = enter(store, &mut job, outcome) {
        tracing::warn!(%error, "failed to record the end of the installation; retrying");
        host.sleep(SAVE_RETRY_DELAY);
    }
}

/// Returns the final phase of the job.
fn install_or_roll_back(store: &Store, job: &mut InstallJob, host: &mut impl Host) -> InstallPhase {
    if job.phase() != InstallPhase::RollingBack {
        let prepared = prepare(store, job, host);
        let is_unchanged = prepared.is_err() && job.starts == 1;

        let Err(error) = prepared.and_then(|()| install(store, job, host)) else {
            tracing::info!(package = job.package, "installed the release");
            return InstallPhase::Installed;
        };
        job.error = error.to_string();
        if is_unchanged {
            return InstallPhase::RolledBack;
        }
    }

    tracing::warn!(reason = job.error, "reinstalling the previous release");
    // A full disk must not prevent the attempt.
    let _ = enter(store, job, InstallPhase::RollingBack);
    let Err(error) = roll_back(job, host) else { return InstallPhase::RolledBack };

    tracing::error!(%error, "failed to reinstall the previous release");
    job.error = format!("{}, and the previous release failed too: {error}", job.error);
    InstallPhase::RollbackFailed
}

fn enter(store: &Store, job: &mut InstallJob, phase: InstallPhase) -> Result<(), NodeError> {
    job.set_phase(phase);
    store.save_job(job)
}

/// Takes the steps that do not affect the installation.
fn prepare(store: &Store, job: &mut InstallJob, host: &mut impl Host) -> Result<(), NodeError> {
    if job.starts > MAX_STARTS {
        return Err(NodeError::Interrupted);
    }

    // The fallback is unpacked in advance, to shorten the time without a working daemon.
    host.unpack(&job.fallback_package)?;
    host.unpack(&job.package)?;
    wait_for_package_manager(host)?;

    // A job that was being verified starts over too, because its files were not synced yet.
    enter(store, job, InstallPhase::Installing)
}

/// Waits for automatic updates of the host, during which dpkg and rpm would fail immediately.
fn wait_for_package_manager(host: &mut impl Host) -> Result<(), NodeError> {
    for _ in 0..LOCK_TIMEOUT.as_millis() / POLL_INTERVAL.as_millis() {
        if !host.is_package_manager_busy() {
            return Ok(());
        }
        host.sleep(POLL_INTERVAL);
    }
    Err(NodeError::PackageManagerBusy(LOCK_TIMEOUT.as_secs()))
}

fn install(store: &Store, job: &mut InstallJob, host: &mut impl Host) -> Result<(), NodeError> {
    host.install(&job.package)?;

    enter(store, job, InstallPhase::Verifying)?;
    wait_for_verdict(store, &job.attempt_id, host)?;
    host.sync()
}

fn wait_for_verdict(
    store: &Store,
    attempt_id: &str,
    host: &mut impl Host,
) -> Result<(), NodeError> {
    for _ in 0..VERDICT_TIMEOUT.as_millis() / POLL_INTERVAL.as_millis() {
        host.sleep(POLL_INTERVAL);
        if host.has_daemon_exited() {
            return Err(NodeError::Exited);
        }

        match store.verdict()?.filter(|verdict| verdict.attempt_id == attempt_id) {
            Some(verdict) if verdict.error.is_empty() => return Ok(()),
            Some(verdict) => return Err(NodeError::Rejected(verdict.error)),
            None => {}
        }
    }
    Err(NodeError::Unconfirmed(VERDICT_TIMEOUT.as_secs()))
}

fn roll_back(job: &InstallJob, host: &mut impl Host) -> Result<(), NodeError> {
    for attempt in 1..ROLLBACK_ATTEMPTS {
        let Err(error) = try_roll_back(job, host) else { return Ok(()) };
        tracing::warn!(%error, attempt, "failed to reinstall the previous release; retrying");
        host.sleep(ROLLBACK_DELAY * 2_u32.pow(attempt));
    }
    try_roll_back(job, host)
}

fn try_roll_back(job: &InstallJob, host: &mut impl Host) -> Result<(), NodeError> {
    host.install(&job.fallback_package)?;
    host.sleep(ROLLBACK_DELAY);
    if host.has_daemon_exited() {
        return Err(NodeError::Exited);
    }
    host.sync()
}

struct ThisHost {
    installation: Installation,
    is_held: bool,
    daemon: Daemon,
    unpack_dir: PathBuf,
    /// The results of [`Installation::unpack`]. Those of an earlier process may be incomplete.
    unpacked: BTreeMap<String, PathBuf>,
}

impl Host for ThisHost {
    fn unpack(&mut self, package: &str) -> Result<(), NodeError> {
        if !self.unpacked.contains_key(package) {
            let dir = self.unpack_dir.join(self.unpacked.len().to_string());
            let unpacked = self.installation.unpack(Path::new(package), &dir)?;
            self.unpacked.insert(package.to_owned(), unpacked);
        }
        Ok(())
    }

    fn install(&mut self, package: &str) -> Result<(), NodeError> {
        self.unpack(package)?;
        self.daemon.prepare()?;

        match self.installation.install(&self.unpacked[package]) {
            Err(error) if self.daemon.has_failed_to_restart() => {
                return Err(NodeError::NotStarted(Box::new(error)));
            }
            result => result?,
        }
        self.daemon.restart(&self.installation.program)?;

        // Otherwise the next `apt upgrade` would undo a rollback, or skip a version.
        if self.is_held {
            self.installation.hold()?;
        }
        Ok(())
    }

    fn is_package_manager_busy(&mut self) -> bool {
        self.installation.is_locked()
    }

    fn has_daemon_exited(&mut self) -> bool {
        self.daemon.has_exited()
    }

    fn sync(&mut self) -> Result<(), NodeError> {
        self.installation.sync()
    }

    fn sleep(&mut self, duration: Duration) {
        std::thread::sleep(duration);
    }
}
