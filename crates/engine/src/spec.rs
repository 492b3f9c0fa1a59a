//! The specification of a container. `Engine::create` turns it into a plan, and the shim carries out the plan.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use crate::wire::TerminalSize;

/// What a container should be. The default has no image and the default limits.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ContainerSpec {
    /// Lower-case hexadecimal digits that the container's ID starts with, at most 32. The rest of the ID is random.
    pub id_prefix: String,
    /// The name, unique on this node. If empty, it is the first 12 characters of the id.
    pub name: String,
    pub labels: BTreeMap<String, String>,
    pub owner: Owner,
    /// The id, digest or name of an image in the store.
    pub image: String,
    /// Replaces the image's entrypoint and discards the image's command.
    pub entrypoint: Option<Vec<String>>,
    /// Replaces the image's command when not empty.
    pub cmd: Vec<String>,
    /// `KEY=VALUE` sets a variable, and `KEY` alone removes one of the image.
    pub env: Vec<String>,
    pub workdir: Option<String>,
    /// `uid[:gid]` or names, resolved in the container's `/etc/passwd` and `/etc/group`.
    pub user: Option<String>,
    /// Additional groups, names or ids.
    pub groups: Vec<String>,
    pub hostname: Option<String>,
    pub domainname: Option<String>,
    /// The address for the container's own hostname in `/etc/hosts`.
    pub address: Option<IpAddr>,
    /// Extra lines of `/etc/hosts`.
    pub hosts: Vec<(IpAddr, String)>,
    /// The content of `/etc/resolv.conf`. The default is the node's file.
    pub resolv_conf: Option<String>,
    pub mounts: Vec<Mount>,
    /// Files and folders of the host that are empty in the container where it binds a folder around them. A file that it binds
    /// by its own path is shown.
    pub hidden: Vec<PathBuf>,
    /// Secrets and configs. They are never written to a disk, so the stored record lacks them.
    #[serde(skip)]
    pub files: Vec<SecretFile>,
    pub network: NetworkMode,
    /// Gives the container its own user namespace, whose 65,536 ids are mapped to the host's ids from this one on. The network
    /// namespace must then belong to a user namespace with the same mapping.
    pub users: Option<u32>,
    pub resources: Resources,
    pub cap_add: Vec<String>,
    pub cap_drop: Vec<String>,
    /// Gives the container all capabilities and devices, and lifts the filter of system calls and the protection of kernel files.
    pub privileged: bool,
    pub devices: Vec<Device>,
    /// Devices that vendors describe on the node, by names such as `vendor.com/class=name`.
    pub cdi: Vec<String>,
    /// Permits the use of further devices, whose files the container makes itself.
    pub device_rules: Vec<DeviceRule>,
    pub pid: Sharing,
    pub ipc: Sharing,
    pub uts: Sharing,
    pub cgroup: Sharing,
    pub ulimits: Vec<Ulimit>,
    pub sysctls: BTreeMap<String, String>,
    /// Mounts the root file system read-only.
    pub read_only: bool,
    /// Runs an init process as pid 1, which reaps orphaned processes and forwards signals.
    pub init: bool,
    /// Gives the container's first process a terminal as its standard streams.
    pub tty: bool,
    /// The size of the terminal at the start.
    pub console: TerminalSize,
    /// Keeps standard input open for those who attach themselves. Without it, the input is at its end from the start.
    pub stdin: bool,
    /// A signal's name or number. The default is that of the image, or else SIGTERM.
    pub stop_signal: Option<String>,
    /// How long `Engine::stop` waits before it kills the container. The default is 10 s.
    pub stop_grace: Option<Duration>,
    /// Replaces the image's health check.
    pub healthcheck: Option<Healthcheck>,
    pub oom_score_adj: Option<i32>,
    pub log: LogLimits,
    pub no_new_privileges: bool,
    pub seccomp: Seccomp,
    /// The name of an AppArmor profile that is loaded on the host. Without a name, no profile applies.
    pub apparmor: Option<String>,
    /// The size of `/dev/shm` in bytes. The default is 64 MiB.
    pub shm_size: Option<u64>,
    /// Shows all of `/proc` and `/sys`, and lets the container write to it as far as its capabilities allow.
    pub system_paths: bool,
}

impl ContainerSpec {
    /// The hostname: the specified one, or else the beginning of the container's id.
    pub fn effective_hostname<'a>(&'a self, id: &'a str) -> &'a str {
        self.hostname.as_deref().unwrap_or_else(|| id.get(..12).unwrap_or(id))
    }
}

