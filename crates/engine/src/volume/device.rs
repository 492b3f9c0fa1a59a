//! External storage of a volume: a host directory, or a filesystem that is mounted while containers
//! use the volume.
//!
//! The options `type`, `o` and `device` match Docker's local driver and take the same values as
//! mount(8).
//!
//! In Docker: <https://github.com/moby/moby/blob/v28.5.2/volume/local/local_unix.go>.

use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::io;
use std::net::{IpAddr, ToSocketAddrs};
use std::os::fd::AsRawFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::mount::{MntFlags, MsFlags, mount, umount2};

use crate::mount_flags;

/// Maximum number of stacked mounts to unmount. The engine creates only one.
const MAX_STACKED_MOUNTS: usize = 16;

/// The reason why driver options are invalid or their storage cannot be mounted. Devices and
/// servers are [redacted](redact).
#[derive(Debug, thiserror::Error)]
pub enum StorageError {
    #[error("invalid option: {0:?}: expected type, o or device")]
    UnknownOption(String),
    #[error("missing required option: {0:?}")]
    MissingOption(&'static str),
    #[error("device must be an absolute path on the node")]
    RelativeHostPath,
    #[error("mount option dev is only supported with bind or rbind")]
    DevWithoutBind,
    #[error("{0} does not exist on this node")]
    MissingHostPath(PathBuf),
    #[error("no server specified: add addr=<host> to option o")]
    NoServer,
    #[error("failed to resolve {server}: {source}")]
    Resolve { server: String, source: io::Error },
    #[error("{0} has no address")]
    NoAddress(String),
    #[error("failed to open {path}: {source}")]
    OpenTarget { path: PathBuf, source: io::Error },
    #[error("filesystem type {0} is not supported by this node's kernel")]
    UnsupportedFilesystem(String),
    #[error("failed to mount {device} as {fs_type}: {}", .source.desc())]
    Mount { device: String, fs_type: String, source: Errno },
}

/// External storage of a volume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ExternalStorage {
    /// A host directory, with the `MOUNT_ATTR_*` flags other than read-only.
    HostPath { path: PathBuf, read_only: bool, recursive: bool, flags: u64 },
    /// A filesystem to mount. `data` may contain a password and must not be displayed.
    FileSystem { fs_type: String, device: String, flags: MsFlags, data: Vec<String> },
}

impl ExternalStorage {
    /// Parses driver options. Returns `None` if they are empty, in which case the data is stored in
    /// the volume's directory.
    pub fn parse(options: &BTreeMap<String, String>) -> Result<Option<Self>, StorageError> {
        if options.is_empty() {
            return Ok(None);
        }
        if let Some(key) =
            options.keys().find(|key| !["type", "o", "device"].contains(&key.as_str()))
        {
            return Err(StorageError::UnknownOption(key.clone()));
        }

        let device = required_option(options, "device")?;
        let kind = required_option(options, "type")?;
        let mount_opts = options.get("o").map(String::as_str).unwrap_or_default();
        let mount_opts: Vec<&str> =
            mount_opts.split(',').map(str::trim).filter(|w| !w.is_empty()).collect();

        let recursive = mount_opts.contains(&"rbind");
        if recursive || mount_opts.contains(&"bind") {
            let path = PathBuf::from(device);
            if !path.is_absolute() {
                return Err(StorageError::RelativeHostPath);
            }
            let read_only = mount_opts.contains(&"ro");
            let flags = bind_flags(&mount_opts);
            return Ok(Some(Self::HostPath { path, read_only, recursive, flags }));
        }

        // Device nodes on an external filesystem could grant access to the node's devices.
        if mount_opts.contains(&"dev") {
            return Err(StorageError::DevWithoutBind);
        }

        let mut flags = MsFlags::MS_NODEV;
        let mut data = Vec::new();
        for option in mount_opts {
            if !mount_flags::apply(option, &mut flags) {
                data.push(option.to_owned());
            }
        }
        Ok(Some(Self::FileSystem { fs_type: kind.clone(), device: device.clone(), flags, data }))
    }
}

