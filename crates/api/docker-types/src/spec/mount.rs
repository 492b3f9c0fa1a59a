//! Mount JSON, which services and standalone containers share.

use swarm_api as api;
use swarm_api::mount::Type;

use crate::wire::decode::{DecodeError, Result};
use crate::wire::name::{Named, choose, names};
use crate::wire::value::Unsupported;
use crate::wire::{Mirror, StringMap, objects};

names! { Type { Volume => "volume", Bind => "bind", Tmpfs => "tmpfs", Image => "image" } }

objects! {
    /// A filesystem that is mounted into a container.
    pub struct Mount {
        r#type: String,
        source: String [omitempty],
        target: String,
        read_only: bool [omitempty],
        /// Applies only to VM-based hosts. Docker on Linux ignores it too.
        consistency: String [omitempty],
        bind_options: BindOptions [omitempty],
        volume_options: VolumeOptions [omitempty],
        tmpfs_options: TmpfsOptions [omitempty],
        image_options: ImageOptions [omitempty],
        cluster_options: Unsupported [omitempty],
    }

    /// The options of a bind mount.
    pub struct BindOptions {
        propagation: String [omitempty],
        non_recursive: bool [omitempty],
        create_mountpoint: bool [omitempty],
        read_only_non_recursive: bool [omitempty],
        read_only_force_recursive: bool [omitempty],
    }

    /// The options of a volume mount.
    pub struct VolumeOptions {
        no_copy: bool [omitempty],
        labels: StringMap [omitempty],
        subpath: String [omitempty],
        /// Docker clients include this field, even if it is empty, whenever any option is set.
        driver_config: VolumeDriver,
    }

    /// The driver that creates a volume.
    pub struct VolumeDriver {
        name: String [omitempty],
        options: StringMap [omitempty],
    }

    /// The options of an image mount.
    pub struct ImageOptions {
        subpath: String [omitempty],
    }

    /// The options of a tmpfs mount.
    pub struct TmpfsOptions {
        size_bytes: i64 [omitempty],
        mode: u32 [omitempty],
        /// Each option is a key-value pair or a single flag.
        options: Vec<Vec<String>> [omitempty],
    }
}

impl Mirror for Mount {
    type Api = api::Mount;

    fn from_api(api: &api::Mount) -> Self {
        let mount = api.clone();
        Self {
            r#type: api.r#type().name().into(),
            source: mount.source,
            target: mount.target,
            read_only: mount.read_only,
            bind_options: BindOptions {
                propagation: mount.bind_propagation,
                non_recursive: mount.bind_nonrecursive,
                create_mountpoint: mount.bind_create_source,
                read_only_non_recursive: mount.bind_read_only_nonrecursive,
                read_only_force_recursive: mount.bind_read_only_force_recursive,
            },
            volume_options: VolumeOptions {
                no_copy: mount.volume_nocopy,
                labels: mount.volume_labels,
                subpath: mount.volume_subpath,
                driver_config: VolumeDriver {
                    name: mount.volume_driver,
                    options: mount.volume_driver_opts,
                },
            },
            tmpfs_options: TmpfsOptions {
                size_bytes: mount.tmpfs_size_bytes,
                mode: mount.tmpfs_mode,
                options: mount.tmpfs_options.iter().map(|option| split_option(option)).collect(),
            },
            image_options: ImageOptions { subpath: mount.image_subpath },
            ..Self::default()
        }
    }

    fn into_api(self) -> Result<api::Mount> {
        let kind = match self.r#type.as_str() {
            "" => Type::Volume,
            name @ ("cluster" | "npipe") => {
                return Err(DecodeError::Unsupported(format!("a mount of type {name}")));
            }
            name => *Type::ALL
                .iter()
                .find(|kind| kind.name() == name)
                .ok_or_else(|| DecodeError::Invalid(format!("invalid MountType: \"{name}\"")))?,
        };

        // The consistency has no effect, so it is only validated.
        let consistencies = ["default", "consistent", "cached", "delegated"].map(|name| (name, ()));
        choose("mount Consistency", &self.consistency, &consistencies)?;

        Ok(api::Mount {
            r#type: kind.into(),
            source: self.source,
            target: self.target,
            read_only: self.read_only,
            bind_propagation: self.bind_options.propagation,
            bind_nonrecursive: self.bind_options.non_recursive,
            bind_create_source: self.bind_options.create_mountpoint,
            bind_read_only_nonrecursive: self.bind_options.read_only_non_recursive,
            bind_read_only_force_recursive: self.bind_options.read_only_force_recursive,
            volume_subpath: self.volume_options.subpath,
            image_subpath: self.image_options.subpath,
            volume_nocopy: self.volume_options.no_copy,
            volume_labels: self.volume_options.labels,
            volume_driver: self.volume_options.driver_config.name,
            volume_driver_opts: self.volume_options.driver_config.options,
            tmpfs_size_bytes: self.tmpfs_options.size_bytes,
            tmpfs_mode: self.tmpfs_options.mode,
            tmpfs_options: self.tmpfs_options.options.iter().map(|parts| parts.join("=")).collect(),
        })
    }
}

/// Splits `key=value` into two parts. A flag has one part.
fn split_option(option: &str) -> Vec<String> {
    option.splitn(2, '=').map(str::to_owned).collect()
}
