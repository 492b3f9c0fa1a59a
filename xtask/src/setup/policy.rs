//! Prevents Debian packages from starting services, which could interfere with tests. A policy
//! blocks service starts during installation, and the services are then disabled at boot.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};

use crate::process;

/// Script that Debian maintainer scripts consult before starting a service. Exit code 101 denies
/// the start.
const POLICY_PATH: &str = "/usr/sbin/policy-rc.d";
/// Marker line that identifies a policy left behind by a killed run.
const MARKER: &str = "# cargo xtask setup: starts nothing while it installs packages.";

/// Guard that removes the policy on drop.
pub struct PolicyGuard {
    remove_on_drop: bool,
}

impl Drop for PolicyGuard {
    fn drop(&mut self) {
        if self.remove_on_drop {
            let _ = fs::remove_file(POLICY_PATH);
        }
    }
}

/// Installs the policy, unless the system already has a different one.
pub fn block_service_starts() -> Result<PolicyGuard> {
    let path = Path::new(POLICY_PATH);
    if path.exists() && !fs::read_to_string(path).is_ok_and(|text| text.contains(MARKER)) {
        return Ok(PolicyGuard { remove_on_drop: false });
    }

    fs::write(path, script(std::process::id()))
        .with_context(|| format!("failed to write {POLICY_PATH}"))?;
    // From here on, an error removes the policy again.
    let guard = PolicyGuard { remove_on_drop: true };
    let executable = fs::Permissions::from_mode(0o755);
    fs::set_permissions(path, executable)
        .with_context(|| format!("failed to make {POLICY_PATH} executable"))?;
    Ok(guard)
}

/// Returns the policy script. It has no effect after process `pid` exits.
fn script(pid: u32) -> String {
    format!("#!/bin/sh\n{MARKER}\n[ -d /proc/{pid} ] && exit 101\nexit 0\n")
}

/// Disables the services of newly installed packages at boot.
pub fn disable_services(packages: &[&str]) {
    if !process::is_installed("systemctl") {
        return;
    }

    for package in packages {
        let unit = format!("{package}.service");
        let unit_dirs = ["/lib/systemd/system", "/usr/lib/systemd/system"];
        if unit_dirs.iter().any(|dir| Path::new(dir).join(&unit).exists()) {
            let disabled = process::succeeds(Command::new("systemctl").args(["disable", &unit]));
            let outcome = if disabled { "is disabled at boot" } else { "may start at boot" };
            println!("setup: {unit} {outcome}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn exit_code(pid: u32) -> Option<i32> {
        Command::new("sh").args(["-c", &script(pid)]).status().unwrap().code()
    }

    #[test]
    fn policy_expires_with_its_process() {
        assert_eq!(exit_code(std::process::id()), Some(101));
        assert_eq!(exit_code(u32::MAX), Some(0));
    }
}
