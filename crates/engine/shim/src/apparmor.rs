//! Applies AppArmor profiles to containers. The host administrator is responsible for loading the profiles.

use std::fs;
use std::io::Write;
use std::path::Path;

use pathrs::flags::OpenFlags;
use pathrs::procfs::{ProcfsBase, ProcfsHandle};

/// Mount point of sysfs, which exposes the state of security modules.
const SYSFS_ROOT: &str = "/sys";
/// Files in procfs that set the exec profile: the AppArmor-specific file, then the file shared by all security modules
/// on older kernels.
const EXEC_ATTR_PATHS: &[&str] = &["attr/apparmor/exec", "attr/exec"];

/// Fails if the host cannot apply the profile.
pub fn check_profile(profile: &str) -> Result<(), String> {
    check_profile_in(Path::new(SYSFS_ROOT), profile)
}

fn check_profile_in(sysfs: &Path, profile: &str) -> Result<(), String> {
    let enabled = fs::read_to_string(sysfs.join("module/apparmor/parameters/enabled"));
    if !enabled.is_ok_and(|text| text.starts_with('Y')) {
        return Err(format!(
            "AppArmor profile {profile:?} was requested, but AppArmor is not enabled on this node"
        ));
    }
    // If the host hides the list of loaded profiles, assume that this one is loaded.
    let Ok(loaded) = fs::read_to_string(sysfs.join("kernel/security/apparmor/profiles")) else {
        return Ok(());
    };
    let names = loaded.lines().filter_map(|line| line.rsplit_once(" (")).map(|(name, _)| name);
    if names.into_iter().any(|name| name == profile) {
        Ok(())
    } else {
        Err(format!("AppArmor profile {profile:?} is not loaded on this node"))
    }
}

/// Applies the profile on the next `exec` by this process or a forked child.
pub fn apply_at_exec(profile: &str) -> Result<(), String> {
    let write = |path: &&str| {
        let flags = OpenFlags::O_WRONLY | OpenFlags::O_CLOEXEC;
        let result =
            ProcfsHandle::new().and_then(|proc| proc.open(ProcfsBase::ProcSelf, path, flags));
        let mut file = result.map_err(|e| e.to_string())?;
        file.write_all(format!("exec {profile}").as_bytes()).map_err(|e| e.to_string())
    };
    let mut last_error = String::new();
    for path in EXEC_ATTR_PATHS {
        match write(path) {
            Ok(()) => return Ok(()),
            Err(error) => last_error = error,
        }
    }
    Err(format!("failed to apply AppArmor profile {profile:?}: {last_error}"))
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
        assert_eq!(check("web").unwrap_err(), missing);
        let parameters = dir.path().join("module/apparmor/parameters");
        fs::create_dir_all(&parameters).unwrap();
        fs::write(parameters.join("enabled"), "Y\n").unwrap();
        assert_eq!(check("web"), Ok(()));
        let list = dir.path().join("kernel/security/apparmor");
        fs::create_dir_all(&list).unwrap();
        fs::write(list.join("profiles"), "/usr/bin/man (enforce)\nweb (complain)\n").unwrap();
        assert_eq!(check("web"), Ok(()));
        let unknown = "AppArmor profile \"db\" is not loaded on this node";
        assert_eq!(check("db").unwrap_err(), unknown);
    }
}
