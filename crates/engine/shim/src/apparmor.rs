//! Applies AppArmor profiles to the processes of containers. The engine loads the default profile,
//! and the host's administrator all others.

use std::fs::{self, File};
use std::io::Write;
use std::os::fd::{AsRawFd, RawFd};
use std::path::Path;

use crate::error::{Context, OperationError};

/// Name of the profile for containers that select none. It differs from Docker's, so that neither
/// daemon replaces the other's profile.
pub const DEFAULT_PROFILE: &str = "swarmd-default";

/// Mount point of sysfs, which exposes the state of security modules.
const SYSFS_ROOT: &str = "/sys";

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

/// A prepared change of the calling process's profile.
pub(crate) struct Transition<'a> {
    profile: &'a str,
    /// The file in procfs that takes the command.
    attribute: File,
    command: &'static str,
}

impl<'a> Transition<'a> {
    /// Must be called while `/proc` is the host's. A container can cover its own with files that
    /// accept any write, and would then run without the profile.
    pub fn prepare(profile: &'a str) -> Result<Self, OperationError> {
        // The default profile applies at once, because init and the reaper never call `exec`, and
        // a confined process could not signal them. Any other profile was written for the command
        // alone and may deny the rest of the setup, so it applies at the next `exec`.
        let (name, command) = match profile {
            DEFAULT_PROFILE => ("current", "changeprofile"),
            _ => ("exec", "exec"),
        };

        let attribute = File::options()
            .write(true)
            .open(format!("/proc/self/attr/apparmor/{name}"))
            .with_context(|| format!("failed to apply AppArmor profile {profile:?}"))?;
        Ok(Self { profile, attribute, command })
    }

    /// Applies the profile to this process and the children that it forks afterwards.
    ///
    /// Must be called before the process enters a user namespace. With Ubuntu's
    /// `kernel.apparmor_restrict_unprivileged_unconfined`, the kernel would stack the profile on
    /// `unconfined`, and no `peer=` rule matches that label. See `aa_change_profile` in
    /// <https://github.com/torvalds/linux/blob/v6.12/security/apparmor/domain.c>.
    pub fn apply(mut self) -> Result<(), OperationError> {
        let profile = self.profile;
        let request = format!("{} {profile}", self.command);
        self.attribute
            .write_all(request.as_bytes())
            .with_context(|| format!("failed to apply AppArmor profile {profile:?}"))
    }
}

impl AsRawFd for Transition<'_> {
    fn as_raw_fd(&self) -> RawFd {
        self.attribute.as_raw_fd()
    }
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
