//! Resolves user and group names or IDs against a container's `/etc/passwd` and `/etc/group`,
//! following Docker's rules.
//!
//! In Docker: <https://github.com/moby/moby/blob/v28.5.2/vendor/github.com/moby/sys/user/user.go>.

use std::fs::File;
use std::io::Read;

use nix::unistd::{Gid, Uid};
use pathrs::Root;
use rustix::fs::{CWD, Mode, OFlags, PROC_SUPER_MAGIC, ResolveFlags, fstatfs, openat2};
use swarm_logging::excerpt;

use crate::error::Context;
use crate::inode::Inode;
use crate::wire::Failure;

/// Maximum number of bytes read from an account file, which is untrusted and can have any size.
const MAX_ACCOUNT_FILE_SIZE: u64 = 1 << 20;

/// Largest ID that Docker accepts. Many programs store IDs as signed 32-bit integers.
const MAX_ID: u32 = i32::MAX.cast_unsigned();

// Positions of the fields in `/etc/passwd` (`NAME:PASSWORD:UID:GID:COMMENT:HOME:SHELL`). The name
// and the ID have the same positions in `/etc/group`.
const NAME_FIELD: usize = 0;
const ID_FIELD: usize = 2;
const PRIMARY_GROUP_FIELD: usize = 3;
const HOME_FIELD: usize = 5;

/// The reason why a user or a group cannot be resolved. The messages are Docker's.
#[derive(Debug, thiserror::Error)]
pub enum UserError {
    #[error("unable to find user {}: no matching entries in passwd file", excerpt(.0))]
    UnknownUser(String),
    #[error("unable to find group {}: no matching entries in group file", excerpt(.0))]
    UnknownGroup(String),
    #[error("uids and gids must be in range 0-{MAX_ID}")]
    IdOutOfRange,
}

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
        let uid = Uid::from_raw(self.uid);
        let gid = Gid::from_raw(self.gid);

        nix::unistd::setgroups(&groups)
            .and_then(|()| nix::unistd::setresgid(gid, gid, gid))
            .and_then(|()| nix::sys::prctl::set_keepcaps(true))
            .and_then(|()| nix::unistd::setresuid(uid, uid, uid))
            .with_context(|| format!("failed to switch to user {}:{}", self.uid, self.gid))?;
        Ok(())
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
        // The caller is subject to the container's device rules but still has all capabilities, so
        // a symlink into /proc could expose the kernel log or, in a shared PID namespace, host
        // files.
        let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::CLOEXEC;
        let Ok(file) = openat2(CWD, path, flags, Mode::empty(), ResolveFlags::NO_MAGICLINKS) else {
            return String::new();
        };

        match fstatfs(&file) {
            Ok(stat) if stat.f_type != PROC_SUPER_MAGIC => read_limited(file.into()),
            _ => String::new(),
        }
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
) -> Result<User, UserError> {
    let passwd = accounts.read("/etc/passwd");
    let group_file = accounts.read("/etc/group");

    let (name, group) = match user.split_once(':') {
        Some((name, "")) => (name, None),
        Some((name, group)) => (name, Some(group)),
        None => (user, None),
    };
    // An empty name selects root, which has UID 0.
    let name = if name.is_empty() { "0" } else { name };

    let account = find_account(&passwd, name)?;
    let gid = match group {
        Some(group) => group_id(&group_file, group)?,
        None => account.gid,
    };

    // An explicit group replaces the memberships that the group file lists.
    let mut groups = vec![gid];
    if group.is_none() && !account.name.is_empty() {
        groups.extend(member_group_ids(&group_file, account.name));
    }
    for group in extra_groups {
        groups.push(group_id(&group_file, group)?);
    }
    groups.sort_unstable();
    groups.dedup();

    Ok(User { uid: account.uid, gid, groups, home: account.home.to_owned() })
}

/// An entry of `/etc/passwd`, or the defaults for a numeric ID without one.
struct Account<'a> {
    /// Empty if there is no entry.
    name: &'a str,
    uid: u32,
    gid: u32,
    home: &'a str,
}

