//! Container plan: the container spec merged with the image config and all defaults.
//!
//! The engine writes the plan and the shim executes it. The plan does not contain secrets.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::oci_runtime::OciRuntime;
use crate::restricted_paths::RestrictedPaths;
use crate::spec::{
    Device, DeviceRule, IdKind, IdMap, NetworkMode, Propagation, Resources, Sharing, Ulimit,
};
use crate::wire::TerminalSize;

/// Fully resolved container configuration for the shim.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Plan {
    pub id: String,
    /// Container name, used in messages.
    pub name: String,
    /// Image layer directories, base layer first.
    pub layers: Vec<PathBuf>,
    /// The container's persistent directory: `upper`, `work`, `hosts`, `hostname`, `resolv.conf`.
    pub dir: PathBuf,
    /// Replaces `upper` in [`Plan::dir`].
    pub writable_layer: Option<PathBuf>,
    /// Directory containing custom seccomp profiles.
    pub seccomp_dir: PathBuf,
    /// The container's cgroup, as an absolute path within each hierarchy.
    pub cgroup: String,
    pub args: Vec<String>,
    pub env: Vec<String>,
    /// Environment variables that apply only until the container next stops. Entries in `env` take
    /// precedence.
    pub run_env: Vec<String>,
    pub workdir: String,
    pub user: String,
    pub groups: Vec<String>,
    pub hostname: String,
    pub domainname: Option<String>,
    pub mounts: Vec<PlanMount>,
    /// Paths to mask because a bind mount would expose protected host files.
    pub masked_paths: Vec<MaskedPath>,
    pub network: NetworkMode,
    pub pid: Sharing,
    pub ipc: Sharing,
    pub uts: Sharing,
    pub cgroup_namespace: Sharing,
    /// Whether the container's cgroups are mounted writable even if `system_paths` is not set.
    #[serde(default)]
    pub writable_cgroups: bool,
    /// Source of `/dev/shm`. Ignored if `ipc` is the host's namespace.
    #[serde(default)]
    pub shm: ShmSource,
    pub resources: Resources,
    /// Names (`CAP_…`) of the capabilities granted to the container.
    pub capabilities: Vec<String>,
    pub ulimits: Vec<Ulimit>,
    pub sysctls: BTreeMap<String, String>,
    pub read_only: bool,
    pub init: bool,
    pub oom_score_adj: Option<i32>,
    pub no_new_privileges: bool,
    /// Size of `/dev/shm` in bytes.
    pub shm_size: u64,
    /// ID mappings, if the container has a user namespace.
    #[serde(rename = "userns_root_id")]
    pub id_map: Option<IdMap>,
    pub seccomp: SeccompFilter,
    /// Name of a loaded AppArmor profile, or `None` to apply none.
    pub apparmor: Option<String>,
    pub devices: Devices,
    /// Whether system paths are unconfined: if set, `/sys` is writable and no path is restricted by
    /// default.
    pub system_paths: bool,
    #[serde(default)]
    pub restricted_paths: RestrictedPaths,
    /// OCI annotations.
    #[serde(default)]
    pub annotations: BTreeMap<String, String>,
    /// Terminal size, if the main process has a terminal.
    pub terminal: Option<TerminalSize>,
    /// Whether to keep stdin open.
    pub stdin: bool,
    /// Hooks to run on the host during container creation, paired with their lifecycle stage.
    pub hooks: Vec<(String, Hook)>,
    /// The runtime that creates the container's processes, or `None` for the built-in one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub runtime: Option<OciRuntime>,
}

/// Source of a container's `/dev/shm`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ShmSource {
    /// A new tmpfs.
    #[default]
    Tmpfs,
    None,
    /// A tmpfs that is mounted on the host.
    Bind(PathBuf),
}

/// OCI runtime hook: a host command that runs during container creation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hook {
    pub path: PathBuf,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub args: Vec<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub env: Vec<String>,
    /// Timeout in seconds. Unlimited by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeout: Option<u32>,
}

