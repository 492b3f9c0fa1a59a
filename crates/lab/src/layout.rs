//! Paths and names of lab resources: files, namespace pins, sockets, cgroups and links. All are derived from the root
//! directory and the lab name, so any process can locate them. Performs no I/O.

use std::path::{Path, PathBuf};

use crate::cgroup;
use crate::record::HostRecord;
use crate::subnet::digest;

/// Runtime directory of `swarmd` inside a host. Kept short because socket paths are limited to 107 bytes.
pub(crate) const HOST_RUN_DIR: &str = "/run/swarmd";

/// File name of the control socket.
pub(crate) const SOCKET: &str = "swarmd.sock";

/// Namespace types of a host, named as in `nsenter`. The names match `/proc/PID/ns` except for `mount`.
pub(crate) const NAMESPACES: [&str; 3] = ["net", "mount", "uts"];

/// Maximum length of a Unix socket path in bytes.
pub(crate) const MAX_SOCKET_PATH: usize = 107;

/// Resource paths and names for a single lab.
#[derive(Debug, Clone)]
pub(crate) struct Layout {
    /// Lab directory (`<root>/<lab>`).
    pub dir: PathBuf,
    key: String,
}

impl Layout {
    /// Creates the layout. `root` must be canonical. Labs with the same name under different roots have different keys.
    pub(crate) fn new(root: &Path, lab: &str, default_root: bool) -> Self {
        let dir = root.join(lab);
        let key = if default_root {
            lab.to_owned()
        } else {
            format!("{lab}.{:06x}", digest(&dir.to_string_lossy()) & 0x00ff_ffff)
        };
        Self { dir, key }
    }

    /// Returns the deterministic seed for subnet allocation.
    pub(crate) fn seed(&self) -> u64 {
        digest(&self.key)
    }

    /// Returns the name of the machine's veth link to the lab (at most 15 bytes).
    pub(crate) fn machine_link(&self) -> String {
        format!("lab-{:08x}", self.seed() & 0xffff_ffff)
    }

    /// Returns the lab cgroup, relative to the hierarchy root.
    pub(crate) fn cgroup(&self) -> String {
        format!("{}/{}", cgroup::PARENT, self.key)
    }

    /// Returns a host's cgroup, which `swarmd` uses as the parent cgroup for containers.
    pub(crate) fn host_cgroup(&self, host: &str) -> String {
        format!("{}/{host}", self.cgroup())
    }

    /// Returns the private mount that contains all namespace pins.
    pub(crate) fn pins(&self) -> PathBuf {
        self.dir.join("ns")
    }

    /// Returns the pin for the network namespace that contains the bridge.
    pub(crate) fn switch_pin(&self) -> PathBuf {
        self.pins().join("switch.net")
    }

    /// Returns the pin for a host namespace of type `kind`.
    pub(crate) fn pin(&self, host: &str, kind: &str) -> PathBuf {
        self.pins().join(format!("{host}.{kind}"))
    }

    /// Returns the marker file created after a host's namespaces are configured.
    pub(crate) fn ready_marker(&self, host: &str) -> PathBuf {
        self.pins().join(format!("{host}.ready"))
    }

    /// Returns a host's directory.
    pub(crate) fn host(&self, host: &str) -> PathBuf {
        self.dir.join(host)
    }

    /// Returns the daemon's state directory.
    pub(crate) fn state(&self, host: &str) -> PathBuf {
        self.host(host).join("state")
    }

    /// Returns the directory mounted at [`HOST_RUN_DIR`] inside the host.
    pub(crate) fn run(&self, host: &str) -> PathBuf {
        self.host(host).join("run")
    }

    /// Returns the directory with the host's `/etc/hosts`, `/etc/hostname` and `/etc/resolv.conf` overrides.
    pub(crate) fn etc(&self, host: &str) -> PathBuf {
        self.host(host).join("etc")
    }

    /// Returns the control socket path outside the host.
    pub(crate) fn socket(&self, host: &str) -> PathBuf {
        self.run(host).join(SOCKET)
    }

    /// Returns the log file for the daemon's stdout and stderr.
    pub(crate) fn log(&self, host: &str) -> PathBuf {
        self.host(host).join("swarmd.log")
    }

    /// Returns the PID file of the most recently started daemon.
    pub(crate) fn pid_file(&self, host: &str) -> PathBuf {
        self.host(host).join("swarmd.pid")
    }

    /// Generates an `/etc/hosts` file with an entry for every host.
    pub(crate) fn hosts_file(hosts: &[HostRecord]) -> String {
        let lines = hosts.iter().map(|host| format!("{} {}\n", host.address, host.name));
        std::iter::once("127.0.0.1 localhost\n".to_owned()).chain(lines).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn same_name_under_different_roots_does_not_collide() {
        let a = Layout::new(Path::new("/a"), "demo", false);
        let b = Layout::new(Path::new("/b"), "demo", false);
        assert_ne!(a.machine_link(), b.machine_link());
        assert_ne!(a.cgroup(), b.cgroup());
        let default_layout = Layout::new(Path::new("/c"), "demo", true);
        assert_eq!(default_layout.host_cgroup("m1"), "swarm-lab/demo/m1");
        assert!(a.machine_link().len() <= 15);
    }
}