/// Who looks after a container. Nobody else starts or removes it by himself.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Owner {
    /// The agent: the container belongs to a task. It is set up when it is created.
    #[default]
    Task,
    /// A person or a program on this node. The container is set up at each start, so that it can be started again and again.
    User,
}

/// Whose namespace of one kind a container has.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Sharing {
    /// One of its own.
    #[default]
    Private,
    /// That of the host.
    Host,
    /// The one at this path. It belongs to another container.
    Other(PathBuf),
}

/// A device of the host in the container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Device {
    pub source: PathBuf,
    pub target: PathBuf,
    /// Any of `r` (read), `w` (write) and `m` (make a file for it).
    pub access: String,
    /// What its file in the container has otherwise than that of the host.
    #[serde(default)]
    pub file: DeviceFile,
}

/// Properties of a device's file. Those that are missing are the host's.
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

/// Permits some kinds of access to some devices.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeviceRule {
    /// `b` for block devices, `c` for character devices, `a` for both.
    pub kind: char,
    /// `None` stands for all numbers.
    pub major: Option<u32>,
    /// `None` stands for all numbers.
    pub minor: Option<u32>,
    /// Any of `r` (read), `w` (write) and `m` (make a file for it).
    pub access: String,
}

/// What a container of a user is given anew at each start.
#[derive(Debug, Clone, Default)]
pub struct StartOptions {
    pub network: NetworkMode,
    /// Replaces the container's own.
    pub hostname: Option<String>,
    /// The address for the container's own hostname in `/etc/hosts`.
    pub address: Option<IpAddr>,
    /// Extra lines of `/etc/hosts`.
    pub hosts: Vec<(IpAddr, String)>,
    /// The content of `/etc/resolv.conf`. The default is the node's file.
    pub resolv_conf: Option<String>,
    /// Variables of the environment, where the container has none by the same name.
    pub env: Vec<String>,
    pub pid: Sharing,
    pub ipc: Sharing,
    /// Secrets and configs for this run. They are never written to a disk.
    pub files: Vec<SecretFile>,
    /// Secret environment variables for this run. They override variables of the same name.
    pub secret_env: SecretEnv,
    /// Replaces what the owner keeps with the container.
    pub metadata: Option<serde_json::Value>,
}

/// A mount and its path in the container.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Mount {
    pub target: PathBuf,
    pub kind: MountKind,
}

/// The source of a mount.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum MountKind {
    /// A path of this node, which must exist.
    Bind { source: PathBuf, read_only: bool, propagation: Propagation, recursive: bool },
    /// A local volume, which is created if it is missing. An empty volume gets the image's files unless `nocopy` is set.
    Volume {
        name: String,
        read_only: bool,
        nocopy: bool,
        labels: BTreeMap<String, String>,
        /// The options `type`, `o` and `device` of a volume whose content is elsewhere.
        #[serde(default)]
        options: BTreeMap<String, String>,
    },
    /// A file system in memory with this size in bytes and these permission bits (1777 octal by default).
    Tmpfs {
        size: Option<u64>,
        mode: Option<u32>,
        /// `exec`, or an option of the kernel such as `uid=1000`.
        #[serde(default)]
        options: Vec<String>,
    },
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
    /// Whether what the container mounts there appears on the host.
    pub fn is_shared(self) -> bool {
        matches!(self, Self::Shared | Self::Rshared)
    }

    /// The name as a mount option.
    pub fn option(self) -> &'static str {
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

/// Environment variables (`NAME=value`) that only the container's main process receives. They are sent to the shim with the
/// secret files, and are never part of the plan, the record or the runtime configuration.
#[derive(Clone, Default)]
pub struct SecretEnv(pub Zeroizing<Vec<String>>);

impl std::fmt::Debug for SecretEnv {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SecretEnv").finish_non_exhaustive()
    }
}

/// A secret or config as a file with an absolute path, an owner and permission bits.
#[derive(Clone)]
pub struct SecretFile {
    pub target: PathBuf,
    pub uid: u32,
    pub gid: u32,
    pub mode: u32,
    pub data: Zeroizing<Vec<u8>>,
}

impl std::fmt::Debug for SecretFile {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SecretFile")
            .field("target", &self.target)
            .field("bytes", &self.data.len())
            .finish_non_exhaustive()
    }
}

/// Which system calls the container's processes may make.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Seccomp {
    /// The engine's default filter, which also permits the calls that belong to the container's capabilities.
    #[default]
    Default,
    /// No filter applies.
    Unconfined,
    /// A filter by a profile in Docker's format.
    Profile(String),
}

/// The network the container's processes see.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub enum NetworkMode {
    /// The container's own network namespace, which has only a loopback interface.
    #[default]
    None,
    /// The network of the node.
    Host,
    /// The path of an existing network namespace.
    Namespace(PathBuf),
}

