//! Paths and names of lab resources: files, namespace pins, sockets, cgroups and links. All are
//! derived from the root directory and the lab name, so any process can locate them. Performs no
//! I/O.

use std::path::{Path, PathBuf};

use crate::cgroup;
use crate::subnet::stable_hash;

/// Runtime directory of `swarmd` inside a host. Kept short because socket paths are limited to 107
/// bytes.
pub(crate) const HOST_RUN_DIR: &str = "/run/swarmd";

/// File name of the control socket.
pub(crate) const SOCKET_FILE: &str = "swarmd.sock";
/// File name of the Engine API socket, which `swarmd` creates next to the control socket.
const DOCKER_SOCKET_FILE: &str = "docker.sock";

/// Namespace types of a host, named as in `nsenter`. The names match `/proc/PID/ns` except for
/// `mount`.
pub(crate) const NAMESPACES: [&str; 3] = ["net", "mount", "uts"];

/// Maximum length of a Unix socket path in bytes.
pub(crate) const MAX_SOCKET_PATH: usize = 107;

/// Resource paths and names for a single lab.
#[derive(Debug, Clone)]
pub(crate) struct Layout {
    /// Lab directory (`<root>/<lab>`).
    pub dir: PathBuf,
    /// Lab name, with a hash suffix if the lab is not under the default root.
    unique_name: String,
}

impl Layout {
    /// Creates the layout. `root` must be canonical. Labs with the same name under different roots
    /// get different cgroups and links.
    pub(crate) fn new(root: &Path, lab: &str, is_default_root: bool) -> Self {
        let dir = root.join(lab);
        let unique_name = if is_default_root {
            lab.to_owned()
        } else {
            format!("{lab}.{:06x}", stable_hash(&dir.to_string_lossy()) & 0x00ff_ffff)
        };
        Self { dir, unique_name }
    }

    /// Returns the deterministic seed for subnet allocation.
    pub(crate) fn subnet_seed(&self) -> u64 {
        stable_hash(&self.unique_name)
    }

    /// Returns the name of the machine's veth link to the lab (at most 15 bytes).
    pub(crate) fn machine_link(&self) -> String {
        format!("lab-{:08x}", self.subnet_seed() & 0xffff_ffff)
    }

    /// Returns the lab cgroup, relative to the hierarchy root.
    pub(crate) fn cgroup(&self) -> String {
        format!("{}/{}", cgroup::PARENT_CGROUP, self.unique_name)
    }

    /// Returns a host's cgroup, which `swarmd` uses as the parent cgroup for containers.
    pub(crate) fn host_cgroup(&self, host: &str) -> String {
        format!("{}/{host}", self.cgroup())
    }

    /// Returns the private mount that contains all namespace pins. A pin is a file on which a
    /// namespace is bind-mounted to keep it alive.
    pub(crate) fn pin_dir(&self) -> PathBuf {
        self.dir.join("ns")
    }

    /// Returns the pin for the network namespace that contains the bridge.
    pub(crate) fn bridge_pin(&self) -> PathBuf {
        self.pin_dir().join("switch.net")
    }

    /// Returns the pin for the network namespace of the router of the site at `index`.
    pub(crate) fn router_pin(&self, index: usize) -> PathBuf {
        self.pin_dir().join(format!("site{index}.net"))
    }

    /// Returns the pin for a host namespace of type `kind`.
    pub(crate) fn namespace_pin(&self, host: &str, kind: &str) -> PathBuf {
        self.pin_dir().join(format!("{host}.{kind}"))
    }

    /// Returns the marker file created after a host's namespaces are configured.
    pub(crate) fn ready_marker(&self, host: &str) -> PathBuf {
        self.pin_dir().join(format!("{host}.ready"))
    }

    /// Returns a host's directory.
    pub(crate) fn host_dir(&self, host: &str) -> PathBuf {
        self.dir.join(host)
    }

    /// Returns the daemon's state directory.
    pub(crate) fn state_dir(&self, host: &str) -> PathBuf {
        self.host_dir(host).join("state")
    }

    /// Returns the `DESTDIR` of a host that installs a release archive.
    pub(crate) fn install_root(&self, host: &str) -> PathBuf {
        self.host_dir(host).join("root")
    }

    /// Returns the directory mounted at [`HOST_RUN_DIR`] inside the host.
    pub(crate) fn run_dir(&self, host: &str) -> PathBuf {
        self.host_dir(host).join("run")
    }

    /// Returns the directory with the files that replace those in the machine's `/etc`.
    pub(crate) fn etc_dir(&self, host: &str) -> PathBuf {
        self.host_dir(host).join("etc")
    }

    /// Returns the control socket path outside the host.
    pub(crate) fn socket_path(&self, host: &str) -> PathBuf {
        self.run_dir(host).join(SOCKET_FILE)
    }

    /// Returns the Engine API socket path outside the host.
    pub(crate) fn docker_socket_path(&self, host: &str) -> PathBuf {
        self.run_dir(host).join(DOCKER_SOCKET_FILE)
    }

    /// Returns the log file for the daemon's stdout and stderr.
    pub(crate) fn log_path(&self, host: &str) -> PathBuf {
        self.host_dir(host).join("swarmd.log")
    }

    /// Returns the PID file of the most recently started daemon.
    pub(crate) fn pid_file(&self, host: &str) -> PathBuf {
        self.host_dir(host).join("swarmd.pid")
    }

    /// Returns the program that the daemon runs to reboot its host.
    pub(crate) fn reboot_command(&self, host: &str) -> PathBuf {
        self.host_dir(host).join("reboot")
    }

    /// Returns the daemon's configuration file.
    pub(crate) fn config_path(&self, host: &str) -> PathBuf {
        self.etc_dir(host).join("config.toml")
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