fn find_account<'a>(passwd: &'a str, user: &str) -> Result<Account<'a>, UserError> {
    let unknown = || UserError::UnknownUser(user.to_owned());

    let mut entries = passwd.lines().map(split_fields);
    let Some(fields) =
        entries.find(|fields| fields.len() > PRIMARY_GROUP_FIELD && entry_matches(fields, user))
    else {
        let uid = parse_unlisted_id(user)?.ok_or_else(unknown)?;
        return Ok(Account { name: "", uid, gid: 0, home: "/" });
    };

    Ok(Account {
        name: fields[NAME_FIELD],
        uid: parse_id(fields[ID_FIELD]).ok_or_else(unknown)?,
        gid: parse_id(fields[PRIMARY_GROUP_FIELD]).unwrap_or(0),
        home: fields.get(HOME_FIELD).copied().filter(|home| !home.is_empty()).unwrap_or("/"),
    })
}

fn split_fields(line: &str) -> Vec<&str> {
    line.split(':').collect()
}

/// Parses an ID. `u32::MAX` is rejected, because system calls take it as "leave unchanged".
fn parse_id(text: &str) -> Option<u32> {
    text.parse().ok().filter(|id| *id < u32::MAX)
}

/// Returns whether the entry matches a name or numeric ID. A number is never taken for a name, or
/// an image with the entry `1000:x:0:0` would run as root under `--user 1000` (CVE-2016-3697).
fn entry_matches(entry: &[&str], name: &str) -> bool {
    if name.parse::<i64>().is_err() {
        return entry[NAME_FIELD] == name;
    }
    parse_id(name).is_some_and(|id| parse_id(entry[ID_FIELD]) == Some(id))
}

fn group_id(groups: &str, group: &str) -> Result<u32, UserError> {
    let mut entries = groups.lines().map(split_fields);
    let entry = entries.find(|fields| fields.len() > ID_FIELD && entry_matches(fields, group));
    let id = match entry {
        Some(fields) => parse_id(fields[ID_FIELD]),
        None => parse_unlisted_id(group)?,
    };
    id.ok_or_else(|| UserError::UnknownGroup(group.to_owned()))
}

/// Parses an ID that has no entry in the account files. Returns `None` if `text` is not a number.
fn parse_unlisted_id(text: &str) -> Result<Option<u32>, UserError> {
    let Ok(id) = text.parse::<i64>() else { return Ok(None) };
    match u32::try_from(id) {
        Ok(id) if id <= MAX_ID => Ok(Some(id)),
        _ => Err(UserError::IdOutOfRange),
    }
}

/// Returns the IDs of the groups that list `account` as a member.
fn member_group_ids(groups: &str, account: &str) -> Vec<u32> {
    let mut ids = Vec::new();
    for line in groups.lines() {
        if let [_name, _password, gid, members, ..] = split_fields(line)[..]
            && members.split(',').any(|member| member == account)
        {
            ids.extend(parse_id(gid));
        }
    }
    ids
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
    fn numeric_id_is_never_taken_for_a_name() {
        struct Hostile;
        impl AccountFiles for Hostile {
            fn read(&self, _path: &str) -> String {
                "1000:x:0:0::/:/bin/sh\n4294967296:x:0:0::/:/bin/sh\n".to_owned()
            }
        }

        let user = resolve(&Hostile, "1000:1000", &["1000".to_owned()]).unwrap();
        assert_eq!((user.uid, user.gid, user.groups), (1000, 1000, vec![1000]));
        assert!(resolve(&Hostile, "4294967296", &[]).is_err());
    }

    #[test]
    fn rejects_ids_out_of_range() {
        for user in ["-1", "2147483648", "0:2147483648"] {
            let error = resolve(&FakeAccounts, user, &[]).unwrap_err().to_string();
            assert_eq!(error, "uids and gids must be in range 0-2147483647");
        }
    }

    #[test]
    fn error_includes_unknown_name() {
        let error = resolve(&FakeAccounts, "nobody", &[]).unwrap_err().to_string();
        assert!(error.contains("nobody"), "{error}");
        assert!(
            resolve(&FakeAccounts, "web:nogroup", &[]).unwrap_err().to_string().contains("nogroup")
        );
    }
}
