//! Applies and heals faults. The active faults are listed in a file, so that any process can heal
//! them.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::sys::signal::Signal;

use super::{Fault, FaultKind, clock, disk, link};
use crate::error::LabError;
use crate::lab::Lab;
use crate::lock::{self, LockGuard};
use crate::record::{CLONE_HOST, Role};
use crate::{daemon, host, process, removal};

/// Timeout for a restarted daemon to respond, including the time to load a large store.
const READY_TIMEOUT: Duration = Duration::from_secs(60);
/// Length in bytes to which the kernel truncates the name of a process.
const MAX_PROCESS_NAME_LEN: usize = 15;

impl Lab {
    /// Returns the active faults, oldest first.
    pub fn faults(&self) -> Result<Vec<Fault>, LabError> {
        let path = self.faults_path();
        match fs::read_to_string(&path) {
            Ok(text) => text.lines().map(str::parse).collect(),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(Vec::new()),
            Err(error) => Err(LabError::with_path("read", &path)(error)),
        }
    }

    /// Adds a fault to the active ones. If that fails, the hosts that already have it are healed.
    pub fn inject(&self, fault: &Fault) -> Result<(), LabError> {
        let hosts = self.affected_hosts(fault)?;
        let _guard = self.lock_faults()?;

        let mut faults = self.faults()?;
        faults.retain(|active| active != fault);
        faults.push(fault.clone());

        for (index, host) in hosts.iter().enumerate() {
            if let Err(error) = self.apply(&fault.kind, host) {
                for applied in &hosts[..index] {
                    self.undo(&fault.kind, applied)?;
                }
                return Err(error);
            }
        }
        self.set_faults(&faults)
    }

    /// Heals the active faults that match, newest first. Restarted daemons are ready on return.
    pub fn heal(&self, matches: impl Fn(&Fault) -> bool) -> Result<(), LabError> {
        let _guard = self.lock_faults()?;

        let mut faults = self.faults()?;
        while let Some(index) = faults.iter().rposition(&matches) {
            let fault = faults.remove(index);
            for host in self.affected_hosts(&fault)? {
                self.undo(&fault.kind, &host)?;
            }
            self.set_faults(&faults)?;
        }
        Ok(())
    }

    /// Heals the faults of `hosts`, newest first. Other hosts keep a fault that they share with
    /// them, except for a fault of the network, which lies between two groups of hosts.
    pub fn heal_hosts(&self, hosts: &[String]) -> Result<(), LabError> {
        let _guard = self.lock_faults()?;

        let mut faults = self.faults()?;
        for index in (0..faults.len()).rev() {
            let fault = &mut faults[index];
            if !fault.hosts.iter().any(|host| hosts.contains(host)) {
                continue;
            }

            let is_indivisible = link::is_network_fault(&fault.kind);
            let is_healed = |host: &mut String| is_indivisible || hosts.contains(host);
            let healed: Vec<String> = fault.hosts.extract_if(.., is_healed).collect();

            for host in &healed {
                self.undo(&fault.kind, host)?;
            }
            if fault.hosts.is_empty() {
                faults.remove(index);
            }
            self.set_faults(&faults)?;
        }
        Ok(())
    }

    /// Returns the hosts that have the fault. Fails if the fault does not fit this lab.
    pub fn affected_hosts(&self, fault: &Fault) -> Result<Vec<String>, LabError> {
        for host in &fault.hosts {
            self.record.host(host)?;
        }

        match fault.kind {
            FaultKind::LoseQuorum => {
                let managers = self.hosts().iter().filter(|host| host.role == Role::Manager);
                let mut names: Vec<String> = managers.map(|host| host.name.clone()).collect();
                Ok(names.split_off(names.len() / 2))
            }
            FaultKind::Clone if fault.hosts.len() != 1 => {
                Err(LabError::Invalid("only one host can be cloned at a time".into()))
            }
            _ => Ok(fault.hosts.clone()),
        }
    }

