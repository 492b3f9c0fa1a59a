//! Parses container mounts: volumes, bind mounts and tmpfs.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use serde_json::Value;
use swarm_api::mount::Type;
use swarm_docker_types::spec;
use swarm_engine::{ContainerSpec, Mount, MountKind, Propagation};

use crate::error::{Error, Result};
use crate::fields::Fields;

/// Parses all mounts into `spec`. Returns the `VolumesFrom` containers, each with a read-only flag.
pub(super) fn parse(
    body: &mut Fields,
    host_config: &mut Fields,
    spec: &mut ContainerSpec,
) -> Result<Vec<(String, bool)>> {
    // As in Docker, this driver does not apply to `Mounts`.
    spec.volume_driver = host_config.string("VolumeDriver")?;
    for bind in host_config.strings("Binds")? {
        spec.mounts.push(parse_bind(&bind, &spec.volume_driver)?);
    }
    for fields in host_config.objects("Mounts")? {
        spec.mounts.push(parse_mount(fields)?);
    }
    for (target, options) in host_config.string_map("Tmpfs")? {
        spec.mounts.push(Mount { target: target.into(), kind: parse_tmpfs(&options)? });
    }
    // Use a set, because a request may contain hundreds of thousands of volumes.
    let mut targets: BTreeSet<PathBuf> =
        spec.mounts.iter().map(|mount| mount.target.clone()).collect();
    for (target, _) in body.named_objects("Volumes")? {
        let target = PathBuf::from(target);
        if targets.insert(target.clone()) {
            spec.mounts
                .push(Mount { target, kind: volume_mount("", &spec.volume_driver, false, false) });
        }
    }
    if let Some(target) = find_duplicate_target(&spec.mounts) {
        return Err(Error::invalid(format!("Duplicate mount point: {}", target.display())));
    }
    host_config.strings("VolumesFrom")?.iter().map(|from| parse_volumes_from(from)).collect()
}

/// Returns the `Binds` source directories that do not exist yet. `Mounts` is not included, because its sources must
/// already exist.
pub(super) fn missing_bind_sources(host_config: &Fields) -> Vec<PathBuf> {
    let binds = host_config.peek("Binds").and_then(Value::as_array).into_iter().flatten();
    let sources = binds.filter_map(|bind| bind.as_str()?.split_once(':').map(|(source, _)| source));
    let paths = sources.filter(|source| source.starts_with('/')).map(PathBuf::from);
    paths.filter(|path| !path.exists()).collect()
}

fn find_duplicate_target(mounts: &[Mount]) -> Option<&Path> {
    let mut seen = BTreeSet::new();
    mounts.iter().map(|mount| mount.target.as_path()).find(|target| !seen.insert(*target))
}

/// Parses `CONTAINER[:ro|rw]`.
fn parse_volumes_from(text: &str) -> Result<(String, bool)> {
    match text.split_once(':') {
        None => Ok((text.to_owned(), false)),
        Some((container, "ro")) => Ok((container.to_owned(), true)),
        Some((container, "rw" | "z" | "Z")) => Ok((container.to_owned(), false)),
        Some((_, mode)) => Err(Error::invalid(format!("invalid mode for volumes-from: {mode}"))),
    }
}

fn volume_mount(name: &str, driver: &str, read_only: bool, nocopy: bool) -> MountKind {
    let empty = BTreeMap::new;
    MountKind::Volume {
        name: name.to_owned(),
        read_only,
        nocopy,
        labels: empty(),
        driver: driver.to_owned(),
        options: empty(),
    }
}