/// Standard stream configuration of the main process. Passed to the shim separately because the
/// shim does not retain the plan.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StandardStreams {
    /// Pipes for stdout and stderr. Reads from stdin return EOF.
    OutputOnly,
    /// Pipes for stdin, stdout and stderr.
    InputAndOutput,
    Terminal,
}

impl StandardStreams {
    const ALL: [Self; 3] = [Self::OutputOnly, Self::InputAndOutput, Self::Terminal];

    pub fn from_plan(plan: &Plan) -> Self {
        match plan {
            Plan { terminal: Some(_), .. } => Self::Terminal,
            Plan { stdin: true, .. } => Self::InputAndOutput,
            _ => Self::OutputOnly,
        }
    }

    /// Returns the value used on the shim's command line.
    pub fn as_arg(self) -> &'static str {
        match self {
            Self::OutputOnly => "output",
            Self::InputAndOutput => "input",
            Self::Terminal => "terminal",
        }
    }

    /// Parses a value returned by [`Self::as_arg`].
    pub fn from_arg(arg: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|streams| streams.as_arg() == arg)
    }
}

/// Host devices available to a container in addition to the default devices.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Devices {
    /// All host devices, created in the container's `/dev`, plus nodes for the listed devices.
    All(Vec<Device>),
    /// The listed devices, which are created in the container, plus any devices that match a rule.
    Some(Vec<Device>, Vec<DeviceRule>),
}

impl Default for Devices {
    fn default() -> Self {
        Self::Some(Vec::new(), Vec::new())
    }
}

impl Plan {
    /// Returns the source directories of bind mounts with shared propagation.
    pub fn shared_mount_sources(&self) -> impl Iterator<Item = PathBuf> {
        self.mounts.iter().filter_map(|mount| match mount {
            PlanMount::Bind { source, propagation, options, .. } if propagation.is_shared() => {
                Some(options.full_path(source))
            }
            _ => None,
        })
    }

    /// Returns the host ID for a container ID. The result is the invalid ID `u32::MAX` if `id` is
    /// not mapped.
    pub fn to_host_id(&self, kind: IdKind, id: u32) -> u32 {
        let Some(map) = &self.id_map else { return id };
        map.to_host(kind, id).unwrap_or(u32::MAX)
    }

    /// Like [`Self::to_host_id`], for a UID and a GID.
    pub fn to_host_owner(&self, uid: u32, gid: u32) -> (u32, u32) {
        (self.to_host_id(IdKind::User, uid), self.to_host_id(IdKind::Group, gid))
    }

    /// Returns the complete environment for the container's processes.
    pub fn environment(&self) -> Vec<String> {
        let names: Vec<&str> = self.env.iter().map(|entry| variable_name(entry)).collect();
        let added = self.run_env.iter().filter(|entry| !names.contains(&variable_name(entry)));
        self.env.iter().chain(added).cloned().collect()
    }
}

/// Returns the name in `NAME=value`.
fn variable_name(entry: &str) -> &str {
    entry.split('=').next().unwrap_or_default()
}

/// Seccomp filter for the container's processes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum SeccompFilter {
    /// Default filter, derived from the container's capabilities.
    #[default]
    Default,
    None,
    /// Named profile in [`Plan::seccomp_dir`].
    Custom(String),
}

/// Host file or directory that is hidden by an empty mount because a bind mount would expose it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MaskedPath {
    pub target: PathBuf,
}

/// Mount with a resolved, existing source.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum PlanMount {
    Bind {
        source: PathBuf,
        target: PathBuf,
        read_only: bool,
        propagation: Propagation,
        recursive: bool,
        /// Whether to populate an empty source with the image's files at the target path.
        copy_up: bool,
        /// Volume name, for volume mounts.
        volume: Option<String>,
        /// Additional `MOUNT_ATTR_…` flags, excluding the read-only flag.
        flags: u64,
        #[serde(default)]
        options: BindOptions,
    },
    Tmpfs {
        target: PathBuf,
        size: Option<u64>,
        mode: u32,
        options: Vec<String>,
    },
}

