//! Parses the entries of `Mounts`.

use swarm_docker_types::spec::mount as docker;
use swarm_docker_types::wire::Mirror;
use swarm_engine::{Mount, MountKind, MountOptions, Propagation};
use swarm_spec::mount::{check_options, check_subpath, check_tmpfs_option};

use super::{parse_absolute, parse_target};
use crate::error::{Error, Result};
use crate::fields::Fields;

/// The option objects that only one mount type accepts.
const OPTION_FIELDS: [(&str, &str); 3] =
    [("BindOptions", "bind"), ("VolumeOptions", "volume"), ("ImageOptions", "image")];

/// Parses and validates a mount.
pub(super) fn parse(fields: Fields) -> Result<Mount> {
    let present: Vec<_> = OPTION_FIELDS.iter().filter(|(field, _)| fields.has(field)).collect();
    let mount: docker::Mount = fields.decode()?;
    let kind = mount.r#type.clone();
    let invalid = |reason: String| {
        Error::invalid(format!("invalid mount config for type {kind:?}: {reason}"))
    };
    if mount.target.is_empty() {
        return Err(invalid("field Target must not be empty".to_owned()));
    }
    let target = parse_target(&mount.target).map_err(invalid)?;
    if let Some((field, _)) = present.iter().find(|(_, owner)| *owner != kind) {
        return Err(invalid(format!("field {field} must not be specified")));
    }
    let (kind, options) = parse_source(mount).map_err(invalid)?;
    Ok(Mount { target, kind, options })
}

fn parse_source(mount: docker::Mount) -> Result<(MountKind, MountOptions), String> {
    // Docker ignores the consistency of a container's mounts.
    let to_api = |mount| {
        let mount = docker::Mount { consistency: String::new(), ..mount }.into_api();
        let mount = mount.map_err(|error| error.to_string())?;
        check_options(&mount).map(|()| mount).map_err(|error| error.to_string())
    };
    match (mount.r#type.as_str(), mount.source.is_empty()) {
        ("bind" | "image", true) => Err("field Source must not be empty".to_owned()),
        ("tmpfs", false) => Err("field Source must not be specified".to_owned()),
        ("volume", true) if mount.read_only => {
            Err("must not set ReadOnly mode when using anonymous volumes".to_owned())
        }
        ("bind", false) => bind(&to_api(mount)?),
        ("volume", _) => Ok(volume(to_api(mount)?)),
        ("tmpfs", true) => Ok((tmpfs(to_api(mount)?)?, MountOptions::default())),
        ("image", false) => {
            let subpath = mount.image_options.subpath;
            check_subpath(&subpath).map_err(|error| error.to_string())?;
            let options = MountOptions { subpath: subpath.into(), ..MountOptions::default() };
            Ok((MountKind::Image { reference: mount.source }, options))
        }
        _ => Err("mount type unknown".to_owned()),
    }
}

fn bind(mount: &swarm_api::Mount) -> Result<(MountKind, MountOptions), String> {
    let propagation = match mount.bind_propagation.as_str() {
        "" => Propagation::default(),
        name => Propagation::from_mount_option(name)
            .ok_or_else(|| format!("invalid propagation mode: {name}"))?,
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

fn tmpfs(mount: swarm_api::Mount) -> Result<MountKind, String> {
    let mut options = mount.tmpfs_options;
    if let Some(option) = options.iter().find(|option| check_tmpfs_option(option).is_err()) {
        return Err(format!("invalid option: {option}"));
    }
    options.extend(mount.read_only.then(|| "ro".to_owned()));
    Ok(MountKind::Tmpfs {
        size: u64::try_from(mount.tmpfs_size_bytes).ok().filter(|size| *size > 0),
        mode: Some(mount.tmpfs_mode).filter(|mode| *mode > 0),
        options,
    })
}
