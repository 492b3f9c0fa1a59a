//! Converts a plugin's config and settings to a container spec. Performs no I/O.

use std::path::{Path, PathBuf};

use swarm_docker_types::plugin::{PluginDevice, PluginMount};
use swarm_engine::{
    ContainerSpec, Device, DeviceFile, DeviceRule, Mount, MountKind, NetworkMode, Owner,
    Propagation, Rootfs, Sharing,
};
use swarm_image::excerpt;

use crate::store::{Record, Store};

/// Directory in the plugin in which it creates its socket.
pub const SOCKET_DIR: &str = "/run/docker/plugins";
const HOSTS_FILE: &str = "/etc/hosts";
const ALL_ACCESS: &str = "rwm";

/// The reason why a mount of a plugin cannot be created.
#[derive(Debug, thiserror::Error)]
pub enum MountError {
    #[error("the source of mount {} must be set to an absolute path", excerpt(.0))]
    InvalidSource(String),
    #[error(
        "mount {} has unsupported type \"{}\": expected bind",
        excerpt(.target),
        excerpt(.kind)
    )]
    UnsupportedType { target: String, kind: String },
    #[error(
        "mount {} has unsupported option \"{}\": expected bind, rbind, ro, rw or a propagation \
         mode",
        excerpt(.target),
        excerpt(.option)
    )]
    UnsupportedOption { target: String, option: String },
}

/// Options of a bind mount.
#[derive(Default)]
pub struct BindOptions {
    read_only: bool,
    recursive: bool,
    propagation: Propagation,
}

impl BindOptions {
    fn into_mount(self, source: impl Into<PathBuf>, target: &str) -> Mount {
        let Self { read_only, recursive, propagation } = self;
        let recursive = recursive || propagation.is_shared();
        let kind = MountKind::Bind { source: source.into(), read_only, propagation, recursive };
        Mount::new(target, kind)
    }
}

/// Returns the name of the plugin's container. The slash prevents conflicts with the names of other
/// containers.
pub fn container_name(record: &Record) -> String {
    format!("plugin/{}", record.id)
}

/// Returns the spec and the root filesystem of the plugin's container. As in Docker, the plugin's
/// changes to its root filesystem are permanent: its top layer is the container's writable layer.
pub fn container(record: &Record, store: &Store) -> Result<(ContainerSpec, Rootfs), MountError> {
    let config = &record.config;
    let settings = record.settings();
    let is_host_network = config.network.kind == "host";

    let mut mounts = vec![BindOptions::default().into_mount(store.socket_dir(record), SOCKET_DIR)];
    if !config.propagated_mount.is_empty() {
        let shared = BindOptions { propagation: Propagation::Rshared, ..BindOptions::default() };
        mounts.push(shared.into_mount(store.propagated_dir(record), &config.propagated_mount));
    }

    for mount in &settings.mounts {
        mounts.extend(bind_mount(mount)?);
    }
    if is_host_network && !mounts.iter().any(|mount| mount.target == Path::new(HOSTS_FILE)) {
        let read_only = BindOptions { read_only: true, ..BindOptions::default() };
        mounts.push(read_only.into_mount(HOSTS_FILE, HOSTS_FILE));
    }

    let mut device_rules = Vec::new();
    if config.linux.allow_all_devices {
        device_rules.push(DeviceRule {
            kind: 'a',
            major: None,
            minor: None,
            access: ALL_ACCESS.into(),
        });
    }

    let mut layers = store.layer_dirs(record);
    let spec = ContainerSpec {
        name: container_name(record),
        owner: Owner::Plugin,
        entrypoint: Some(config.entrypoint.clone()),
        cmd: settings.args,
        env: settings.env,
        workdir: Some(config.work_dir.clone()),
        user: Some(format!("{}:{}", config.user.uid, config.user.gid)),
        mounts,
        network: if is_host_network { NetworkMode::Host } else { NetworkMode::None },
        cap_add: config.linux.capabilities.clone(),
        devices: settings.devices.iter().filter_map(device).collect(),
        device_rules,
        pid: if config.pid_host { Sharing::Host } else { Sharing::Private },
        ipc: if config.ipc_host { Sharing::Host } else { Sharing::Private },
        writable_layer: layers.pop(),
        ..ContainerSpec::default()
    };
    Ok((spec, Rootfs { layers, ..Rootfs::default() }))
}

/// Returns `None` if the path is not set, which denotes an optional device.
fn device(device: &PluginDevice) -> Option<Device> {
    let path = device.path.as_ref().filter(|path| !path.is_empty())?;
    Some(Device {
        source: path.into(),
        target: path.into(),
        access: ALL_ACCESS.to_owned(),
        file: DeviceFile::default(),
    })
}

/// Returns `None` if the source is empty, which denotes an optional mount.
fn bind_mount(mount: &PluginMount) -> Result<Option<Mount>, MountError> {
    let target = &mount.destination;
    match mount.source.as_deref() {
        Some("") => Ok(None),
        Some(source) if source.starts_with('/') => {
            Ok(Some(bind_options(mount)?.into_mount(source, target)))
        }
        _ => Err(MountError::InvalidSource(target.clone())),
    }
}

/// Parses the type and options of a mount. Fails unless it is a bind mount.
pub fn bind_options(mount: &PluginMount) -> Result<BindOptions, MountError> {
    let target = mount.destination.clone();
    let has_bind_option = mount.options.iter().any(|option| option == "bind" || option == "rbind");
    if mount.kind != "bind" && !has_bind_option {
        return Err(MountError::UnsupportedType { target, kind: mount.kind.clone() });
    }

    let mut options = BindOptions::default();
    for option in &mount.options {
        match option.as_str() {
            "bind" => {}
            "rbind" => options.recursive = true,
            "ro" => options.read_only = true,
            "rw" => options.read_only = false,
            other => match Propagation::from_mount_option(other) {
                Some(propagation) => options.propagation = propagation,
                None => {
                    return Err(MountError::UnsupportedOption { target, option: option.clone() });
                }
            },
        }
    }
    Ok(options)
}
