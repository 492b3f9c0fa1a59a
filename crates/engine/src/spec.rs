//! Container specification. `Engine::create` converts it into a plan, which the shim executes.

mod mount;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use swarm_shim::restricted_paths::RestrictedPaths;
pub use swarm_shim::spec::*;
use zeroize::Zeroizing;

pub use self::mount::{CopyId, Mount, MountKind, MountOptions};
pub use crate::log::LogConfig;
use crate::wire::{LifecycleHook, TerminalSize};

/// Desired configuration of a container. The default has no image and uses the default limits.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ContainerSpec {
    /// Prefix of the container ID: at most 32 lowercase hex digits. The rest of the ID is random.
    pub id_prefix: String,
    /// Container name, unique on this node. Defaults to the first 12 characters of the ID if empty.
    pub name: String,
    pub labels: BTreeMap<String, String>,
    pub owner: Owner,
    /// ID, digest or name of an image in the store.
    pub image: String,
    /// Replaces the image's entrypoint and discards the image's command.
    pub entrypoint: Option<Vec<String>>,
    /// Replaces the image's command when not empty.
    pub cmd: Vec<String>,
    /// `KEY=VALUE` sets a variable; `KEY` alone unsets a variable defined by the image.
    pub env: Vec<String>,
    pub workdir: Option<String>,
    /// `uid[:gid]` or names, resolved in the container's `/etc/passwd` and `/etc/group`.
    pub user: Option<String>,
    /// Supplementary groups, as names or IDs.
    pub groups: Vec<String>,
    pub hostname: Option<String>,
    pub domainname: Option<String>,
    /// Address of the container's hostname in `/etc/hosts`.
    pub address: Option<IpAddr>,
    /// Additional `/etc/hosts` entries.
    pub hosts: Vec<(IpAddr, String)>,
    /// Contents of `/etc/resolv.conf`. Defaults to the node's file.
    pub resolv_conf: Option<String>,
    pub mounts: Vec<Mount>,
    /// Driver of the anonymous volumes that the image declares. Defaults to `local` if empty.
    pub volume_driver: String,
    /// Required copies of managed volumes, by volume name. The container cannot be created or
    /// started with any other copy.
    pub volume_copies: BTreeMap<String, CopyId>,
    /// Host paths that are masked if the container bind-mounts one of their parent directories. A
    /// file that is bind-mounted directly remains visible.
    pub hidden: Vec<PathBuf>,
    /// Secrets and configs. They are never written to disk, so they are omitted from the stored
    /// record.
    #[serde(skip)]
    pub files: Vec<SecretFile>,
    /// Secret variables of a task, which override variables of the same name. Omitted from the
    /// stored record.
    #[serde(skip)]
    pub secret_env: SecretEnv,
    /// Initial value of the owner's metadata, which the record stores separately.
    #[serde(skip)]
    pub metadata: serde_json::Value,
    pub network: NetworkMode,
    /// ID mappings of the container's user namespace. If set, the network namespace must be owned
    /// by a user namespace with the same mappings.
    pub users: Option<IdMap>,
    /// Reason that the container has no user namespace although its owner prefers one. Only used
    /// for display.
    pub userns_fallback: String,
    pub resources: Resources,
    pub cap_add: Vec<String>,
    pub cap_drop: Vec<String>,
    /// Grants all capabilities and devices, and disables the seccomp filter and the masked and
    /// read-only paths.
    pub privileged: bool,
    pub devices: Vec<Device>,
    /// CDI device names, such as `vendor.com/class=name`.
    pub cdi: Vec<String>,
    /// Device cgroup rules for additional devices. The container creates the device nodes.
    pub device_rules: Vec<DeviceRule>,
    pub pid: Sharing,
    pub ipc: Sharing,
    /// Sharing mode of `/dev/shm`. Ignored if `ipc` is the host's namespace.
    pub shm: SharedMemory,
    pub uts: Sharing,
    pub cgroup: Sharing,
    /// Parent cgroup, or empty for the default; see `cgroup::path`.
    pub cgroup_parent: String,
    /// Group whose total memory is limited too. Takes precedence over `cgroup_parent`, and requires
    /// a memory limit.
    pub memory_group: Option<MemoryGroupMember>,
    /// Mounts the container's cgroups writable.
    pub writable_cgroups: bool,
    pub ulimits: Vec<Ulimit>,
    pub sysctls: BTreeMap<String, String>,
    /// Existing directory to use as the writable layer. It is kept when the container is removed.
    pub writable_layer: Option<PathBuf>,
    /// Mounts the root filesystem read-only.
    pub read_only: bool,
    /// Runs an init process as PID 1, which reaps orphaned processes and forwards signals.
    pub init: bool,
    /// Allocates a TTY for the main process.
    pub tty: bool,
    /// Initial terminal size.
    pub console: TerminalSize,
    /// Keeps stdin open for attached clients. Otherwise the container reads EOF.
    pub stdin: bool,
    /// Signal name or number. Defaults to the image's stop signal, or SIGTERM.
    pub stop_signal: Option<String>,
    /// Time that `Engine::stop` waits before killing the container. Defaults to 10 seconds.
    pub stop_grace: Option<Duration>,
    /// Commands that `Engine::run_post_start` runs.
    pub post_start: Vec<LifecycleHook>,
    /// Commands that `Engine::stop` runs before it sends the stop signal.
    pub pre_stop: Vec<LifecycleHook>,
    /// Replaces the image's health check.
    pub healthcheck: Option<Healthcheck>,
    /// Whether the health check also runs before its first interval has passed, until it succeeds.
    /// Those failures are ignored.
    pub eager_health_checks: bool,
    pub oom_score_adj: Option<i32>,
    pub log: LogLimits,
    pub log_config: LogConfig,
    pub no_new_privileges: bool,
    pub seccomp: Seccomp,
    /// Name of an AppArmor profile loaded on the host, or [`UNCONFINED`](crate::apparmor::UNCONFINED).
    /// `None` selects the default profile, unless the container is privileged or a plugin.
    pub apparmor: Option<String>,
    /// Size of `/dev/shm` in bytes. Defaults to 64 MiB.
    pub shm_size: Option<u64>,
    pub restricted_paths: RestrictedPaths,
    /// OCI annotations, which hooks can read from the runtime configuration.
    pub annotations: BTreeMap<String, String>,
    /// Name of the runtime, or empty for the node's default.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub runtime: String,
}