/// Parses `[SOURCE:]TARGET[:OPTIONS]`. A source that starts with a slash is a host path; any other source is a
/// volume name.
fn parse_bind(text: &str, volume_driver: &str) -> Result<Mount> {
    let invalid =
        |detail: &str| Error::invalid(format!("invalid volume specification: '{text}'{detail}"));
    let parts: Vec<&str> = text.split(':').collect();
    let (source, target, options) = match parts[..] {
        [target] => ("", target, ""),
        [source, target] => (source, target, ""),
        [source, target, options] => (source, target, options),
        _ => return Err(invalid("")),
    };
    if !target.starts_with('/') {
        return Err(invalid(
            ": invalid mount config for type \"bind\": invalid mount path: mount \
                            path must be absolute",
        ));
    }
    let (mut read_only, mut nocopy, mut propagation) = (false, false, None);
    for option in options.split(',').filter(|option| !option.is_empty()) {
        match option {
            "ro" => read_only = true,
            // Ignore SELinux relabeling, which is not supported, and options that have no effect.
            "rw" | "z" | "Z" | "consistent" | "cached" | "delegated" => {}
            "nocopy" => nocopy = true,
            name => propagation = Some(parse_propagation(name).ok_or_else(|| invalid(""))?),
        }
    }
    let target = PathBuf::from(target);
    if !source.starts_with('/') {
        return Ok(Mount { target, kind: volume_mount(source, volume_driver, read_only, nocopy) });
    }
    let kind = MountKind::Bind {
        source: source.into(),
        read_only,
        propagation: propagation.unwrap_or_default(),
        recursive: true,
    };
    Ok(Mount { target, kind })
}

fn parse_propagation(name: &str) -> Option<Propagation> {
    use Propagation::{Private, Rprivate, Rshared, Rslave, Shared, Slave};
    let modes = [Private, Rprivate, Rshared, Rslave, Shared, Slave];
    modes.into_iter().find(|propagation| propagation.as_mount_option() == name)
}

fn parse_mount(fields: Fields) -> Result<Mount> {
    let mount = fields.convert::<spec::mount::Mount>()?;
    if !mount.target.starts_with('/') {
        let message = "invalid mount config: mount path must be absolute";
        return Err(Error::invalid(message));
    }
    let kind = match mount.r#type() {
        Type::Bind => {
            let name = &mount.bind_propagation;
            let propagation = if name.is_empty() { Some(Propagation::default()) } else { None };
            MountKind::Bind {
                source: mount.source.clone().into(),
                read_only: mount.read_only,
                propagation: propagation
                    .or_else(|| parse_propagation(name))
                    .ok_or_else(|| Error::invalid(format!("invalid propagation mode: {name}")))?,
                recursive: !mount.bind_nonrecursive,
            }
        }
        Type::Volume => MountKind::Volume {
            name: mount.source.clone(),
            read_only: mount.read_only,
            nocopy: mount.volume_nocopy,
            labels: mount.volume_labels.clone(),
            driver: mount.volume_driver.clone(),
            options: mount.volume_driver_opts.clone(),
        },
        Type::Tmpfs => MountKind::Tmpfs {
            size: u64::try_from(mount.tmpfs_size_bytes).ok().filter(|size| *size > 0),
            mode: Some(mount.tmpfs_mode).filter(|mode| *mode > 0),
            options: mount.tmpfs_options.clone(),
        },
    };
    Ok(Mount { target: mount.target.into(), kind })
}

/// Parses tmpfs options in mount(8) syntax.
fn parse_tmpfs(text: &str) -> Result<MountKind> {
    let (mut size, mut mode, mut options) = (None, None, Vec::new());
    for option in text.split(',').filter(|option| !option.is_empty()) {
        let invalid = || Error::invalid(format!("invalid tmpfs option \"{option}\""));
        match option.split_once('=') {
            Some(("size", value)) => {
                let bytes = swarm_api::size::parse_ram(value).map_err(|_| invalid())?;
                size = Some(u64::try_from(bytes).map_err(|_| invalid())?);
            }
            Some(("mode", value)) => {
                mode = Some(u32::from_str_radix(value, 8).map_err(|_| invalid())?);
            }
            // These options are already the defaults.
            None if ["rw", "noexec", "nosuid", "nodev"].contains(&option) => {}
            _ => options.push(option.to_owned()),
        }
    }
    Ok(MountKind::Tmpfs { size, mode, options })
}
