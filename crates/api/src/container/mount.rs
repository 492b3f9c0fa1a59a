//! Accessors for mounts. `swarm-spec` parses and validates them.

/// Mount type, re-exported because this module shadows the generated `mount` module.
pub use crate::generated::mount::Type;
use crate::generated::{ContainerSpec, Mount};

/// Volume label that says how the replicas of a service use the volume.
pub const SHARING_LABEL: &str = "swarm.sharing";

/// A value of [`SHARING_LABEL`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Sharing {
    /// All replicas write to one managed volume at the same time.
    All,
    /// One replica at a time writes to one managed volume, and the others wait.
    OneWriter,
    /// Each node has a separate, unmanaged volume, and runs at most one replica.
    PerNode,
}

impl Sharing {
    /// Returns the value of the mount's label, or `None` if the label is missing or invalid.
    pub fn of(mount: &Mount) -> Option<Self> {
        match mount.volume_labels.get(SHARING_LABEL)?.as_str() {
            "all" => Some(Self::All),
            "onewriter" => Some(Self::OneWriter),
            "per-node" => Some(Self::PerNode),
            _ => None,
        }
    }
}

impl Type {
    /// Returns the name of the type in `--mount` values and Compose files.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Volume => "volume",
            Self::Bind => "bind",
            Self::Tmpfs => "tmpfs",
            Self::Image => "image",
        }
    }
}

impl ContainerSpec {
    /// Returns the references of the image mounts.
    pub fn mounted_images(&self) -> impl Iterator<Item = &str> {
        let mounts = self.mounts.iter().filter(|mount| mount.r#type() == Type::Image);
        mounts.map(|mount| mount.source.as_str())
    }

    /// Returns the references of all images that the container needs, starting with its own.
    pub fn images(&self) -> impl Iterator<Item = &str> {
        std::iter::once(self.image.as_str()).chain(self.mounted_images())
    }
}

/// Returns whether `mount` writes to a volume that allows only one writing task on each node.
pub fn is_exclusive_writer(mount: &Mount) -> bool {
    mount.r#type() == Type::Volume
        && !mount.read_only
        && matches!(Sharing::of(mount), Some(Sharing::OneWriter | Sharing::PerNode))
}

/// Returns whether `driver` is the built-in volume driver rather than a plugin.
pub fn is_local_driver(driver: &str) -> bool {
    matches!(driver, "" | "local")
}
