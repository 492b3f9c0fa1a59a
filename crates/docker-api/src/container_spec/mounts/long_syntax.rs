//! Parses the entries of `Mounts`.

use swarm_docker_types::spec::mount as docker;
use swarm_docker_types::wire::Mirror;
use swarm_engine::{Mount, MountKind, MountOptions, Propagation};
use swarm_spec::mount::{check_options, check_subpath, check_tmpfs_option};

use super::{InvalidMount, parse_absolute, parse_target};
use crate::error::{Error, Result};

/// Parses and validates a mount.
pub(super) fn parse(mount: &docker::Mount) -> Result<Mount> {
    convert(mount.clone()).map_err(|reason| {
        Error::invalid(format!("invalid mount config for type {:?}: {reason}", mount.r#type))
    })
}

fn convert(mount: docker::Mount) -> Result<Mount, InvalidMount> {
    if mount.target.is_empty() {
        return Err(InvalidMount::EmptyField("Target"));
    }
    let target = parse_target(&mount.target)?;

    for (field, is_present, mount_type) in [
        ("BindOptions", mount.bind_options.is_some(), "bind"),
        ("VolumeOptions", mount.volume_options.is_some(), "volume"),
        ("ImageOptions", mount.image_options.is_some(), "image"),
    ] {
        if is_present && mount_type != mount.r#type {
            return Err(InvalidMount::UnexpectedField(field));
        }
    }

    let (kind, options) = parse_source(mount)?;
    Ok(Mount { target, kind, options })
}

fn parse_source(mount: docker::Mount) -> Result<(MountKind, MountOptions), InvalidMount> {
    let has_source = !mount.source.is_empty();

    match mount.r#type.as_str() {
        "bind" | "image" if !has_source => Err(InvalidMount::EmptyField("Source")),
        "tmpfs" if has_source => Err(InvalidMount::UnexpectedField("Source")),
        "volume" if !has_source && mount.read_only => Err(InvalidMount::ReadOnlyAnonymousVolume),
        "bind" => bind(&to_api(mount)?),
        "volume" => Ok(volume(to_api(mount)?)),
        "tmpfs" => Ok((tmpfs(to_api(mount)?)?, MountOptions::default())),
        "image" => {
            let subpath = mount.image_options.unwrap_or_default().subpath;
            check_subpath(&subpath)?;
            let options = MountOptions { subpath: subpath.into(), ..MountOptions::default() };
            Ok((MountKind::Image { reference: mount.source }, options))
        }
        _ => Err(InvalidMount::UnknownType),
    }
}

/// Converts a mount to the type that services use, and validates its options like theirs.
fn to_api(mount: docker::Mount) -> Result<swarm_api::Mount, InvalidMount> {
    // Docker ignores the consistency of a container's mounts.
    let mount = docker::Mount { consistency: String::new(), ..mount }.into_api()?;
    check_options(&mount)?;
    Ok(mount)
}

fn bind(mount: &swarm_api::Mount) -> Result<(MountKind, MountOptions), InvalidMount> {
    let propagation = match mount.bind_propagation.as_str() {
        "" => Propagation::default(),
        name => Propagation::from_mount_option(name)
            .ok_or_else(|| InvalidMount::Propagation(name.to_owned()))?,
    };

    let kind = MountKind::Bind {
        source: parse_absolute(&mount.source)?,
        read_only: mount.read_only,
        propagation,
        recursive: !mount.bind_nonrecursive,
    };
    let options = MountOptions {
        create_source: mount.bind_create_source,
        writable_submounts: mount.bind_read_only_nonrecursive,
        has_explicit_propagation: !mount.bind_propagation.is_empty(),
        ..MountOptions::default()
    };
    Ok((kind, options))
}

fn volume(mount: swarm_api::Mount) -> (MountKind, MountOptions) {
    let kind = MountKind::Volume {
        name: mount.source,
        read_only: mount.read_only,
        nocopy: mount.volume_nocopy,
        labels: mount.volume_labels,
        driver: mount.volume_driver,
        options: mount.volume_driver_opts,
    };
    (kind, MountOptions { subpath: mount.volume_subpath.into(), ..MountOptions::default() })
}

fn tmpfs(mount: swarm_api::Mount) -> Result<MountKind, InvalidMount> {
    let mut options = mount.tmpfs_options;
    if let Some(option) = options.iter().find(|option| check_tmpfs_option(option).is_err()) {
        return Err(InvalidMount::TmpfsOption(option.clone()));
    }
    if mount.read_only {
        options.push("ro".to_owned());
    }

    Ok(MountKind::Tmpfs {
        size: u64::try_from(mount.tmpfs_size_bytes).ok().filter(|size| *size > 0),
        mode: Some(mount.tmpfs_mode).filter(|mode| *mode > 0),
        options,
    })
}
