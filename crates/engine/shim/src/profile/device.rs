//! Device access rules. Containers can use the standard safe devices in `/dev` and any explicitly
//! granted devices. They can also create device nodes, but that does not grant access to the
//! devices. `cgroup::device` enforces the rules.

use std::fs;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

use crate::plan::Devices;
use crate::spec::{Device, DeviceFile, DeviceRule};

/// Device cgroup allow rule.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rule {
    /// `b` for block devices, `c` for character devices.
    pub kind: char,
    /// Major number, or `None` to match any.
    pub major: Option<u32>,
    /// Minor number, or `None` to match any.
    pub minor: Option<u32>,
    /// Any of `m` (create a node), `r` (read) and `w` (write).
    pub access: &'static str,
}

/// Default rules for all containers. Access to other devices is denied.
pub const DEFAULT_RULES: &[Rule] = &[
    // Creating a node is allowed for all devices.
    Rule { kind: 'c', major: None, minor: None, access: "m" },
    Rule { kind: 'b', major: None, minor: None, access: "m" },
    char_device(1, 3), // /dev/null
    char_device(1, 5), // /dev/zero
    char_device(1, 7), // /dev/full
    char_device(1, 8), // /dev/random
    char_device(1, 9), // /dev/urandom
    char_device(5, 0), // /dev/tty
    char_device(5, 1), // /dev/console
    char_device(5, 2), // /dev/ptmx
    // The terminals in /dev/pts.
    Rule { kind: 'c', major: Some(136), minor: None, access: "rwm" },
];

const fn char_device(major: u32, minor: u32) -> Rule {
    Rule { kind: 'c', major: Some(major), minor: Some(minor), access: "rwm" }
}

/// Device nodes created in every container.
const DEFAULT_DEVICES: [&str; 6] = ["null", "zero", "full", "random", "urandom", "tty"];

/// Valid access strings in the kernel's order.
const ACCESS_MODES: [&str; 7] = ["r", "w", "m", "rw", "rm", "wm", "rwm"];

/// Returns the devices below `device` if it is a directory such as `/dev/dri`, and otherwise the
/// device itself.
pub fn expand(device: &Device) -> Vec<Device> {
    if !device.source.is_dir() {
        return vec![device.clone()];
    }

    let mut devices = Vec::new();
    let excluded = [];
    for source in find_nodes(&device.source, &excluded) {
        let Ok(relative) = source.strip_prefix(&device.source) else { continue };
        let target = device.target.join(relative);
        devices.push(Device { source, target, ..device.clone() });
    }
    devices
}

/// Returns the default rules plus the rules for the container's devices.
pub fn rules(devices: &Devices) -> Vec<Rule> {
    let Devices::Some(listed, requested_rules) = devices else {
        // A privileged container may use all devices.
        return vec![
            Rule { kind: 'c', major: None, minor: None, access: "rwm" },
            Rule { kind: 'b', major: None, minor: None, access: "rwm" },
        ];
    };

    let mut rules = DEFAULT_RULES.to_vec();
    for device in listed.iter().flat_map(expand) {
        rules.extend(device_rule(&device));
    }
    rules.extend(requested_rules.iter().flat_map(expand_rule));
    rules
}

/// Normalizes an access string to the kernel's order. Returns `None` if it is empty or contains an
/// invalid flag.
pub fn normalize_access(flags: &str) -> Option<&'static str> {
    if !flags.chars().all(|flag| "rwm".contains(flag)) {
        return None;
    }

    let ordered: String = "rwm".chars().filter(|flag| flags.contains(*flag)).collect();
    ACCESS_MODES.into_iter().find(|mode| *mode == ordered)
}

fn device_rule(device: &Device) -> Option<Rule> {
    let DeviceNode { kind, major, minor, .. } = resolve_node(device)?;
    Some(Rule {
        kind,
        major: Some(major),
        minor: Some(minor),
        access: normalize_access(&device.access)?,
    })
}

/// Attributes of a device node inside a container.
pub struct DeviceNode {
    pub kind: char,
    pub major: u32,
    pub minor: u32,
    pub mode: u32,
    pub uid: u32,
    pub gid: u32,
}

