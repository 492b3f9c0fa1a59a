//! Accessors for mounts. `swarm-spec` parses and validates them.

/// Mount type, re-exported because this module shadows the generated `mount` module.
pub use crate::generated::mount::Type;
use crate::generated::{ContainerSpec, Mount};

/// Volume label that sets the write sharing mode.
pub const SHARING_LABEL: &str = "swarm.sharing";
/// Allowed values of [`SHARING_LABEL`]: any number of writers, or one writer at a time. Without the
/// label, replicas can share a volume, but a stateful task does not overlap with its replacement.
pub const SHARING_MODES: [&str; 2] = ["all", "onewriter"];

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

/// Returns whether `mount` is a writable mount of a `onewriter` volume.
pub fn is_exclusive_writer(mount: &Mount) -> bool {
    let sharing = mount.volume_labels.get(SHARING_LABEL).map(String::as_str);
    mount.r#type() == Type::Volume && !mount.read_only && sharing == Some("onewriter")
}

/// Returns whether `driver` is the built-in volume driver rather than a plugin.
pub fn is_local_driver(driver: &str) -> bool {
    matches!(driver, "" | "local")
}