fn required_option<'a>(
    options: &'a BTreeMap<String, String>,
    key: &'static str,
) -> Result<&'a String, StorageError> {
    options.get(key).filter(|value| !value.is_empty()).ok_or(StorageError::MissingOption(key))
}

/// Returns the `MOUNT_ATTR_*` flags of a bind volume, which only admins can create. The mount is
/// `nodev` unless the options include `dev`.
fn bind_flags(options: &[&str]) -> u64 {
    let mut flags = libc::MOUNT_ATTR_NODEV;
    for option in options {
        match *option {
            "dev" => flags &= !libc::MOUNT_ATTR_NODEV,
            "nodev" => flags |= libc::MOUNT_ATTR_NODEV,
            "nosuid" => flags |= libc::MOUNT_ATTR_NOSUID,
            "noexec" => flags |= libc::MOUNT_ATTR_NOEXEC,
            _ => {}
        }
    }
    flags
}

/// Mounts a filesystem on `target`, a path that containers cannot replace. For a network
/// filesystem, blocks until the server responds.
pub fn mount_on(target: &Path, device: &ExternalStorage) -> Result<(), StorageError> {
    let ExternalStorage::FileSystem { fs_type, device, flags, data } = device else {
        return Ok(());
    };
    let data = with_server_address(fs_type, device, data)?.join(",");

    let dir = open_dir(target)
        .map_err(|source| StorageError::OpenTarget { path: target.to_owned(), source })?;
    let fd_path = format!("/proc/self/fd/{}", dir.as_raw_fd());
    mount(
        Some(device.as_str()),
        fd_path.as_str(),
        Some(fs_type.as_str()),
        *flags,
        Some(data.as_str()),
    )
    .map_err(|errno| match errno {
        Errno::ENODEV => StorageError::UnsupportedFilesystem(fs_type.clone()),
        source => StorageError::Mount {
            device: redact(device).to_owned(),
            fs_type: fs_type.clone(),
            source,
        },
    })
}

/// Returns a device or host for an error message, redacted if it may contain credentials. Users
/// with the viewer role can read task errors.
fn redact(source: &str) -> &str {
    if source.contains(['@', '?', '=']) { "<redacted>" } else { source }
}

/// Unmounts all filesystems on `target`. Mounts in running containers are not affected.
pub fn unmount(target: &Path) -> io::Result<()> {
    for _ in 0..MAX_STACKED_MOUNTS {
        if !is_mounted(target)? {
            return Ok(());
        }
        umount2(target, MntFlags::MNT_DETACH | MntFlags::UMOUNT_NOFOLLOW)?;
    }
    Err(io::Error::other(format!("{} is still a mount point", target.display())))
}

/// Returns whether `target` is a mount point. Avoids stat(2), which can block on a network server.
pub fn is_mounted(target: &Path) -> io::Result<bool> {
    Ok(swarm_disk::mounts::list()?.iter().any(|mount| mount.path == target))
}

fn open_dir(path: &Path) -> io::Result<File> {
    let flags = libc::O_PATH | libc::O_DIRECTORY | libc::O_NOFOLLOW;
    OpenOptions::new().read(true).custom_flags(flags).open(path)
}

/// Adds the server's IP address to the options. The kernel requires it; mount(8) relies on helpers
/// to resolve the name.
fn with_server_address(
    kind: &str,
    device: &str,
    data: &[String],
) -> Result<Vec<String>, StorageError> {
    let mut data = data.to_vec();
    let host = match kind {
        "nfs" | "nfs4" => device.split(":/").next().unwrap_or_default(),
        "cifs" | "smb3" => device.trim_start_matches('/').split('/').next().unwrap_or_default(),
        _ => return Ok(data),
    };

    // An explicit address takes precedence. It may be a name too, so it is replaced.
    let addr_index =
        data.iter().position(|option| option.starts_with("addr=") || option.starts_with("ip="));
    let name = match addr_index {
        Some(index) => data.remove(index).split_once('=').map(|(_, host)| host.to_owned()),
        None => Some(host.to_owned()),
    };
    let name = name.filter(|name| !name.is_empty()).ok_or(StorageError::NoServer)?;

    // If the device contains credentials, the parsed host name may be a part of them, so omit it
    // from errors.
    let display_name = if redact(device) == device { redact(&name) } else { "the server" };
    data.push(format!("addr={}", resolve_host(&name, display_name)?));
    Ok(data)
}