/// Optional settings of a [`PlanMount::Bind`].
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct BindOptions {
    /// Path to mount, which must resolve beneath the source. If empty, the source itself is
    /// mounted.
    pub subpath: PathBuf,
    /// Whether a missing source is created as a directory.
    pub create_source: bool,
    /// Whether the submounts of a read-only mount remain writable.
    pub writable_submounts: bool,
    /// Whether the engine added this mount as a part of another mount.
    pub is_implicit: bool,
    /// Image that the shim mounts on the source first.
    pub image: Option<MountedImage>,
}

impl BindOptions {
    /// Appends the subpath to `source`. Opening the result follows untrusted symlinks.
    pub fn full_path(&self, source: &Path) -> PathBuf {
        source.components().chain(self.subpath.components()).collect()
    }
}

/// The image of an image mount.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct MountedImage {
    pub id: String,
    /// Layer directories, base layer first.
    pub layers: Vec<PathBuf>,
}

impl PlanMount {
    /// Returns the image, for image mounts.
    pub fn image(&self) -> Option<&MountedImage> {
        match self {
            Self::Bind { options, .. } => options.image.as_ref(),
            Self::Tmpfs { .. } => None,
        }
    }

    /// Returns the mount point inside the container.
    pub fn target(&self) -> &PathBuf {
        match self {
            Self::Bind { target, .. } | Self::Tmpfs { target, .. } => target,
        }
    }

    /// Returns whether mounts below this one propagate to the host.
    pub fn is_shared(&self) -> bool {
        matches!(self, Self::Bind { propagation, .. } if propagation.is_shared())
    }

    /// Returns the volume name, for volume mounts.
    pub fn volume(&self) -> Option<&String> {
        match self {
            Self::Bind { volume, .. } => volume.as_ref(),
            Self::Tmpfs { .. } => None,
        }
    }
}

/// Marker sent on the shim's stdin instead of EOF to cancel creation when the container's
/// prerequisites cannot be set up.
pub const CANCEL_MARKER: &[u8] = b"canceled\n";

/// Header that precedes the `len` bytes of a secret or config on the shim's stdin.
#[derive(Debug, Serialize, Deserialize)]
pub struct FileHeader {
    pub target: PathBuf,
    pub uid: u32,
    pub gid: u32,
    pub mode: u32,
    pub len: usize,
}

/// Error code for failures caused by the container's user namespace.
pub const USERNS_ERROR_CODE: i32 = -1;

/// Setup result that the shim writes to stdout.
#[derive(Debug, Serialize, Deserialize)]
pub enum SetupReport {
    Created {
        pid: i32,
    },
    /// Setup failed. `code` is 126 or 127 if the command cannot be executed, [`USERNS_ERROR_CODE`]
    /// for user namespace errors, and 0 otherwise.
    Failed {
        message: String,
        code: i32,
    },
}

/// File names shared by the engine and the shim, relative to the run or persistent directory.
pub mod file {
    /// Exists in the run directory while the container is frozen for the copy of a volume.
    pub const PAUSE_MARKER: &str = "paused-for-volume";
    /// Shim socket, in the run directory.
    pub const SOCKET: &str = "shim.sock";
    /// Start time of the container, in the run directory. Exists only after the container has
    /// started.
    pub const STARTED: &str = "started";
    /// PID of the main process, in the run directory.
    pub const PID: &str = "pid";
    /// Container plan, in the persistent directory.
    pub const PLAN: &str = "plan.json";
    /// Exit status, in the persistent directory. Written once, atomically.
    pub const EXIT: &str = "exit.json";
    /// Engine's container record, in the persistent directory.
    pub const RECORD: &str = "record.json";
    /// Names of the anonymous volumes created along with the container, in the persistent
    /// directory.
    pub const VOLUMES: &str = "volumes";
    /// Log segments, in the persistent directory.
    pub const LOG: &str = "log";
}

/// Name of a volume's data directory or mount point.
pub const VOLUME_DATA_DIR: &str = "_data";
