//! The mounts of a container specification.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use swarm_shim::spec::Propagation;

/// A mount and its path in the container.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Mount {
    pub target: PathBuf,
    pub kind: MountKind,
    #[serde(default)]
    pub options: MountOptions,
}

impl Mount {
    /// Creates a mount with the default options.
    pub fn new(target: impl Into<PathBuf>, kind: MountKind) -> Self {
        Self { target: target.into(), kind, options: MountOptions::default() }
    }
}

/// Optional settings of a mount.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MountOptions {
    /// Relative path of the file or directory to mount from a volume, an image or a host directory.
    /// It cannot lead out of that source. If empty, the root is mounted.
    pub subpath: PathBuf,
    /// Creates a missing bind source as a directory.
    pub create_source: bool,
    /// Keeps the submounts of a read-only bind mount writable.
    pub writable_submounts: bool,
    /// Whether the user specified the propagation of a bind mount. Otherwise the default depends on
    /// the source.
    pub has_explicit_propagation: bool,
    /// Marks a named volume as the anonymous volume of another container, which is removed with its
    /// last container.
    pub is_anonymous: bool,
    /// The bind source that the user specified, if the container's owner has replaced it.
    pub requested_source: Option<PathBuf>,
    /// The options of a `SOURCE:TARGET:OPTIONS` mount. Only used for display.
    pub mode: Option<String>,
    /// Omits the mount from [`crate::ContainerState::mounts`].
    pub is_unlisted: bool,
}

/// Identity of a copy of a managed volume.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct CopyId {
    pub volume_id: String,
    pub generation: u64,
}

/// The source of a mount.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum MountKind {
    /// An existing path on the node.
    Bind { source: PathBuf, read_only: bool, propagation: Propagation, recursive: bool },
    /// A volume, created if missing. An empty volume is populated from the image unless `nocopy` is
    /// set.
    Volume {
        name: String,
        read_only: bool,
        nocopy: bool,
        labels: BTreeMap<String, String>,
        /// `local` or the name of a plugin. If empty, an existing volume may have any driver, and a
        /// new one is local.
        #[serde(default)]
        driver: String,
        /// Driver options. The local driver accepts `type`, `o` and `device`, for a volume with
        /// external storage.
        options: BTreeMap<String, String>,
    },
    /// A tmpfs. `size` is in bytes, and `mode` defaults to 1777 (octal).
    Tmpfs {
        size: Option<u64>,
        mode: Option<u32>,
        /// Options in mount(8) syntax, such as `exec` or `uid=1000`.
        options: Vec<String>,
    },
    /// The read-only filesystem of an image in the store.
    Image { reference: String },
}

impl MountKind {
    /// Returns a new anonymous volume of `driver`.
    pub fn anonymous_volume(driver: &str) -> Self {
        Self::Volume {
            name: String::new(),
            read_only: false,
            nocopy: false,
            labels: BTreeMap::new(),
            driver: driver.to_owned(),
            options: BTreeMap::new(),
        }
    }
}