    /// Saves a host's disk for the `revert-disk` fault. The result is what a power failure would
    /// leave.
    pub fn snapshot(&self, host: &str) -> Result<(), LabError> {
        self.record.host(host)?;
        let _guard = self.lock_faults()?;
        self.copy_disk(host, &self.snapshot_dir(host))
    }

    /// Updates the network rules, after a change of the hosts or their addresses.
    pub(crate) fn refresh_link_faults(&self) -> Result<(), LabError> {
        let faults = self.faults()?;
        if faults.is_empty() {
            return Ok(());
        }
        link::apply(&self.layout, &self.record, &faults)
    }

    fn apply(&self, kind: &FaultKind, host: &str) -> Result<(), LabError> {
        match kind {
            FaultKind::Kill | FaultKind::LoseQuorum => self.kill(host),
            FaultKind::PowerOff => self.power_off(host),
            FaultKind::Pause => {
                self.disconnect(host)?;
                self.signal(host, None, Signal::SIGSTOP);
                Ok(())
            }
            FaultKind::Hang { process } => {
                match self.signal(host, Some(process), Signal::SIGSTOP) {
                    0 => {
                        Err(LabError::Invalid(format!("no {process} process runs on host {host}")))
                    }
                    _ => Ok(()),
                }
            }
            FaultKind::Disconnect => self.disconnect(host),
            FaultKind::SlowDisk { iops } => {
                disk::throttle(&self.layout, host, self.running_daemon(host)?, Some(*iops))
            }
            FaultKind::FullDisk => disk::fill(&self.layout, host),
            FaultKind::RevertDisk => self.revert_disk(host),
            FaultKind::Clone => self.start_clone(host),
            FaultKind::Clock { offset_secs } => self.set_clock(host, *offset_secs),
            // The rules for these are generated from the list of active faults.
            FaultKind::Partition
            | FaultKind::OneWay
            | FaultKind::BlockPort { .. }
            | FaultKind::BlockNew { .. }
            | FaultKind::Loss { .. }
            | FaultKind::Delay { .. } => Ok(()),
        }
    }

    fn undo(&self, kind: &FaultKind, host: &str) -> Result<(), LabError> {
        match kind {
            FaultKind::Kill | FaultKind::LoseQuorum | FaultKind::PowerOff => self.boot_ready(host),
            FaultKind::Pause | FaultKind::Disconnect if host::is_up(&self.layout, host) => {
                if *kind == FaultKind::Pause {
                    self.signal(host, None, Signal::SIGCONT);
                }
                self.reconnect(host)
            }
            FaultKind::Hang { process } => {
                self.signal(host, Some(process), Signal::SIGCONT);
                Ok(())
            }
            FaultKind::SlowDisk { .. } => match daemon::running_pid(&self.layout, host) {
                Some(pid) => disk::throttle(&self.layout, host, pid, None),
                None => Ok(()),
            },
            FaultKind::FullDisk => disk::free(&self.layout, host),
            FaultKind::Clone => self.remove_clone(),
            FaultKind::Clock { .. } => clock::set_offset(&self.layout, host, 0),
            // A reverted disk is the cluster's to repair, and a host that is down boots healthy.
            _ => Ok(()),
        }
    }

    fn revert_disk(&self, host: &str) -> Result<(), LabError> {
        let snapshot = self.snapshot_dir(host);
        if !snapshot.exists() {
            return Err(LabError::Invalid(format!(
                "host {host} has no snapshot: save one with 'swarmctl lab snapshot {host}'"
            )));
        }

        if host::is_up(&self.layout, host) {
            self.power_off(host)?;
        }
        disk::copy(&snapshot, &self.layout.state_dir(host))?;
        self.boot_ready(host)
    }

    fn start_clone(&self, source: &str) -> Result<(), LabError> {
        if host::is_up(&self.layout, CLONE_HOST) {
            return Err(LabError::Invalid("a clone is already running: heal it first".into()));
        }

        self.create_disk(self.record.host(CLONE_HOST)?)?;
        let state = self.layout.state_dir(CLONE_HOST);
        self.copy_disk(source, &state)?;
        disk::copy(&self.layout.etc_dir(source), &self.layout.etc_dir(CLONE_HOST))?;

        // The hosts share a kernel, so these records would lead to the source's live containers.
        removal::remove_dir(&state.join("containers"))?;
        self.boot_ready(CLONE_HOST)
    }