/// The limits of a container.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Resources {
    /// Billionths of a CPU. There is no limit by default.
    pub nano_cpus: Option<u64>,
    /// The relative CPU weight in shares of cgroup version 1. The normal weight is 1024.
    pub cpu_shares: Option<u64>,
    pub cpuset_cpus: Option<String>,
    /// Bytes of memory. There is no limit by default.
    pub memory: Option<u64>,
    /// Bytes of memory that the kernel tries to leave to this container when memory is short.
    pub memory_reservation: Option<u64>,
    /// Memory and swap together in bytes, or -1 for no limit. The default is twice `memory`.
    pub memory_swap: Option<i64>,
    /// How readily memory is swapped out, from 0 to 100. Only cgroup version 1 knows it.
    pub swappiness: Option<u64>,
    /// The number of processes and threads, or -1 for no limit. The default is 4096.
    pub pids: Option<i64>,
    /// Microseconds of CPU time in each [`Resources::cpu_period`], instead of `nano_cpus`.
    pub cpu_quota: Option<i64>,
    /// Microseconds. The default is 100 ms.
    pub cpu_period: Option<u64>,
    /// Microseconds for real-time processes in each period, and that period.
    pub cpu_rt_runtime: Option<i64>,
    pub cpu_rt_period: Option<u64>,
    pub cpuset_mems: Option<String>,
    /// The relative weight for disks, from 10 to 1000.
    pub blkio_weight: Option<u16>,
}

/// One resource limit by its short name (`nofile`, `nproc`, …).
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Ulimit {
    pub name: String,
    pub soft: u64,
    pub hard: u64,
}

/// How much log is kept: `max_files` files of `max_size` bytes each; of 0 bytes, nothing is.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct LogLimits {
    pub max_size: u64,
    pub max_files: u32,
}

impl Default for LogLimits {
    fn default() -> Self {
        Self { max_size: 10 << 20, max_files: 3 }
    }
}

impl From<&crate::image::Healthcheck> for Healthcheck {
    fn from(image: &crate::image::Healthcheck) -> Self {
        let time = |nanos: i64| u64::try_from(nanos).ok().filter(|n| *n > 0);
        Self {
            test: image.test.clone(),
            interval: time(image.interval).map(Duration::from_nanos),
            timeout: time(image.timeout).map(Duration::from_nanos),
            start_period: time(image.start_period).map(Duration::from_nanos),
            start_interval: time(image.start_interval).map(Duration::from_nanos),
            retries: u32::try_from(image.retries).ok().filter(|n| *n > 0),
        }
    }
}

impl From<&Healthcheck> for crate::image::Healthcheck {
    fn from(check: &Healthcheck) -> Self {
        let nanos = |time: Option<Duration>| {
            time.map_or(0, |time| i64::try_from(time.as_nanos()).unwrap_or(i64::MAX))
        };
        Self {
            test: check.test.clone(),
            interval: nanos(check.interval),
            timeout: nanos(check.timeout),
            start_period: nanos(check.start_period),
            start_interval: nanos(check.start_interval),
            retries: check.retries.unwrap_or(0).into(),
        }
    }
}

/// A health check of an image or a service. Missing times have Docker's defaults.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Healthcheck {
    /// `["NONE"]`, `["CMD", args…]` or `["CMD-SHELL", line]`. If empty, the image's check is used.
    pub test: Vec<String>,
    pub interval: Option<Duration>,
    pub timeout: Option<Duration>,
    pub start_period: Option<Duration>,
    pub start_interval: Option<Duration>,
    pub retries: Option<u32>,
}

/// A command run inside a running container.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ExecSpec {
    pub cmd: Vec<String>,
    /// Added to the container's own environment.
    pub env: Vec<String>,
    pub workdir: Option<String>,
    /// The same as in [`ContainerSpec::user`]. The default is the container's user.
    pub user: Option<String>,
    /// The command is killed after this time. There is no limit by default.
    pub timeout: Option<Duration>,
    /// Bytes of output that are kept. The rest is dropped. 0 stands for 64 KiB.
    pub max_output: usize,
}

/// The result of a command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExecResult {
    /// The exit code, or 128 plus the number of the signal that killed the command.
    pub code: i32,
    /// Standard output and standard error in the order of arrival.
    pub output: Vec<u8>,
    pub timed_out: bool,
}

/// What `Engine::remove` does with the container's anonymous volumes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RemoveVolumes {
    Keep,
    /// Removes the volumes that were created for this container alone.
    Anonymous,
}
