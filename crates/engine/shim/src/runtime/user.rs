//! Resolves user and group names or IDs against a container's `/etc/passwd` and `/etc/group`, following Docker's rules.

use std::fs::File;
use std::io::Read;

use nix::unistd::{Gid, Uid};
use pathrs::Root;
use rustix::fs::{CWD, Mode, OFlags, PROC_SUPER_MAGIC, ResolveFlags, fstatfs, openat2};
use swarm_logging::excerpt;

use super::failure;
use crate::inode::Inode;
use crate::wire::Failure;

/// Maximum number of bytes read from an account file, which is untrusted and can have any size.
const MAX_ACCOUNT_FILE_SIZE: u64 = 1 << 20;

/// Largest ID that Docker accepts. Many programs store IDs as signed 32-bit integers.
const MAX_ID: u32 = i32::MAX.cast_unsigned();

/// The user and groups of a process.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct User {
    pub uid: u32,
    pub gid: u32,
    /// All groups, including the primary group.
    pub groups: Vec<u32>,
    pub home: String,
}

impl User {
    /// Returns the root user without supplementary groups.
    pub fn root() -> Self {
        Self { uid: 0, gid: 0, groups: vec![0], home: String::new() }
    }

    /// Switches this process to the user and its groups. Capabilities are preserved.
    pub fn apply(&self) -> Result<(), Failure> {
        let groups: Vec<Gid> = self.groups.iter().copied().map(Gid::from_raw).collect();
        let (uid, gid) = (Uid::from_raw(self.uid), Gid::from_raw(self.gid));
        nix::unistd::setgroups(&groups)
            .and_then(|()| nix::unistd::setresgid(gid, gid, gid))
            .and_then(|()| nix::sys::prctl::set_keepcaps(true))
            .and_then(|()| nix::unistd::setresuid(uid, uid, uid))
            .map_err(|e| {
                failure(format!("failed to switch to user {}:{}: {e}", self.uid, self.gid))
            })
    }
}

/// Source of the `passwd` and `group` files.
pub trait AccountFiles {
    /// Returns the file's contents, or an empty string if it cannot be read.
    fn read(&self, path: &str) -> String;
}

/// Reads from a container's root filesystem without entering it. Symlinks cannot escape the root.
pub struct ContainerRoot<'a>(pub &'a Root);

impl AccountFiles for ContainerRoot<'_> {
    fn read(&self, path: &str) -> String {
        let inode = self.0.resolve(path).ok().and_then(|handle| Inode::new(handle.into()).ok());
        inode.and_then(|inode| inode.open().ok()).map(read_limited).unwrap_or_default()
    }
}

/// Reads from the root filesystem of this process.
pub struct CurrentRoot;

impl AccountFiles for CurrentRoot {
    fn read(&self, path: &str) -> String {
        // The caller is subject to the container's device rules but still has all capabilities, so a symlink into /proc
        // could expose the kernel log or, in a shared PID namespace, host files.
        let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::CLOEXEC;
        let file = openat2(CWD, path, flags, Mode::empty(), ResolveFlags::NO_MAGICLINKS).ok();
        file.filter(|file| fstatfs(file).is_ok_and(|stat| stat.f_type != PROC_SUPER_MAGIC))
            .map(|file| read_limited(file.into()))
            .unwrap_or_default()
    }
}

