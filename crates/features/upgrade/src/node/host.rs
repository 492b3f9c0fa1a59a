//! Reboots the host, and finds out whether its packages need that. All functions block.
//!
//! A daemon in a container or a lab must never reboot the machine below it. Without a configured
//! command, the daemon therefore contacts systemd only if it is that systemd's unit, in the
//! namespaces of PID 1.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, SystemTime};

use swarm_agent::machine::load_boot_id;
use swarm_rpc::{HostBoot, RebootHostRequest};

use super::{NodeError, command, daemon};

/// Files by which Debian, Ubuntu and SUSE ask for a reboot.
const MARKERS: [&str; 2] = ["run/reboot-required", "run/reboot-needed"];
const NAMESPACES: [&str; 5] = ["mnt", "net", "pid", "user", "uts"];

/// The means to reboot the host.
pub struct HostControl {
    run_dir: PathBuf,
    /// Replaces `systemctl reboot`.
    command: Option<PathBuf>,
    /// The attempt for which the command has succeeded.
    started_attempt: Option<String>,
}

impl HostControl {
    pub fn new(run_dir: PathBuf, command: Option<PathBuf>) -> Self {
        Self { run_dir, command, started_attempt: None }
    }

    /// Describes the current boot, apart from the node's session.
    pub(super) fn boot(&self) -> Result<HostBoot, NodeError> {
        Ok(HostBoot {
            boot_id: self.boot_id()?,
            is_reboot_required: is_reboot_required(Path::new("/")),
            has_session: false,
            obstacle: self.check().err().map(|error| error.to_string()).unwrap_or_default(),
        })
    }

    /// Starts a reboot, at most once for each attempt, and only of the boot that the request names.
    pub(super) fn reboot(&mut self, request: RebootHostRequest) -> Result<(), NodeError> {
        let is_started = self.started_attempt.as_ref() == Some(&request.attempt_id);
        if is_started || request.boot_id != self.boot_id()? {
            return Ok(());
        }

        self.check()?;
        tracing::info!("rebooting the host at the request of the managers");
        match &self.command {
            Some(program) => command::run(&mut Command::new(program))?,
            None => daemon::systemctl(&["reboot"])?,
        };
        self.started_attempt = Some(request.attempt_id);
        Ok(())
    }

    fn check(&self) -> Result<(), NodeError> {
        match &self.command {
            Some(program) => {
                fs::metadata(program).map(drop).map_err(NodeError::io("find", program))
            }
            None if daemon::has_systemd() && is_host_service(Path::new("/proc")) => {
                daemon::check_restartable().map_err(|_| NodeError::NotTheHostService)
            }
            None => Err(NodeError::NotTheHostService),
        }
    }

    /// The kernel's ID is the same for all boots of a lab's host, and the agent's ID for all boots
    /// with a run directory on a disk.
    fn boot_id(&self) -> Result<String, NodeError> {
        let path = Path::new("/proc/sys/kernel/random/boot_id");
        let of_kernel = fs::read_to_string(path).map_err(NodeError::io("read", path))?;
        let of_agent = load_boot_id(&self.run_dir).map_err(NodeError::io("read", &self.run_dir))?;
        Ok(format!("{}/{of_agent}", of_kernel.trim()))
    }
}

/// Returns whether this process is in the daemon's unit, and in the namespaces of PID 1.
fn is_host_service(proc: &Path) -> bool {
    let is_shared = |kind: &&str| {
        let [own, init] =
            ["self", "1"].map(|pid| fs::read_link(proc.join(pid).join("ns").join(kind)));
        own.is_ok_and(|own| init.is_ok_and(|init| own == init))
    };

    let cgroups = fs::read_to_string(proc.join("self/cgroup")).unwrap_or_default();
    let mut components = cgroups.split(['/', '\n']);
    components.any(|name| name == daemon::DAEMON_UNIT) && NAMESPACES.iter().all(is_shared)
}

/// Returns whether a package has asked for a reboot, or a kernel was installed since the boot. Not
/// all distributions have the former.
fn is_reboot_required(root: &Path) -> bool {
    if MARKERS.iter().any(|marker| root.join(marker).exists()) {
        return true;
    }

    let uptime = fs::read_to_string(root.join("proc/uptime")).unwrap_or_default();
    let Some(Ok(uptime)) = uptime.split('.').next().map(str::parse) else { return false };
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    let booted_at = now.saturating_sub(Duration::from_secs(uptime)).as_secs().cast_signed();

    // A package keeps the modification times of its build.
    let mut files = fs::read_dir(root.join("boot")).into_iter().flatten().flatten();
    files.any(|file| {
        file.file_name().to_string_lossy().starts_with("vmlinuz-")
            && file.metadata().is_ok_and(|metadata| metadata.ctime() > booted_at)
    })
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt, symlink};

    use super::*;

    #[test]
    fn only_the_unit_in_the_namespaces_of_pid_1_may_use_systemd() {
        let may_use_systemd = |cgroup: &str, private: &str| {
            let proc = tempfile::tempdir().unwrap();
            for pid in ["self", "1"] {
                let dir = proc.path().join(pid).join("ns");
                fs::create_dir_all(&dir).unwrap();
                for kind in NAMESPACES {
                    symlink(if kind == private { pid } else { "host" }, dir.join(kind)).unwrap();
                }
            }
            fs::write(proc.path().join("self/cgroup"), cgroup).unwrap();
            is_host_service(proc.path())
        };

        let unit = "0::/system.slice/swarmd.service\n";
        assert!(may_use_systemd(unit, ""));
        assert!(!may_use_systemd("0::/swarm-lab/lab/m1/daemon\n", ""));
        for kind in NAMESPACES {
            assert!(!may_use_systemd(unit, kind), "{kind}");
        }
    }

    #[test]
    fn command_runs_once_and_only_for_the_current_boot() {
        let dir = tempfile::tempdir().unwrap();
        let program = dir.path().join("count");
        fs::write(&program, "#!/bin/sh\necho >> \"$0.runs\"\n").unwrap();
        fs::set_permissions(&program, fs::Permissions::from_mode(0o755)).unwrap();
        let mut host = HostControl::new(dir.path().to_owned(), Some(program));
        let current = host.boot_id().unwrap();

        for (boot_id, runs) in [("earlier", 0), (current.as_str(), 1), (current.as_str(), 1)] {
            host.reboot(RebootHostRequest { attempt_id: "a".into(), boot_id: boot_id.into() })
                .unwrap();
            assert_eq!(fs::read(dir.path().join("count.runs")).unwrap_or_default().len(), runs);
        }
    }

    #[test]
    fn marker_or_new_kernel_requires_a_reboot() {
        let root = tempfile::tempdir().unwrap();
        let write = |path: &str, content: &str| {
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, content).unwrap();
            is_reboot_required(root.path())
        };

        assert!(!write("proc/uptime", "600.25 1000.00"));
        assert!(!write("boot/initrd.img-6.12", ""));
        assert!(write("boot/vmlinuz-6.12", ""));
        assert!(!write("proc/uptime", "0.25 0.00"));
        assert!(write("run/reboot-required", ""));
    }
}
