//! The plan of a container: its specification and image combined, with all defaults filled in.
//!
//! The engine writes the plan, and the shim carries it out. Secrets are not part of it.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use crate::spec::{Device, DeviceRule, NetworkMode, Propagation, Resources, Sharing, Ulimit};
use crate::wire::TerminalSize;

/// What the shim sets up.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Plan {
    pub id: String,
    /// The name for messages.
    pub name: String,
    /// The image's layers, lowest first.
    pub layers: Vec<PathBuf>,
    /// The container's persistent directory: `upper`, `work`, `hosts`, `hostname`, `resolv.conf`.
    pub dir: PathBuf,
    /// The folder of the users' seccomp profiles.
    pub seccomp_dir: PathBuf,
    /// The container's cgroup, as an absolute path within each hierarchy.
    pub cgroup: String,
    pub args: Vec<String>,
    pub env: Vec<String>,
    /// Variables that it has for this run alone, where there is none by the same name in `env`.
    #[serde(default)]
    pub run_env: Vec<String>,
    pub workdir: String,
    pub user: String,
    pub groups: Vec<String>,
    pub hostname: String,
    pub domainname: Option<String>,
    pub mounts: Vec<PlanMount>,
    /// Where binds would show what the container does not get.
    #[serde(default)]
    pub masked_paths: Vec<MaskedPath>,
    pub network: NetworkMode,
    #[serde(default)]
    pub pid: Sharing,
    #[serde(default)]
    pub ipc: Sharing,
    #[serde(default)]
    pub uts: Sharing,
    #[serde(default)]
    pub cgroup_namespace: Sharing,
    pub resources: Resources,
    /// The names (`CAP_…`) of the capabilities that the container keeps.
    pub capabilities: Vec<String>,
    pub ulimits: Vec<Ulimit>,
    pub sysctls: BTreeMap<String, String>,
    pub read_only: bool,
    pub init: bool,
    pub oom_score_adj: Option<i32>,
    pub no_new_privileges: bool,
    pub shm_size: u64,
    /// The host's user id for the container's root, if the container has its own user namespace.
    #[serde(default)]
    pub userns_root_id: Option<u32>,
    #[serde(default)]
    pub seccomp: SeccompFilter,
    /// The name of an AppArmor profile.
    #[serde(default)]
    pub apparmor: Option<String>,
    #[serde(default)]
    pub devices: Devices,
    /// Whether the container sees and may write the kernel's files that others do not.
    #[serde(default)]
    pub system_paths: bool,
    /// The first process's terminal, if it has one.
    #[serde(default)]
    pub terminal: Option<TerminalSize>,
    /// Whether its standard input is kept open.
    #[serde(default)]
    pub stdin: bool,
    /// Programs of the host that run while the container is made, with the moments at which they do.
    #[serde(default)]
    pub hooks: Vec<(String, Hook)>,
}

/// A program of the host that the engine runs while it makes a container, as OCI's runtimes know it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hook {
    pub path: PathBuf,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub args: Vec<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub env: Vec<String>,
    /// In seconds. By default it may take for ever.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeout: Option<u32>,
}

/// The standard streams of a container's first process. The engine tells the shim of them, which does not keep the plan.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StandardStreams {
    /// Pipes for output and errors. The input is at its end from the start.
    Output,
    /// A pipe for input too.
    Input,
    Terminal,
}

impl StandardStreams {
    const ALL: [Self; 3] = [Self::Output, Self::Input, Self::Terminal];

    pub fn from_plan(plan: &Plan) -> Self {
        match plan {
            Plan { terminal: Some(_), .. } => Self::Terminal,
            Plan { stdin: true, .. } => Self::Input,
            _ => Self::Output,
        }
    }

    /// The word on the shim's command line.
    pub fn as_arg(self) -> &'static str {
        match self {
            Self::Output => "output",
            Self::Input => "input",
            Self::Terminal => "terminal",
        }
    }

    /// The streams that the word stands for.
    pub fn from_arg(arg: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|streams| streams.as_arg() == arg)
    }
}

/// The devices of the host that a container may use, besides those that all have.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Devices {
    /// All of them. All have files in the container's `/dev`, and these have others there too.
    All(Vec<Device>),
    /// These, which have files in the container, and those that fit a rule.
    Some(Vec<Device>, Vec<DeviceRule>),
}

impl Default for Devices {
    fn default() -> Self {
        Self::Some(Vec::new(), Vec::new())
    }
}

