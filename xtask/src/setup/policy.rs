//! Debian's packages start their services when they are installed, which could disturb the tests. So a policy forbids this
//! during the installation, and the services are disabled at boot.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};

use crate::process;

/// The program that Debian's maintainer scripts ask before they start a service. Exit code 101 forbids it.
const POLICY: &str = "/usr/sbin/policy-rc.d";
/// A mark in the policy's file. By this, a later run recognises a policy that was left by a killed one.
const MARKER: &str = "# cargo xtask setup: starts nothing while it installs packages.";

/// The policy. It is removed when this is dropped.
pub struct PolicyGuard {
    owned: bool,
}

impl Drop for PolicyGuard {
    fn drop(&mut self) {
        if self.owned {
            let _ = fs::remove_file(POLICY);
        }
    }
}

/// Installs the policy, unless the machine has another one.
pub fn block_service_starts() -> Result<PolicyGuard> {
    let path = Path::new(POLICY);
    if path.exists() && !fs::read_to_string(path).is_ok_and(|text| text.contains(MARKER)) {
        return Ok(PolicyGuard { owned: false });
    }
    fs::write(path, script(std::process::id())).with_context(|| format!("write {POLICY}"))?;
    let guard = PolicyGuard { owned: true };
    let executable = fs::Permissions::from_mode(0o755);
    fs::set_permissions(path, executable).with_context(|| format!("make {POLICY} executable"))?;
    Ok(guard)
}

/// The script of the policy. It forbids nothing after the process that wrote it has ended.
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
            let outcome = if disabled { "does not start at boot" } else { "may start at boot" };
            println!("setup: {unit} {outcome}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn code(pid: u32) -> Option<i32> {
        Command::new("sh").args(["-c", &script(pid)]).status().unwrap().code()
    }

    #[test]
    fn policy_expires_with_its_process() {
        assert_eq!(code(std::process::id()), Some(101));
        assert_eq!(code(u32::MAX), Some(0));
    }
}
