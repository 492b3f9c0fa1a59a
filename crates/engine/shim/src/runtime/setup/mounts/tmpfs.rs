//! The tmpfs mounts that a plan requests.

use std::io;
use std::os::fd::OwnedFd;

use nix::mount::MsFlags;
use pathrs::Root;

use super::paths;
use super::system::{self, NOSUID_NODEV_NOEXEC};
use crate::plan::Plan;
use crate::spec::IdKind;
use crate::{mount_flags, open_tree};

/// The mount(2) arguments of a tmpfs.
pub struct Tmpfs {
    flags: MsFlags,
    data: Vec<String>,
    propagation: Option<MsFlags>,
}

impl Tmpfs {
    /// Parses `options`. Later options override earlier ones.
    pub fn new(plan: &Plan, size: Option<u64>, mode: u32, options: &[String]) -> Self {
        let mut data = vec![format!("mode={mode:o}")];
        data.extend(size.map(|size| format!("size={size}")));

        let mut tmpfs = Self { flags: NOSUID_NODEV_NOEXEC, data, propagation: None };
        for option in options {
            if let Some(propagation) = mount_flags::propagation(option) {
                tmpfs.propagation = Some(propagation);
                continue;
            }

            // An option that is not a mount flag is passed to the filesystem.
            let is_flag = mount_flags::apply(option, &mut tmpfs.flags);
            if !is_flag {
                tmpfs.data.push(with_host_id(plan, option));
            }
        }
        tmpfs
    }

    /// Mounts the tmpfs on an open directory.
    pub fn mount(&self, target: &OwnedFd) -> io::Result<()> {
        system::mount_on_fd(target, "tmpfs", self.flags, &self.data.join(","))
    }

    /// Sets the propagation type of the tmpfs that was mounted on `mount_point`.
    pub fn set_propagation(&self, root: &Root, mount_point: &OwnedFd) -> io::Result<()> {
        let Some(propagation) = self.propagation else { return Ok(()) };

        // `mount_point` still refers to the directory that the tmpfs covers, so open the path again
        // to get the tmpfs itself.
        let path = paths::container_path(root, mount_point).map_err(io::Error::other)?;
        let mounted = paths::open_no_symlinks(root, &path)?.ok_or(io::ErrorKind::NotFound)?;
        open_tree::set_flags(&mounted, propagation)
    }
}

/// Maps the `uid` and `gid` options from container IDs to host IDs.
fn with_host_id(plan: &Plan, option: &str) -> String {
    let Some((name, value)) = option.split_once('=') else { return option.to_owned() };
    match (name, value.parse()) {
        ("uid", Ok(id)) => format!("uid={}", plan.to_host_id(IdKind::User, id)),
        ("gid", Ok(id)) => format!("gid={}", plan.to_host_id(IdKind::Group, id)),
        _ => option.to_owned(),
    }
}