/// Resolves `host`. Errors refer to it as `display_name`.
fn resolve_host(host: &str, display_name: &str) -> Result<IpAddr, StorageError> {
    if let Ok(address) = host.trim_matches(['[', ']']).parse() {
        return Ok(address);
    }

    let addrs = (host, 0)
        .to_socket_addrs()
        .map_err(|source| StorageError::Resolve { server: display_name.to_owned(), source })?;
    let mut addrs: Vec<IpAddr> = addrs.map(|address| address.ip()).collect();
    addrs.sort_by_key(IpAddr::is_ipv6);
    addrs.first().copied().ok_or_else(|| StorageError::NoAddress(display_name.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(options: &[(&str, &str)]) -> Result<Option<ExternalStorage>, StorageError> {
        ExternalStorage::parse(
            &options.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect(),
        )
    }

    #[test]
    fn parses_bind_and_filesystem_options() {
        assert_eq!(parse(&[]).unwrap(), None);
        let bound = parse(&[("type", "none"), ("o", "rbind,ro"), ("device", "/srv/x")]);
        let expected = ExternalStorage::HostPath {
            path: "/srv/x".into(),
            read_only: true,
            recursive: true,
            flags: libc::MOUNT_ATTR_NODEV,
        };
        assert_eq!(bound.unwrap(), Some(expected));
        let share = parse(&[
            ("type", "nfs"),
            ("o", "addr=10.0.0.9,ro,soft,noexec,exec"),
            ("device", ":/x"),
        ]);
        let expected = ExternalStorage::FileSystem {
            fs_type: "nfs".into(),
            device: ":/x".into(),
            flags: MsFlags::MS_NODEV | MsFlags::MS_RDONLY,
            data: vec!["addr=10.0.0.9".into(), "soft".into()],
        };
        assert_eq!(share.unwrap(), Some(expected));
    }

    #[test]
    fn rejects_invalid_options() {
        for (options, expected) in [
            (vec![("type", "nfs")], "missing required option: \"device\""),
            (vec![("type", "none"), ("device", "x"), ("o", "bind")], "must be an absolute path"),
            (
                vec![("type", "tmpfs"), ("device", "tmpfs"), ("size", "1g")],
                "invalid option: \"size\"",
            ),
            (vec![("type", "nfs"), ("device", ":/x"), ("o", "rw,dev")], "option dev is only"),
        ] {
            let error = parse(&options).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn adds_server_address_to_options() {
        let options = |kind, device: &str, data: &[&str]| {
            let data: Vec<String> = data.iter().map(|option| (*option).to_owned()).collect();
            with_server_address(kind, device, &data).map(|data| data.join(","))
        };
        assert_eq!(options("nfs", ":/x", &["addr=10.0.0.9", "rw"]).unwrap(), "rw,addr=10.0.0.9");
        assert_eq!(options("nfs4", "10.0.0.9:/x", &[]).unwrap(), "addr=10.0.0.9");
        assert_eq!(options("cifs", "//10.0.0.9/x", &["vers=3"]).unwrap(), "vers=3,addr=10.0.0.9");
        let error = options("cifs", "//u:hunter2\0/x@server/share", &[]).unwrap_err().to_string();
        assert!(error.starts_with("failed to resolve the server"), "{error}");
        assert_eq!(options("tmpfs", "tmpfs", &["size=1m"]).unwrap(), "size=1m");
        assert!(
            options("nfs", ":/x", &[]).unwrap_err().to_string().contains("no server specified")
        );
    }
}
