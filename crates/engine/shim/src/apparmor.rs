//! Applies AppArmor profiles to containers. The host administrator is responsible for loading the
//! profiles.

use std::fs;
use std::io::{self, Write};
use std::path::Path;

use pathrs::flags::OpenFlags;
use pathrs::procfs::{ProcfsBase, ProcfsHandle};

use crate::error::{Context, OperationError};

/// Mount point of sysfs, which exposes the state of security modules.
const SYSFS_ROOT: &str = "/sys";
/// File in procfs that sets the AppArmor profile for the next `exec`.
const EXEC_ATTR: &str = "attr/apparmor/exec";
/// The equivalent of [`EXEC_ATTR`] on older kernels, which all security modules share.
const LEGACY_EXEC_ATTR: &str = "attr/exec";

/// The reason why a host cannot apply the named profile.
#[derive(Debug, thiserror::Error)]
pub enum ProfileError {
    #[error("AppArmor profile {0:?} was requested, but AppArmor is not enabled on this node")]
    Disabled(String),
    #[error("AppArmor profile {0:?} is not loaded on this node")]
    NotLoaded(String),
}

/// Fails if the host cannot apply the profile.
pub fn check_profile(profile: &str) -> Result<(), ProfileError> {
    check_profile_in(Path::new(SYSFS_ROOT), profile)
}

fn check_profile_in(sysfs: &Path, profile: &str) -> Result<(), ProfileError> {
    let enabled = fs::read_to_string(sysfs.join("module/apparmor/parameters/enabled"));
    if !enabled.is_ok_and(|text| text.starts_with('Y')) {
        return Err(ProfileError::Disabled(profile.to_owned()));
    }

    // If the host hides the list of loaded profiles, assume that this one is loaded.
    let Ok(loaded) = fs::read_to_string(sysfs.join("kernel/security/apparmor/profiles")) else {
        return Ok(());
    };

    // Each line has the form `NAME (MODE)`.
    let mut entries = loaded.lines().filter_map(|line| line.rsplit_once(" ("));
    if !entries.any(|(name, _mode)| name == profile) {
        return Err(ProfileError::NotLoaded(profile.to_owned()));
    }
    Ok(())
}

/// Applies the profile on the next `exec` by this process or a forked child.
pub fn apply_at_exec(profile: &str) -> Result<(), OperationError> {
    write_exec_attr(EXEC_ATTR, profile)
        .or_else(|_| write_exec_attr(LEGACY_EXEC_ATTR, profile))
        .with_context(|| format!("failed to apply AppArmor profile {profile:?}"))
}

fn write_exec_attr(path: &str, profile: &str) -> io::Result<()> {
    let flags = OpenFlags::O_WRONLY | OpenFlags::O_CLOEXEC;
    let procfs = ProcfsHandle::new().map_err(io::Error::other)?;
    let mut file = procfs.open(ProcfsBase::ProcSelf, path, flags).map_err(io::Error::other)?;
    file.write_all(format!("exec {profile}").as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requires_apparmor_enabled_and_profile_loaded() {
        let dir = tempfile::tempdir().unwrap();
        let check = |profile: &str| check_profile_in(dir.path(), profile);
        let missing =
            "AppArmor profile \"web\" was requested, but AppArmor is not enabled on this node";
        assert_eq!(check("web").unwrap_err().to_string(), missing);
        let parameters = dir.path().join("module/apparmor/parameters");
        fs::create_dir_all(&parameters).unwrap();
        fs::write(parameters.join("enabled"), "Y\n").unwrap();
        check("web").unwrap();
        let list = dir.path().join("kernel/security/apparmor");
        fs::create_dir_all(&list).unwrap();
        fs::write(list.join("profiles"), "/usr/bin/man (enforce)\nweb (complain)\n").unwrap();
        check("web").unwrap();
        let unknown = "AppArmor profile \"db\" is not loaded on this node";
        assert_eq!(check("db").unwrap_err().to_string(), unknown);
    }
}
