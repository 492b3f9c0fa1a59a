//! The parts of a container's mounts that depend on the node, and their representation in
//! responses.

use std::collections::BTreeMap;
use std::path::Path;

use swarm_api::container::docker_socket;
use swarm_docker_types::container::MountPoint;
use swarm_engine::volume::is_local_driver;
use swarm_engine::{
    ContainerState, ListedMount, Mount, MountKind, Propagation, clean_path, docker_root,
};

use super::find;
use crate::api::{Api, SystemInfo};
use crate::container_spec::VolumesFrom;
use crate::error::{Error, Result};
use crate::version::Version;

/// First API version in which a read-only bind mount also has read-only submounts.
const RECURSIVE_READ_ONLY: Version = Version::new(1, 44);

/// Completes the mounts of a create request.
pub fn resolve(
    api: &Api,
    version: Version,
    volumes_from: &VolumesFrom,
    mounts: &mut Vec<Mount>,
) -> Result<()> {
    for mount in mounts.iter_mut() {
        mount.options.writable_submounts |= version < RECURSIVE_READ_ONLY;
        require_propagation(&api.system_info().state_dir, mount)?;
        redirect_socket(api.system_info(), mount);
    }

    let mut inherited = BTreeMap::new();
    for (container, read_only) in &volumes_from.containers {
        // A missing container is not reported as 404, because clients would then pull the image.
        let container = find(api, container).map_err(|error| Error::invalid(error.message))?;
        for ListedMount { mount, .. } in container.mounts() {
            inherited.insert(mount.target.clone(), inherit(mount, *read_only));
        }
    }

    // An inherited mount replaces an anonymous volume with the same target, but no other mount.
    mounts.retain(|mount| {
        !(volumes_from.replaceable.contains(&mount.target) && inherited.contains_key(&mount.target))
    });
    for mount in mounts.iter() {
        inherited.remove(&mount.target);
    }
    mounts.extend(inherited.into_values());
    Ok(())
}

fn inherit(mut mount: Mount, force_read_only: bool) -> Mount {
    if let MountKind::Bind { read_only, .. } | MountKind::Volume { read_only, .. } = &mut mount.kind
    {
        *read_only |= force_read_only;
    }
    mount.options.mode = Some(String::new());
    mount
}

/// Makes a bind mount of the daemon's state follow the host's mounts. A private copy would keep
/// removed volumes mounted.
fn require_propagation(state_dir: &Path, mount: &mut Mount) -> Result<()> {
    let MountKind::Bind { source, propagation, .. } = &mut mount.kind else { return Ok(()) };
    if !docker_root::overlaps(source, state_dir) {
        return Ok(());
    }

    if !mount.options.has_explicit_propagation {
        *propagation = Propagation::Rslave;
    }
    if matches!(propagation, Propagation::Rslave | Propagation::Rshared) {
        return Ok(());
    }

    Err(Error::invalid(format!(
        "invalid mount config: must use either propagation mode \"rslave\" or \"rshared\" when \
         mount source is within the daemon root, daemon root: {state_dir:?}, bind mount source: \
         {source:?}, propagation: {:?}",
        propagation.as_mount_option()
    )))
}

/// Redirects a mount of Docker's socket to this daemon, unless the daemon restricts that path to
/// read-only access.
fn redirect_socket(system: &SystemInfo, mount: &mut Mount) {
    let MountKind::Bind { source, .. } = &mut mount.kind else { return };
    if !is_docker_socket(source) {
        return;
    }

    let read_only = system.read_only_sockets.iter().find(|path| is_docker_socket(path));
    let socket = read_only.unwrap_or(&system.docker_socket).clone();
    mount.options.requested_source = Some(std::mem::replace(source, socket));
    mount.options.create_source = false;
}

pub(super) fn is_docker_socket(path: &Path) -> bool {
    docker_socket::PATHS.iter().any(|known| Path::new(known) == path)
}

/// Returns the container's mount points, including volumes declared by its image.
pub fn mount_points(container: &ContainerState) -> Vec<MountPoint> {
    container.mounts().into_iter().map(mount_point).collect()
}

fn mount_point(ListedMount { mount, source }: ListedMount) -> MountPoint {
    let Mount { target, kind, options } = mount;
    let base = MountPoint {
        source: source.to_string_lossy().into_owned(),
        destination: clean_path(target).to_string_lossy().into_owned(),
        mode: options.mode.clone().unwrap_or_default(),
        ..MountPoint::default()
    };

    match kind {
        MountKind::Bind { read_only, propagation, .. } => {
            let propagation = propagation.as_mount_option().into();
            MountPoint { kind: "bind".into(), writable: !read_only, propagation, ..base }
        }
        MountKind::Volume { name, read_only, driver, .. } => {
            let default_mode = if is_local_driver(&driver) { "z" } else { "" };
            let mode = options.mode.unwrap_or_else(|| default_mode.into());
            MountPoint { kind: "volume".into(), name, driver, mode, writable: !read_only, ..base }
        }
        MountKind::Tmpfs { options, .. } => {
            let writable = !options.iter().any(|option| option == "ro");
            MountPoint { kind: "tmpfs".into(), writable, ..base }
        }
        MountKind::Image { reference } => {
            let propagation = Propagation::Rprivate.as_mount_option().into();
            MountPoint { kind: "image".into(), name: reference, propagation, ..base }
        }
    }
}
