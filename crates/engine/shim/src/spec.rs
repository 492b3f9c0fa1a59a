//! The settings of a container that reach the runtime as the user specified them.

mod block_io;
mod id_map;

use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

pub use self::block_io::{DeviceLimit, LimitKind};
pub use self::id_map::{IdKind, IdMap, UnmappedId};

/// Sharing mode of a namespace.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Sharing {
    /// A new namespace.
    #[default]
    Private,
    /// The host's namespace.
    Host,
    /// Another container's namespace, identified by path.
    Other(PathBuf),
}

/// A host device, or a directory of devices, exposed to the container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Device {
    pub source: PathBuf,
    pub target: PathBuf,
    /// Any combination of `r` (read), `w` (write) and `m` (mknod).
    pub access: String,
    /// Overrides for the device node in the container.
    pub file: DeviceFile,
}

/// Device node attributes. Unset fields default to the values of the host's node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeviceFile {
    /// `b` for a block device, `c` for a character device.
    pub kind: Option<char>,
    pub major: Option<u32>,
    pub minor: Option<u32>,
    pub mode: Option<u32>,
    pub uid: Option<u32>,
    pub gid: Option<u32>,
}

/// A device cgroup rule that allows access.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeviceRule {
    /// `b` for block devices, `c` for character devices, `a` for both.
    pub kind: char,
    /// Major number, or `None` to match any.
    pub major: Option<u32>,
    /// Minor number, or `None` to match any.
    pub minor: Option<u32>,
    /// Any combination of `r` (read), `w` (write) and `m` (mknod).
    pub access: String,
}

/// Environment variables (`NAME=value`) for the main process and for commands in the container.
/// They are sent to the shim with the secret files, and are never part of the plan, the record or
/// the runtime configuration.
#[derive(Clone, Default)]
pub struct SecretEnv(pub Zeroizing<Vec<String>>);

impl std::fmt::Debug for SecretEnv {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SecretEnv").finish_non_exhaustive()
    }
}

/// Network namespace of a container.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub enum NetworkMode {
    /// A new network namespace with only a loopback interface.
    #[default]
    None,
    /// The host's network namespace.
    Host,
    /// The path of an existing network namespace.
    Namespace(PathBuf),
}

/// Resource limits of a container.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Resources {
    /// CPU limit in billionths of a CPU. Unlimited by default.
    pub nano_cpus: Option<u64>,
    /// Relative CPU weight in cgroup v1 shares. The default weight is 1024.
    pub cpu_shares: Option<u64>,
    pub cpuset_cpus: Option<String>,
    /// Memory limit in bytes. Unlimited by default.
    pub memory: Option<u64>,
    /// Soft memory limit in bytes, which the kernel tries to honor under memory pressure.
    pub memory_reservation: Option<u64>,
    /// Limit on memory plus swap in bytes, or -1 for unlimited. Defaults to twice `memory`.
    pub memory_swap: Option<i64>,
    /// Swappiness from 0 to 100. Only supported on cgroup v1.
    pub swappiness: Option<u64>,
    /// Maximum number of processes and threads, or -1 for unlimited. Defaults to 4096.
    pub pids: Option<i64>,
    /// CPU time per [`Resources::cpu_period`] in microseconds. An alternative to `nano_cpus`.
    pub cpu_quota: Option<i64>,
    /// CFS period in microseconds. Defaults to 100 ms.
    pub cpu_period: Option<u64>,
    /// Real-time CPU time per `cpu_rt_period`. Both are in microseconds.
    pub cpu_rt_runtime: Option<i64>,
    pub cpu_rt_period: Option<u64>,
    pub cpuset_mems: Option<String>,
    /// Relative block I/O weight, from 10 to 1000.
    pub blkio_weight: Option<u16>,
    /// Per-device block I/O weights and limits, applied when the container starts.
    pub block_io: Vec<DeviceLimit>,
    /// Blocks processes at the memory limit instead of killing them. Only supported on cgroup v1.
    pub oom_kill_disable: bool,
}

/// A resource limit, identified by its short name (`nofile`, `nproc`, …).
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Ulimit {
    pub name: String,
    pub soft: u64,
    pub hard: u64,
}

/// The propagation of a bind mount.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Propagation {
    #[default]
    Rprivate,
    Private,
    Rslave,
    Slave,
    Rshared,
    Shared,
}

impl Propagation {
    /// Returns whether mounts created by the container propagate to the host.
    pub fn is_shared(self) -> bool {
        matches!(self, Self::Shared | Self::Rshared)
    }

    /// Returns whether mounts created on the host propagate to the container, but not in the other
    /// direction.
    pub fn is_slave(self) -> bool {
        matches!(self, Self::Slave | Self::Rslave)
    }

    /// Parses the name of a mount option.
    pub fn from_mount_option(name: &str) -> Option<Self> {
        use Propagation::{Private, Rprivate, Rshared, Rslave, Shared, Slave};
        let modes = [Private, Rprivate, Rshared, Rslave, Shared, Slave];
        modes.into_iter().find(|propagation| propagation.as_mount_option() == name)
    }

    /// Returns the name of the mount option.
    pub fn as_mount_option(self) -> &'static str {
        match self {
            Self::Rprivate => "rprivate",
            Self::Private => "private",
            Self::Rslave => "rslave",
            Self::Slave => "slave",
            Self::Rshared => "rshared",
            Self::Shared => "shared",
        }
    }
}