impl Plan {
    /// Folders of the host where both see what the other one mounts.
    pub fn shared_sources(&self) -> impl Iterator<Item = &PathBuf> {
        self.mounts.iter().filter_map(|mount| match mount {
            PlanMount::Bind { source, propagation, .. } if propagation.is_shared() => Some(source),
            _ => None,
        })
    }

    /// The host's id for a user or group id of the container.
    pub fn to_host_id(&self, id: u32) -> u32 {
        self.userns_root_id.unwrap_or(0).saturating_add(id)
    }

    /// All variables of the container's processes.
    pub fn environment(&self) -> Vec<String> {
        let key = |entry: &String| entry.split('=').next().unwrap_or_default().to_owned();
        let keys: Vec<String> = self.env.iter().map(key).collect();
        let added = self.run_env.iter().filter(|entry| !keys.contains(&key(entry)));
        self.env.iter().chain(added).cloned().collect()
    }
}

/// The system call filter of the container's processes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum SeccompFilter {
    /// The engine's default filter for the container's capabilities.
    #[default]
    Default,
    None,
    /// The profile with this name in the plan's folder of profiles.
    Custom(String),
}

/// Something empty over a file or folder of the host that a bind would show.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MaskedPath {
    pub target: PathBuf,
}

/// A mount whose source exists.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum PlanMount {
    Bind {
        source: PathBuf,
        target: PathBuf,
        read_only: bool,
        propagation: Propagation,
        recursive: bool,
        /// Whether the image's files at the target are copied into the source if it is empty.
        copy_up: bool,
        /// The name of the volume that is mounted, if it is one.
        #[serde(default)]
        volume: Option<String>,
        /// Flags `MOUNT_ATTR_…` besides that for `read_only`.
        #[serde(default)]
        flags: u64,
    },
    Tmpfs {
        target: PathBuf,
        size: Option<u64>,
        mode: u32,
        #[serde(default)]
        options: Vec<String>,
    },
}

impl PlanMount {
    /// The path in the container.
    pub fn target(&self) -> &PathBuf {
        match self {
            Self::Bind { target, .. } | Self::Tmpfs { target, .. } => target,
        }
    }

    /// Returns whether mounts below this one propagate to the host.
    pub fn is_shared(&self) -> bool {
        matches!(self, Self::Bind { propagation, .. } if propagation.is_shared())
    }

    /// The name of the volume that is mounted, if it is one.
    pub fn volume(&self) -> Option<&String> {
        match self {
            Self::Bind { volume, .. } => volume.as_ref(),
            Self::Tmpfs { .. } => None,
        }
    }
}

/// Comes on the shim's standard input instead of its end if the container's surroundings cannot be had.
pub const CANCEL_MARKER: &[u8] = b"called off\n";

/// Precedes the `len` bytes of a secret or config on the shim's standard input.
#[derive(Debug, Serialize, Deserialize)]
pub struct FileHeader {
    pub target: PathBuf,
    pub uid: u32,
    pub gid: u32,
    pub mode: u32,
    pub len: usize,
}

/// The code of a failure that is caused by the container's own user namespace.
pub const USERNS_ERROR_CODE: i32 = -1;

/// The shim's report on its standard output once the container is set up or has failed.
#[derive(Debug, Serialize, Deserialize)]
pub enum Report {
    Created {
        pid: i32,
    },
    /// `code` is 126 or 127 when the command itself is at fault, [`NO_USERS`], or else 0.
    Failed {
        message: String,
        code: i32,
    },
}

/// File names shared by the engine and the shim, relative to the run or persistent directory.
pub mod file {
    /// In the run directory: the shim's socket.
    pub const SOCKET: &str = "shim.sock";
    /// In the run directory: pid of the main process, and start time once started.
    pub const STARTED: &str = "started";
    /// In the run directory: the container's main process.
    pub const PID: &str = "pid";
    /// In the persistent directory: the plan.
    pub const PLAN: &str = "plan.json";
    /// In the persistent directory: the exit status, written once, atomically.
    pub const EXIT: &str = "exit.json";
    /// In the persistent directory: the engine's record.
    pub const RECORD: &str = "record.json";
    /// In the persistent directory: the names of the volumes that were made for the container alone, while it was created.
    pub const VOLUMES: &str = "volumes";
    /// In the persistent directory: the log segments.
    pub const LOG: &str = "log";
}
