//! Mount JSON, which services and standalone containers share.

use swarm_api as api;
use swarm_api::container::mount::Type;

use crate::is_zero;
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
        bind_options: Option<BindOptions> [omitempty],
        volume_options: Option<VolumeOptions> [omitempty],
        tmpfs_options: Option<TmpfsOptions> [omitempty],
        image_options: Option<ImageOptions> [omitempty],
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
        driver_config: Option<VolumeDriver> [omitempty],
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
        let mut volume_options = unless_empty(VolumeOptions {
            no_copy: mount.volume_nocopy,
            labels: mount.volume_labels,
            subpath: mount.volume_subpath,
            driver_config: unless_empty(VolumeDriver {
                name: mount.volume_driver,
                options: mount.volume_driver_opts,
            }),
        });
        if let Some(options) = &mut volume_options {
            options.driver_config.get_or_insert_default();
        }

        Self {
            r#type: api.r#type().name().into(),
            source: mount.source,
            target: mount.target,
            read_only: mount.read_only,
            bind_options: unless_empty(BindOptions {
                propagation: mount.bind_propagation,
                non_recursive: mount.bind_nonrecursive,
                create_mountpoint: mount.bind_create_source,
                read_only_non_recursive: mount.bind_read_only_nonrecursive,
                read_only_force_recursive: mount.bind_read_only_force_recursive,
            }),
            volume_options,
            tmpfs_options: unless_empty(TmpfsOptions {
                size_bytes: mount.tmpfs_size_bytes,
                mode: mount.tmpfs_mode,
                options: mount.tmpfs_options.iter().map(|option| split_option(option)).collect(),
            }),
            image_options: unless_empty(ImageOptions { subpath: mount.image_subpath }),
            ..Self::default()
        }
    }

    fn into_api(self) -> Result<api::Mount> {
        let kind = match self.r#type.as_str() {
            "" => Type::Bind,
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

        let bind = self.bind_options.unwrap_or_default();
        let volume = self.volume_options.unwrap_or_default();
        let driver = volume.driver_config.unwrap_or_default();
        let tmpfs = self.tmpfs_options.unwrap_or_default();
        Ok(api::Mount {
            r#type: kind.into(),
            source: self.source,
            target: self.target,
            read_only: self.read_only,
            bind_propagation: bind.propagation,
            bind_nonrecursive: bind.non_recursive,
            bind_create_source: bind.create_mountpoint,
            bind_read_only_nonrecursive: bind.read_only_non_recursive,
            bind_read_only_force_recursive: bind.read_only_force_recursive,
            volume_subpath: volume.subpath,
            image_subpath: self.image_options.unwrap_or_default().subpath,
            volume_nocopy: volume.no_copy,
            volume_labels: volume.labels,
            volume_driver: driver.name,
            volume_driver_opts: driver.options,
            tmpfs_size_bytes: tmpfs.size_bytes,
            tmpfs_mode: tmpfs.mode,
            tmpfs_options: tmpfs.options.iter().map(|parts| parts.join("=")).collect(),
        })
    }
}

fn unless_empty<T: Default + PartialEq>(options: T) -> Option<T> {
    (!is_zero(&options)).then_some(options)
}

/// Splits `key=value` into two parts. A flag has one part.
fn split_option(option: &str) -> Vec<String> {
    option.splitn(2, '=').map(str::to_owned).collect()
}
