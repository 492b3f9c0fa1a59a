//! The data that a mount refers to, and the slots in which a service mounts it.

use std::collections::BTreeSet;
use std::fmt;
use std::path::Path;

use swarm_api::container::mount;
use swarm_api::{Mount, Service};
use swarm_raft_store::View;
use swarm_spec::volume::claim;

use crate::slot::mounts;

/// Host directories that give access to the host instead of storing data.
const SYSTEM_DIRS: [&str; 6] = ["/dev", "/etc", "/proc", "/run", "/sys", "/var/run"];
/// Endings of sockets, and of files that are configuration even if they are mounted without `:ro`.
/// Other single files can be data, such as a SQLite database or `acme.json`.
const SETTINGS_SUFFIXES: [&str; 18] = [
    ".cfg",
    ".cnf",
    ".conf",
    ".crt",
    ".env",
    ".html",
    ".ini",
    ".key",
    ".pem",
    ".properties",
    ".sh",
    ".sock",
    ".toml",
    ".txt",
    ".xml",
    ".yaml",
    ".yml",
    "Caddyfile",
];
/// Maximum number of slots to compare. One template produces the names of all slots.
const MAX_SLOTS: usize = 64;

/// Data that outlives a task.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Data {
    /// A named volume with any driver.
    Volume(String),
    /// The source of a bind mount.
    Directory(String),
    /// The anonymous volumes that the replicas have at this path in the container.
    Anonymous(String),
}

impl Data {
    /// Returns the data that `mount` refers to in a slot of the service.
    pub fn of(service: &Service, mount: &Mount, slot: u64) -> Option<Self> {
        let source = || claim::source_pattern(service, mount, slot);
        let is_tmpfs = mount.volume_driver_opts.get("type").is_some_and(|kind| kind == "tmpfs");

        match mount.r#type() {
            mount::Type::Volume if !mount.source.is_empty() && !is_tmpfs => {
                source().map(Self::Volume)
            }
            mount::Type::Bind if may_hold_data(&mount.source) => {
                source().map(|path| Self::directory(&path))
            }
            _ => None,
        }
    }

    pub(super) fn directory(path: &str) -> Self {
        Self::Directory(normalize(path))
    }

    /// Returns the name of the volume, or else the path.
    pub fn name(&self) -> &str {
        let (Self::Volume(name) | Self::Directory(name) | Self::Anonymous(name)) = self;
        name
    }
}

impl fmt::Display for Data {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Volume(name) => write!(formatter, "volume {name}"),
            Self::Directory(path) => write!(formatter, "host path {path}"),
            Self::Anonymous(path) => write!(formatter, "anonymous volume {path}"),
        }
    }
}

fn may_hold_data(source: &str) -> bool {
    let path = Path::new(source);
    let is_system = path == Path::new("/") || SYSTEM_DIRS.iter().any(|dir| path.starts_with(dir));
    !is_system && !SETTINGS_SUFFIXES.iter().any(|suffix| source.ends_with(suffix))
}

/// Removes repeated and trailing slashes.
fn normalize(path: &str) -> String {
    Path::new(path).components().collect::<std::path::PathBuf>().to_string_lossy().into_owned()
}

pub(super) fn mounts_of(service: &Service) -> &[Mount] {
    service.task_spec().map_or(&[], mounts)
}

/// Returns the writable mounts of the service, each with its data in the first slot.
pub fn written(service: &Service) -> impl Iterator<Item = (&Mount, Data)> {
    let writable = mounts_of(service).iter().filter(|mount| !mount.read_only);
    writable.filter_map(|mount| Some((mount, Data::of(service, mount, 1)?)))
}

/// Returns whether each slot of the service has other data behind `mount`.
pub(super) fn is_per_slot(service: &Service, mount: &Mount) -> bool {
    Data::of(service, mount, 1) != Data::of(service, mount, 2)
}

/// Returns the lowest slots that the service will have, and at least one. They are not always the
/// first numbers: scaling down can keep any slot.
pub(super) fn expected_slots(view: &View, service: &Service) -> BTreeSet<u64> {
    let replicas = claim::max_tasks(service).unwrap_or(1);
    let count = usize::try_from(replicas).unwrap_or(MAX_SLOTS).clamp(1, MAX_SLOTS);

    let tasks = view.tasks_by_service(service.id());
    let occupied = tasks.filter(|task| task.should_run() && task.slot != 0 && !task.canary);
    let occupied: BTreeSet<u64> = occupied.map(|task| task.slot).collect();

    let free = (1..).filter(|slot| !occupied.contains(slot));
    occupied.iter().copied().chain(free).take(count).collect()
}