    fn remove_clone(&self) -> Result<(), LabError> {
        if host::is_up(&self.layout, CLONE_HOST) {
            self.power_off(CLONE_HOST)?;
        }
        Ok(())
    }

    fn set_clock(&self, host: &str, offset_secs: i64) -> Result<(), LabError> {
        let Some(pid) = daemon::running_pid(&self.layout, host) else {
            return clock::set_offset(&self.layout, host, offset_secs);
        };

        // Restart with the right time, so that the daemon sees a step.
        if !clock::is_loaded(pid) {
            clock::set_offset(&self.layout, host, 0)?;
            self.stop(host)?;
            self.boot_ready(host)?;
        }
        if !clock::is_loaded(self.running_daemon(host)?) {
            return Err(LabError::Invalid(format!(
                "cannot change the clock of host {host}: swarmd did not load the preloaded library"
            )));
        }
        clock::set_offset(&self.layout, host, offset_secs)
    }

    /// Copies the disk of a host as it is at one instant. As in the snapshot of a VM, the host is
    /// frozen only for the changes since a first round. Frozen processes stay frozen.
    fn copy_disk(&self, host: &str, to: &Path) -> Result<(), LabError> {
        // This fails if the host deletes a file concurrently. A lasting error recurs below.
        let state = self.layout.state_dir(host);
        let _ = disk::copy(&state, to);

        let mut running = host::processes(&self.layout, host);
        running.retain(|pid| !process::is_stopped(*pid));

        running.iter().for_each(|pid| process::send_signal(*pid, Signal::SIGSTOP));
        let result = disk::update_copy(&state, to);
        running.iter().for_each(|pid| process::send_signal(*pid, Signal::SIGCONT));
        result
    }

    /// Signals all processes of a host, or those with this name. Returns their number.
    fn signal(&self, host: &str, name: Option<&String>, signal: Signal) -> usize {
        let mut pids = host::processes(&self.layout, host);
        if let Some(name) = name {
            let truncated = name.get(..MAX_PROCESS_NAME_LEN).unwrap_or(name);
            pids.retain(|pid| process::name(*pid).as_deref() == Some(truncated));
        }

        pids.iter().for_each(|pid| process::send_signal(*pid, signal));
        pids.len()
    }

    fn running_daemon(&self, host: &str) -> Result<i32, LabError> {
        daemon::running_pid(&self.layout, host)
            .ok_or_else(|| LabError::Invalid(format!("swarmd is not running on host {host}")))
    }

    pub(crate) fn boot_ready(&self, host: &str) -> Result<(), LabError> {
        self.boot(host)?;
        self.wait_ready(host, READY_TIMEOUT)
    }

    /// Applies the network faults among `faults`, and saves the list.
    fn set_faults(&self, faults: &[Fault]) -> Result<(), LabError> {
        link::apply(&self.layout, &self.record, faults)?;

        let lines: Vec<String> = faults.iter().map(Fault::to_string).collect();
        let path = self.faults_path();
        let unfinished = path.with_extension("new");
        fs::write(&unfinished, lines.join("\n"))
            .and_then(|()| fs::rename(&unfinished, &path))
            .map_err(LabError::with_path("write", &path))
    }

    /// Serializes changes of the faults, which take the lab's lock for their steps.
    fn lock_faults(&self) -> Result<LockGuard, LabError> {
        let path = self.layout.dir.join("faults.lock");
        File::create(&path).map_err(LabError::with_path("create", &path))?;
        lock::acquire(&path, || ())?.ok_or_else(|| self.not_found())
    }

    fn faults_path(&self) -> PathBuf {
        self.layout.dir.join("faults")
    }

    fn snapshot_dir(&self, host: &str) -> PathBuf {
        self.layout.host_dir(host).join("snapshot")
    }
}
