//! Parses container mounts: volumes, bind mounts, images and tmpfs.

mod long_syntax;
mod short_syntax;

use std::collections::BTreeSet;
use std::path::PathBuf;

use swarm_docker_types::container::{ContainerConfig, HostConfig};
use swarm_docker_types::wire::decode::DecodeError;
use swarm_engine::{ContainerSpec, Mount, MountKind, MountOptions, clean_path, mount_flags};
use swarm_spec::mount::MountError;

use crate::error::{Error, Result};

/// The reason why a mount is invalid. The messages are Docker's.
#[derive(Debug, thiserror::Error)]
enum InvalidMount {
    #[error("invalid specification: destination can't be '/'")]
    TargetIsRoot,
    #[error("invalid mount path: '{0}' mount path must be absolute")]
    RelativePath(String),
    #[error("field {0} must not be empty")]
    EmptyField(&'static str),
    #[error("field {0} must not be specified")]
    UnexpectedField(&'static str),
    #[error("must not set ReadOnly mode when using anonymous volumes")]
    ReadOnlyAnonymousVolume,
    #[error("mount type unknown")]
    UnknownType,
    #[error("invalid propagation mode: {0}")]
    Propagation(String),
    #[error("invalid option: {0}")]
    TmpfsOption(String),
    #[error(transparent)]
    Decode(#[from] DecodeError),
    #[error(transparent)]
    Options(#[from] MountError),
}

impl From<InvalidMount> for Error {
    fn from(error: InvalidMount) -> Self {
        Self::invalid(error.to_string())
    }
}

/// The mounts that a container inherits from other containers.
#[derive(Debug, Default)]
pub struct VolumesFrom {
    /// The containers, each with a read-only flag. Later ones take precedence.
    pub containers: Vec<(String, bool)>,
    /// Targets of the anonymous volumes in `Config.Volumes`, which inherited mounts replace.
    pub replaceable: BTreeSet<PathBuf>,
}

/// Parses all mounts into `spec`.
pub(super) fn parse(
    config: &ContainerConfig,
    host_config: &HostConfig,
    spec: &mut ContainerSpec,
) -> Result<VolumesFrom> {
    // As in Docker, this driver does not apply to `Mounts`.
    spec.volume_driver.clone_from(&host_config.volume_driver);
    for bind in host_config.binds.iter().flatten() {
        spec.mounts.push(short_syntax::parse(bind, &spec.volume_driver)?);
    }

    let mut tmpfs_targets = BTreeSet::new();
    for (target, options) in &host_config.tmpfs {
        let mount = parse_tmpfs(target, options)?;
        tmpfs_targets.insert(mount.target.clone());
        spec.mounts.push(mount);
    }

    for requested in &host_config.mounts {
        let mount = long_syntax::parse(requested)?;
        // An entry of `Tmpfs` takes precedence.
        if !tmpfs_targets.contains(&mount.target) {
            spec.mounts.push(mount);
        }
    }

    // Use a set, because a request may contain hundreds of thousands of volumes.
    let mut targets = BTreeSet::new();
    for mount in &spec.mounts {
        if !targets.insert(mount.target.clone()) {
            let message = format!("Duplicate mount point: {}", mount.target.display());
            return Err(Error::invalid(message));
        }
    }

    // Entries of `Config.Volumes` become anonymous volumes, unless their target is already in use.
    let mut replaceable = BTreeSet::new();
    for (target, _) in config.volumes.iter().flatten() {
        let target = parse_target(&format!("/{target}"))?;
        if !targets.contains(&target) && replaceable.insert(target.clone()) {
            let options = MountOptions { mode: Some(String::new()), ..MountOptions::default() };
            let kind = MountKind::anonymous_volume(&spec.volume_driver);
            spec.mounts.push(Mount { target, kind, options });
        }
    }

    let containers = host_config.volumes_from.iter().flatten();
    let containers = containers.map(|text| short_syntax::parse_volumes_from(text));
    Ok(VolumesFrom { containers: containers.collect::<Result<_>>()?, replaceable })
}

/// Validates and cleans a mount target.
fn parse_target(target: &str) -> Result<PathBuf, InvalidMount> {
    let path = parse_absolute(target)?;
    if path.parent().is_none() {
        return Err(InvalidMount::TargetIsRoot);
    }
    Ok(path)
}

fn parse_absolute(path: &str) -> Result<PathBuf, InvalidMount> {
    if path.starts_with('/') {
        return Ok(clean_path(path));
    }
    Err(InvalidMount::RelativePath(path.to_owned()))
}

/// Parses an entry of `Tmpfs`, whose options are in mount(8) syntax.
fn parse_tmpfs(target: &str, text: &str) -> Result<Mount> {
    let target = parse_target(target)?;

    let options: Vec<String> =
        text.split(',').filter(|option| !option.is_empty()).map(str::to_owned).collect();
    if let Some(option) = options.iter().find(|option| !mount_flags::is_tmpfs_option(option)) {
        return Err(Error::invalid(format!("invalid tmpfs option \"{option}\"")));
    }

    let kind = MountKind::Tmpfs { size: None, mode: None, options };
    Ok(Mount { target, kind, options: MountOptions { is_unlisted: true, ..Default::default() } })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn parse_mounts(host_config: &Value) -> Result<Vec<Mount>> {
        let host_config: HostConfig = serde_json::from_value(host_config.clone()).unwrap();
        let mut spec = ContainerSpec::default();
        parse(&ContainerConfig::default(), &host_config, &mut spec).map(|_| spec.mounts)
    }

    #[test]
    fn invalid_mounts_have_docker_messages() {
        let mount = |mount: Value| json!({ "Mounts": [mount] });
        for (host_config, expected) in [
            (json!({"Tmpfs": {"//": ""}}), "destination can't be '/'"),
            (json!({"Tmpfs": {"a": ""}}), "mount path must be absolute"),
            (json!({"Tmpfs": {"/a": "fast"}}), "invalid tmpfs option"),
            (json!({"Binds": ["v:/a/", "/b:/x/../a"]}), "Duplicate mount point: /a"),
            (json!({"Binds": ["v:/a:shared"]}), "field BindOptions must not be specified"),
            (json!({"Binds": ["/b:/a:nocopy"]}), "field VolumeOptions must not be specified"),
            (json!({"Binds": ["v:/a:ro,rw"]}), "invalid mode: ro,rw"),
            (json!({"Binds": ["/a:ro"]}), "invalid volume specification: '/a:ro'"),
            (json!({"VolumesFrom": ["c:nocopy"]}), "invalid mode: nocopy"),
            (mount(json!({"Type": "other", "Target": "/a"})), "mount type unknown"),
            (mount(json!({"Type": "bind"})), "field Target must not be empty"),
            (mount(json!({"Type": "bind", "Target": "/a"})), "field Source must not be empty"),
            (
                mount(json!({"Type": "tmpfs", "Source": "/b", "Target": "/a"})),
                "field Source must not be specified",
            ),
        ] {
            let error = parse_mounts(&host_config).unwrap_err();
            assert!(error.message.contains(expected), "{host_config}: {error}");
        }
    }
}