/// Membership in a group of containers that together cannot use more memory than the sum of their
/// limits, including what former members have left behind.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct MemoryGroupMember {
    /// Name of the group.
    pub name: String,
    /// Memory that the container's tmpfs volumes may hold beyond its own limit, in bytes.
    pub volume_bytes: u64,
}

impl ContainerSpec {
    /// Returns the specified hostname, or the short container ID by default.
    pub fn effective_hostname<'a>(&'a self, id: &'a str) -> &'a str {
        self.hostname.as_deref().unwrap_or_else(|| id.get(..12).unwrap_or(id))
    }
}

/// The component responsible for a container. No other component starts or removes the container
/// automatically.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Owner {
    /// A task container, managed by the agent and set up at creation.
    #[default]
    Task,
    /// A standalone container. It is set up on every start, so it can be restarted.
    User,
    /// The container of a managed plugin or an image scanner. It is set up when it starts, is not
    /// listed, emits no events, and can be looked up only by its full ID.
    Plugin,
}

/// Sharing mode of `/dev/shm`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum SharedMemory {
    #[default]
    Private,
    /// `/dev/shm` is not mounted.
    None,
    /// Other containers can join the container's IPC namespace and `/dev/shm`.
    Shareable,
    /// The container joins the IPC namespace and `/dev/shm` of the container with this ID.
    Container(String),
}

