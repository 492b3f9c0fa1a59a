//! The part of the [`Isolation`] that keeps a clone from writing to any data but its own. Pure.

use std::collections::BTreeMap;
use std::path::{Component, Path};

use swarm_access::error::ApiError;
use swarm_api::container::mount::{Type, is_local_driver};
use swarm_api::stack::stack_clone::Allowance;
use swarm_api::{Mount, ServiceSpec};
use swarm_spec::volume::{policy, standby};

use super::isolation::{Isolation, Removed};
use super::rename::is_scoped;

/// Host files that need no allowance.
const TIME_ZONE_FILES: [&str; 2] = ["/etc/localtime", "/etc/timezone"];
/// Directories with sockets and devices, through which a task can write although the mount is read-only.
const CHANNEL_DIRS: [&str; 4] = ["/dev", "/proc", "/run", "/var/run"];

/// Makes the mounts of data outside the clone read-only or empty, as far as that is allowed.
pub fn isolate(
    isolation: &Isolation<'_>,
    spec: &mut ServiceSpec,
) -> Result<Vec<Removed>, ApiError> {
    let service = spec.name().to_owned();
    let container = spec.task.as_mut().and_then(|task| task.container.as_mut());

    let mut removed = Vec::new();
    for mount in container.into_iter().flat_map(|container| &mut container.mounts) {
        let is_own = is_own(mount, isolation.stack);
        if !is_own && isolation.allows(&Allowance::Empty(mount.source.clone())) {
            removed.push(Removed::always(format!("the data of {}", mount.source)));
            *mount = Mount { target: std::mem::take(&mut mount.target), ..Mount::default() };
            continue;
        }

        if !is_own {
            if let Some(reason) = obstacle(isolation, mount) {
                return Err(isolation.rejection(&service, &reason));
            }
            if !mount.read_only || mount.bind_read_only_nonrecursive {
                mount.read_only = true;
                mount.bind_read_only_nonrecursive = false;
                removed.push(Removed::always(format!("write access to {}", mount.source)));
            }
        }

        let may_back_up = is_own && isolation.allows(&Allowance::Backups);
        if !may_back_up && remove_protection(&mut mount.volume_labels) {
            removed.push(Removed::unless("backups and standby copies", &Allowance::Backups));
        }
    }
    Ok(removed)
}

/// Removes the labels that declare backups and a standby copy. Returns whether there were any.
pub fn remove_protection(labels: &mut BTreeMap<String, String>) -> bool {
    let count = labels.len();
    labels.retain(|key, _| {
        !key.starts_with(policy::BACKUP_PREFIX) && !key.starts_with(standby::PREFIX)
    });
    labels.len() != count
}

/// Returns whether the data of `mount` is on the disk or in the memory of a node, and not anywhere
/// that a driver or its options select.
pub fn is_plain(mount: &Mount) -> bool {
    let options = &mount.volume_driver_opts;
    let is_tmpfs = options.get("type").is_some_and(|kind| kind == "tmpfs")
        && options.get("o").is_none_or(|flags| !flags.contains("bind") && !flags.contains("{{"));
    is_local_driver(&mount.volume_driver) && (options.is_empty() || is_tmpfs)
}

/// Returns whether only the tasks of the clone `stack` see what is written to `mount`.
fn is_own(mount: &Mount, stack: &str) -> bool {
    match mount.r#type() {
        Type::Tmpfs | Type::Image => true,
        Type::Bind => false,
        Type::Volume => {
            is_plain(mount) && (mount.source.is_empty() || is_scoped(&mount.source, stack))
        }
    }
}

/// Returns the reason that the clone may not even read the data of `mount`, with the remedy.
fn obstacle(isolation: &Isolation<'_>, mount: &Mount) -> Option<String> {
    let source = &mount.source;
    let empty = Allowance::Empty(source.clone());

    let (noun, allowance) = match mount.r#type() {
        Type::Bind if TIME_ZONE_FILES.contains(&source.as_str()) => return None,
        Type::Bind if may_have_channels(source) => {
            return Some(format!(
                "host path {source} may contain a socket or a device, through which the clone could \
                 write: remove the mount, or allow {empty} for an empty directory"
            ));
        }
        Type::Bind => ("host path", Allowance::HostPaths),
        _ => ("volume", Allowance::Volume(source.clone())),
    };
    (!isolation.allows(&allowance)).then(|| {
        format!(
            "{noun} {source} cannot be copied, because it is no managed volume of the stack: allow \
             {allowance} to mount it read-only, or {empty} for an empty directory"
        )
    })
}

fn may_have_channels(source: &str) -> bool {
    let path = Path::new(source);
    let is_unknown = source.contains("{{") || path.components().any(|c| c == Component::ParentDir);
    let overlaps = |dir: &&str| path.starts_with(dir) || Path::new(dir).starts_with(path);
    is_unknown || source.ends_with(".sock") || CHANNEL_DIRS.iter().any(overlaps)
}
