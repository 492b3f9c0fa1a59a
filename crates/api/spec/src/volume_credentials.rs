//! Redacts credentials in volume options (`o=username=…,password=…`) for callers that are not
//! admins.
//!
//! Filesystems differ in how they name and escape credentials. A value is therefore shown only if
//! all of it is known to be harmless; otherwise the whole value is replaced by [`REDACTED`].
//! [`restore_redacted`] reverses this when a spec is written back.

use std::collections::BTreeMap;

pub use swarm_api::REDACTED;
use swarm_api::container::mount::is_local_driver;
use swarm_api::{Mount, ServiceSpec};

/// Mount options that never carry a credential.
const PUBLIC_OPTIONS: &str = "\
    _netdev addr async atime bind defaults dev dir_mode dirsync exec file_mode gid hard intr ip \
    mode nfsvers noatime nodev nodiratime noexec nolock nosuid nr_inodes port proto rbind relatime \
    retrans ro rsize rw size soft strictatime suid sync tcp timeo udp uid vers wsize";

/// Error returned when a spec contains [`REDACTED`] and the stored service has no matching mount.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "the volume options of the mount at {target} contain {REDACTED}: leave the mount unchanged, or \
     specify its options in full"
)]
pub struct RedactedMountError {
    /// The target of the mount.
    pub target: String,
}

/// Returns whether the value of a volume option is known to contain no credential.
fn is_public(key: &str, value: &str) -> bool {
    match key {
        "type" => true,
        // A device can embed credentials, as in `//user:password@server/share`.
        "device" => !value.contains(['@', '?', '=']),
        "o" => value.split(',').all(is_public_option),
        _ => false,
    }
}

fn is_public_option(option: &str) -> bool {
    let option = option.trim();
    let (name, value) = option.split_once('=').unwrap_or((option, ""));
    if name.is_empty() && value.is_empty() {
        return true;
    }

    let is_plain = value.chars().all(|c| c.is_ascii_alphanumeric() || ".:-%[]".contains(c));
    is_plain && PUBLIC_OPTIONS.split(' ').any(|public| public == name)
}

/// Redacts the options of a volume. The meaning of a plugin's options is unknown, so all of them
/// are redacted.
pub fn redact_options(driver: &str, options: &mut BTreeMap<String, String>) {
    for (key, value) in options {
        if !is_local_driver(driver) || !is_public(key, value) {
            REDACTED.clone_into(value);
        }
    }
}

/// Replaces redacted options in `spec` with the values in `stored`, the current spec of the same
/// service.
///
/// The mount must be otherwise unchanged, so that a caller cannot send stored credentials to
/// another server.
pub fn restore_redacted(
    spec: &mut ServiceSpec,
    stored: Option<&ServiceSpec>,
) -> Result<(), RedactedMountError> {
    let stored = stored.and_then(ServiceSpec::container).map_or(&[][..], |c| &c.mounts);
    for mount in mounts_mut(spec) {
        if !mount.volume_driver_opts.values().any(|value| value.contains(REDACTED)) {
            continue;
        }

        let original = stored
            .iter()
            .find(|other| other.target == mount.target)
            .filter(|original| is_redacted_form(mount, original))
            .ok_or_else(|| RedactedMountError { target: mount.target.clone() })?;
        mount.volume_driver_opts.clone_from(&original.volume_driver_opts);
    }
    Ok(())
}

fn is_redacted_form(mount: &Mount, original: &Mount) -> bool {
    let mut redacted = original.volume_driver_opts.clone();
    redact_options(&original.volume_driver, &mut redacted);

    original.source == mount.source
        && original.volume_driver == mount.volume_driver
        && redacted == mount.volume_driver_opts
}

fn mounts_mut(spec: &mut ServiceSpec) -> impl Iterator<Item = &mut Mount> {
    let container = spec.task.as_mut().and_then(|task| task.container.as_mut());
    container.into_iter().flat_map(|container| &mut container.mounts)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn redacts_all_but_known_public_values() {
        for (key, value, is_visible) in [
            ("o", "addr=10.0.0.9,rw, nfsvers=4.1", true),
            ("o", "size=1m,uid=1000", true),
            ("o", "", true),
            ("o", "username=u,password=p", false),
            ("o", "pass=a,,rw", false),
            ("o", "user=u%p", false),
            ("o", "name=admin,secret=AQD", false),
            ("o", "addr=10.0.0.9 password=p", false),
            ("o", "{{.Service.Labels.o}}", false),
            ("device", "//server/share", true),
            ("device", "//u:p@server/share", false),
            ("type", "cifs", true),
            ("token", "t", false),
        ] {
            let mut options = [(key.to_owned(), value.to_owned())].into();
            redact_options("local", &mut options);
            assert_eq!(options[key], if is_visible { value } else { REDACTED }, "{key}={value}");
            redact_options("rclone", &mut options);
            assert_eq!(options[key], REDACTED, "{key}={value}");
        }
    }
}