/// Options supplied each time a standalone container starts.
#[derive(Debug, Clone, Default)]
pub struct StartOptions {
    pub network: NetworkMode,
    /// See [`ContainerSpec::users`]. It must not change between the runs of a container.
    pub users: Option<IdMap>,
    /// Overrides the container's hostname.
    pub hostname: Option<String>,
    /// Address of the container's hostname in `/etc/hosts`.
    pub address: Option<IpAddr>,
    /// Additional `/etc/hosts` entries.
    pub hosts: Vec<(IpAddr, String)>,
    /// Contents of `/etc/resolv.conf`. Defaults to the node's file.
    pub resolv_conf: Option<String>,
    /// Additional environment variables. The container's variables take precedence.
    pub env: Vec<String>,
    pub pid: Sharing,
    pub ipc: Sharing,
    /// Secrets and configs for this run. They are never written to disk.
    pub files: Vec<SecretFile>,
    /// Secret environment variables for this run. They override variables of the same name.
    pub secret_env: SecretEnv,
    /// Replaces the owner's metadata stored with the container.
    pub metadata: Option<serde_json::Value>,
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

/// Seccomp filter of a container.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Seccomp {
    /// The default filter, which also allows the system calls that match the container's
    /// capabilities.
    #[default]
    Default,
    /// No filter.
    Unconfined,
    /// A custom profile in Docker's format.
    Profile(String),
}

/// Log retention: `max_files` files of `max_size` bytes each. A size of 0 disables logging.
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

impl From<&swarm_image::Healthcheck> for Healthcheck {
    fn from(image: &swarm_image::Healthcheck) -> Self {
        Self {
            test: image.test.clone(),
            interval: positive_duration(image.interval),
            timeout: positive_duration(image.timeout),
            start_period: positive_duration(image.start_period),
            start_interval: positive_duration(image.start_interval),
            retries: u32::try_from(image.retries).ok().filter(|n| *n > 0),
        }
    }
}

impl From<&Healthcheck> for swarm_image::Healthcheck {
    fn from(check: &Healthcheck) -> Self {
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

/// Converts a duration of an image config, which is in nanoseconds and unset unless positive.
fn positive_duration(nanos: i64) -> Option<Duration> {
    non_zero(u64::try_from(nanos).ok().map(Duration::from_nanos))
}

/// The inverse of [`positive_duration`].
fn nanos(time: Option<Duration>) -> i64 {
    i64::try_from(time.unwrap_or_default().as_nanos()).unwrap_or(i64::MAX)
}

fn non_zero(time: Option<Duration>) -> Option<Duration> {
    time.filter(|time| !time.is_zero())
}

/// Health check configuration of an image or service. Unset durations use Docker's defaults.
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

impl Healthcheck {
    /// Fills unset fields from `base`.
    pub fn with_defaults(&self, base: Self) -> Self {
        Self {
            test: if self.test.is_empty() { base.test } else { self.test.clone() },
            interval: non_zero(self.interval).or(base.interval),
            timeout: non_zero(self.timeout).or(base.timeout),
            start_period: non_zero(self.start_period).or(base.start_period),
            start_interval: non_zero(self.start_interval).or(base.start_interval),
            retries: self.retries.filter(|n| *n > 0).or(base.retries),
        }
    }
}

/// A command to execute in a running container.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ExecSpec {
    pub cmd: Vec<String>,
    /// Variables added to the container's environment.
    pub env: Vec<String>,
    pub workdir: Option<String>,
    /// Same format as [`ContainerSpec::user`]. Defaults to the container's user.
    pub user: Option<String>,
    /// Time after which the command is killed. Unlimited by default.
    pub timeout: Option<Duration>,
    /// Maximum captured output in bytes; the rest is discarded. 0 selects the default of 64 KiB.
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

/// Volume removal policy for `Engine::remove`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RemoveVolumes {
    Keep,
    /// Removes the container's anonymous volumes.
    Anonymous,
}