/// Resolves a node's attributes, using the host device for unspecified values. Returns `None` if
/// the type or numbers are unspecified and the source is not a device.
pub fn resolve_node(device: &Device) -> Option<DeviceNode> {
    let requested = &device.file;
    let host = host_node(&device.source);
    let host = host.as_ref();

    // Without a host device, the node is accessible to all users and owned by root. Only the
    // permission bits of the mode are kept, not the file type.
    let mode = requested.mode.or(host.map(|node| node.mode)).unwrap_or(0o666);
    Some(DeviceNode {
        kind: requested.kind.or(host.map(|node| node.kind))?,
        major: requested.major.or(host.map(|node| node.major))?,
        minor: requested.minor.or(host.map(|node| node.minor))?,
        mode: mode & 0o7777,
        uid: requested.uid.or(host.map(|node| node.uid)).unwrap_or(0),
        gid: requested.gid.or(host.map(|node| node.gid)).unwrap_or(0),
    })
}

/// Returns the attributes of the host's device at `path`, or `None` if it is not a device.
fn host_node(path: &Path) -> Option<DeviceNode> {
    let metadata = fs::metadata(path).ok()?;
    let kind = match metadata.file_type() {
        kind if kind.is_block_device() => 'b',
        kind if kind.is_char_device() => 'c',
        _ => return None,
    };

    let (major, minor) = major_minor(metadata.rdev());
    Some(DeviceNode {
        kind,
        major,
        minor,
        mode: metadata.mode(),
        uid: metadata.uid(),
        gid: metadata.gid(),
    })
}

/// Splits a device ID into its major and minor numbers.
pub fn major_minor(device: u64) -> (u32, u32) {
    (libc::major(device), libc::minor(device))
}

/// Entries in `/dev` that are specific to a process or container.
const EXCLUDED_ENTRIES: [&str; 6] = ["pts", "shm", "mqueue", "fd", "console", "ptmx"];

/// Returns all host devices except the ones that every container already has.
pub fn host_devices() -> Vec<Device> {
    let excluded = [EXCLUDED_ENTRIES, DEFAULT_DEVICES].concat();
    find_nodes(Path::new("/dev"), &excluded)
        .into_iter()
        .map(|path| Device {
            source: path.clone(),
            target: path,
            access: "rwm".to_owned(),
            file: DeviceFile::default(),
        })
        .collect()
}

/// Returns the device nodes below `root`. Skips symlinks and the entries named in `excluded`.
fn find_nodes(root: &Path, excluded: &[&str]) -> Vec<PathBuf> {
    let mut nodes = Vec::new();
    let mut dirs = vec![root.to_owned()];
    while let Some(dir) = dirs.pop() {
        let Ok(entries) = fs::read_dir(dir) else { continue };
        for entry in entries.flatten() {
            if excluded.iter().any(|name| entry.file_name() == *name) {
                continue;
            }
            match entry.file_type() {
                Ok(kind) if kind.is_dir() => dirs.push(entry.path()),
                Ok(kind) if kind.is_char_device() || kind.is_block_device() => {
                    nodes.push(entry.path());
                }
                _ => {}
            }
        }
    }
    nodes
}

/// Converts a user-supplied rule. The device type `a` (all) yields one rule for character devices
/// and one for block devices.
fn expand_rule(rule: &DeviceRule) -> Vec<Rule> {
    let kinds: &[char] = if rule.kind == 'a' { &['c', 'b'] } else { &[rule.kind] };
    let Some(access) = normalize_access(&rule.access) else { return Vec::new() };
    kinds.iter().map(|&kind| Rule { kind, major: rule.major, minor: rule.minor, access }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn normalizes_access_flag_order() {
        assert_eq!(
            (normalize_access("mwr"), normalize_access("r"), normalize_access("wr")),
            (Some("rwm"), Some("r"), Some("rw"))
        );
        assert_eq!((normalize_access(""), normalize_access("rx")), (None, None));
    }

    fn device(source: &str, target: &str) -> Device {
        let (access, file) = ("r".to_owned(), DeviceFile::default());
        Device { source: source.into(), target: target.into(), access, file }
    }

    #[test]
    fn directory_expands_to_its_devices() {
        assert!(
            expand(&device("/dev", "/dev/host")).contains(&device("/dev/null", "/dev/host/null"))
        );
    }

    #[test]
    fn rules_include_defaults_and_extra_devices() {
        let rule = |kind| DeviceRule { kind, major: Some(10), minor: None, access: "r".into() };
        let actual = rules(&Devices::Some(Vec::new(), vec![rule('c'), rule('a')]));
        assert_eq!(actual.len(), DEFAULT_RULES.len() + 3);
        assert_eq!(rules(&Devices::All(Vec::new())).len(), 2);
    }
}
