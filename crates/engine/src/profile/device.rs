//! The devices that containers may use: the harmless ones in `/dev`, and those that one is given. They may also create device
//! nodes, which does not permit them to open the devices. `cgroup::device` applies the rules.

use std::fs;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::PathBuf;

use crate::plan::Devices;
use crate::spec::{Device, DeviceFile, DeviceRule};

/// Permits some kinds of access to some devices.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rule {
    /// `b` for block devices, `c` for character devices.
    pub kind: char,
    /// `None` stands for all numbers.
    pub major: Option<u32>,
    /// `None` stands for all numbers.
    pub minor: Option<u32>,
    /// Any of `m` (create a node), `r` (read) and `w` (write).
    pub access: &'static str,
}

/// The rules for all containers. Access to other devices is refused.
pub const ALLOWED: &[Rule] = &[
    Rule { kind: 'c', major: None, minor: None, access: "m" },
    Rule { kind: 'b', major: None, minor: None, access: "m" },
    character(1, Some(3)),
    character(1, Some(5)),
    character(1, Some(7)),
    character(1, Some(8)),
    character(1, Some(9)),
    character(5, Some(0)),
    character(5, Some(1)),
    character(5, Some(2)),
    character(136, None),
];

const fn character(major: u32, minor: Option<u32>) -> Rule {
    Rule { kind: 'c', major: Some(major), minor, access: "rwm" }
}

/// Names of the files that each container has.
const COMMON: [&str; 6] = ["null", "zero", "full", "random", "urandom", "tty"];

/// What the kernel can be told of access, by the letters.
const ACCESS: [&str; 7] = ["r", "w", "m", "rw", "rm", "wm", "rwm"];

/// The rules for a container: those for all, and those for its own devices.
pub fn rules(devices: &Devices) -> Vec<Rule> {
    let all = |kind| Rule { kind, major: None, minor: None, access: "rwm" };
    match devices {
        Devices::All(_) => vec![all('c'), all('b')],
        Devices::Some(files, rules) => {
            let own = files.iter().filter_map(rule_of).chain(rules.iter().flat_map(from_asked));
            ALLOWED.iter().copied().chain(own).collect()
        }
    }
}

/// The same letters in the kernel's order. `None` if there is another one, or none.
pub fn access(letters: &str) -> Option<&'static str> {
    let is_known = !letters.is_empty() && letters.chars().all(|letter| "rwm".contains(letter));
    let is_same = |known: &&str| "rwm".chars().all(|l| known.contains(l) == letters.contains(l));
    ACCESS.into_iter().find(is_same).filter(|_| is_known)
}

fn rule_of(device: &Device) -> Option<Rule> {
    let Facts { kind, major, minor, .. } = facts(device)?;
    Some(Rule { kind, major: Some(major), minor: Some(minor), access: access(&device.access)? })
}

/// A device's file as a container has it.
pub struct Facts {
    pub kind: char,
    pub major: u32,
    pub minor: u32,
    pub mode: u32,
    pub uid: u32,
    pub gid: u32,
}

/// What is asked of the file, and for the rest what the host's file has. `None` if that is needed and is no device.
pub fn facts(device: &Device) -> Option<Facts> {
    let asked = &device.file;
    let found = fs::metadata(&device.source).ok();
    let found = found
        .filter(|found| found.file_type().is_block_device() || found.file_type().is_char_device());
    let of_host = found.as_ref().map(|found| {
        let kind = if found.file_type().is_block_device() { 'b' } else { 'c' };
        (kind, numbers(found.rdev()))
    });
    Some(Facts {
        kind: asked.kind.or(of_host.map(|(kind, _)| kind))?,
        major: asked.major.or(of_host.map(|(_, (major, _))| major))?,
        minor: asked.minor.or(of_host.map(|(_, (_, minor))| minor))?,
        mode: asked.mode.or(found.as_ref().map(|found| found.mode())).unwrap_or(0o666) & 0o7777,
        uid: asked.uid.or(found.as_ref().map(|found| found.uid())).unwrap_or(0),
        gid: asked.gid.or(found.as_ref().map(|found| found.gid())).unwrap_or(0),
    })
}

/// The major and minor number of a device.
pub fn numbers(device: u64) -> (u32, u32) {
    (libc::major(device), libc::minor(device))
}

/// Folders of `/dev` with files of single processes or containers.
const OWN: [&str; 6] = ["pts", "shm", "mqueue", "fd", "console", "ptmx"];

/// All of the host's devices whose files a container does not have anyhow.
pub fn of_host() -> Vec<Device> {
    let (mut found, mut folders) = (Vec::new(), vec![PathBuf::from("/dev")]);
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
            let (path, kind) = (entry.path(), entry.file_type());
            let name = entry.file_name();
            if OWN.iter().any(|own| name == *own) || COMMON.iter().any(|common| name == *common) {
                continue;
            }
            match kind {
                Ok(kind) if kind.is_dir() => folders.push(path),
                Ok(kind) if kind.is_char_device() || kind.is_block_device() => {
                    let (target, access) = (path.clone(), "rwm".to_owned());
                    let file = DeviceFile::default();
                    found.push(Device { source: path, target, access, file });
                }
                _ => {}
            }
        }
    }
    found
}

fn from_asked(rule: &DeviceRule) -> Vec<Rule> {
    let kinds: &[char] = if rule.kind == 'a' { &['c', 'b'] } else { &[rule.kind] };
    let Some(access) = access(&rule.access) else { return Vec::new() };
    let with = |kind: &char| Rule { kind: *kind, major: rule.major, minor: rule.minor, access };
    kinds.iter().map(with).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn access_is_told_to_the_kernel_in_its_own_order() {
        assert_eq!(
            (access("mwr"), access("r"), access("wr")),
            (Some("rwm"), Some("r"), Some("rw"))
        );
        assert_eq!((access(""), access("rx")), (None, None));
    }

    #[test]
    fn a_container_has_what_all_have_and_its_own() {
        let rule = |kind| DeviceRule { kind, major: Some(10), minor: None, access: "r".into() };
        let own = rules(&Devices::Some(Vec::new(), vec![rule('c'), rule('a')]));
        assert_eq!(own.len(), ALLOWED.len() + 3);
        assert_eq!(rules(&Devices::All(Vec::new())).len(), 2);
    }
}