fn read_limited(file: File) -> String {
    let mut bytes = Vec::new();
    if file.metadata().is_ok_and(|meta| meta.is_file()) {
        // On error, use the data read so far.
        let _ = file.take(MAX_ACCOUNT_FILE_SIZE).read_to_end(&mut bytes);
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

/// Resolves `user`, which is `name|uid[:group|gid]` or empty for root, and `extra` groups.
pub fn resolve(
    accounts: &impl AccountFiles,
    user: &str,
    extra_groups: &[String],
) -> Result<User, String> {
    let passwd = accounts.read("/etc/passwd");
    let group_file = accounts.read("/etc/group");
    let (name, group) = match user.split_once(':') {
        Some((name, group)) => (name, Some(group).filter(|group| !group.is_empty())),
        None => (user, None),
    };
    let name = if name.is_empty() { "0" } else { name };
    let entry = passwd.lines().map(split_fields).find(|f| f.len() >= 4 && entry_matches(f, name));
    let (account, uid, primary_gid, home) = match &entry {
        Some(f) => (f[0], parse_id(f[2]), parse_id(f[3]), f.get(5).copied().unwrap_or("/")),
        None => ("", parse_unlisted_id(name)?, Some(0), "/"),
    };
    let uid = uid.ok_or_else(|| {
        format!("unable to find user {}: no matching entries in passwd file", excerpt(name))
    })?;
    let gid = match group {
        Some(group) => group_id(&group_file, group)?,
        None => primary_gid.unwrap_or(0),
    };
    let mut groups = vec![gid];
    if group.is_none() && !account.is_empty() {
        groups.extend(member_group_ids(&group_file, account));
    }
    for group in extra_groups {
        groups.push(group_id(&group_file, group)?);
    }
    groups.sort_unstable();
    groups.dedup();
    let home = if home.is_empty() { "/" } else { home };
    Ok(User { uid, gid, groups, home: home.to_owned() })
}

fn split_fields(line: &str) -> Vec<&str> {
    line.split(':').collect()
}

fn parse_id(text: &str) -> Option<u32> {
    text.parse().ok().filter(|id| *id < u32::MAX)
}

/// Returns whether the entry matches a name or numeric ID.
fn entry_matches(entry: &[&str], name: &str) -> bool {
    entry[0] == name || (parse_id(name).is_some() && parse_id(entry[2]) == parse_id(name))
}

fn group_id(groups: &str, group: &str) -> Result<u32, String> {
    let entry = groups.lines().map(split_fields).find(|f| f.len() >= 3 && entry_matches(f, group));
    let id = match entry {
        Some(fields) => parse_id(fields[2]),
        None => parse_unlisted_id(group)?,
    };
    id.ok_or_else(|| {
        format!("unable to find group {}: no matching entries in group file", excerpt(group))
    })
}

/// Parses an ID that has no entry in the account files. Returns `None` if `text` is not a number.
fn parse_unlisted_id(text: &str) -> Result<Option<u32>, String> {
    let Ok(id) = text.parse::<i64>() else { return Ok(None) };
    let id = u32::try_from(id).ok().filter(|id| *id <= MAX_ID);
    id.map(Some).ok_or_else(|| format!("uids and gids must be in range 0-{MAX_ID}"))
}

/// Returns the IDs of the groups that list `account` as a member.
fn member_group_ids(groups: &str, account: &str) -> Vec<u32> {
    groups
        .lines()
        .map(split_fields)
        .filter(|f| f.len() >= 4 && f[3].split(',').any(|member| member == account))
        .filter_map(|f| parse_id(f[2]))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    struct FakeAccounts;

    impl AccountFiles for FakeAccounts {
        fn read(&self, path: &str) -> String {
            match path {
                "/etc/passwd" => "root:x:0:0:root:/root:/bin/sh\nweb:x:33:34::/srv:/bin/sh\n",
                _ => "root:x:0:\nwww:x:34:\nssl:x:110:web,mail\n",
            }
            .to_owned()
        }
    }

    #[test]
    fn resolves_group_home_and_memberships_by_name() {
        let user = resolve(&FakeAccounts, "web", &[]).unwrap();
        let expected = User { uid: 33, gid: 34, groups: vec![34, 110], home: "/srv".to_owned() };
        assert_eq!(user, expected);
        assert_eq!(resolve(&FakeAccounts, "33", &[]).unwrap(), expected);
    }

    #[test]
    fn numeric_ids_need_no_entry() {
        let user = resolve(&FakeAccounts, "1000:2000", &["ssl".to_owned()]).unwrap();
        assert_eq!((user.uid, user.gid, user.groups), (1000, 2000, vec![110, 2000]));
        assert_eq!(resolve(&FakeAccounts, "", &[]).unwrap().home, "/root");
    }

    #[test]
    fn rejects_ids_out_of_range() {
        for user in ["-1", "2147483648", "0:2147483648"] {
            let error = resolve(&FakeAccounts, user, &[]).unwrap_err();
            assert_eq!(error, "uids and gids must be in range 0-2147483647");
        }
    }

    #[test]
    fn error_includes_unknown_name() {
        let error = resolve(&FakeAccounts, "nobody", &[]).unwrap_err();
        assert!(error.contains("nobody"), "{error}");
        assert!(resolve(&FakeAccounts, "web:nogroup", &[]).unwrap_err().contains("nogroup"));
    }
}
