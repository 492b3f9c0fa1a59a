//! Reboots of lab hosts. A host is only a set of namespaces, so its daemon always gets a reboot
//! command from the lab, and never uses the machine's init system.
//!
//! A process cannot recreate the namespaces that it is in. The command therefore only writes the
//! host's name to a FIFO, and a helper outside the hosts runs `swarmctl lab reboot` for it.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Stdio;

use nix::errno::Errno;
use nix::sys::stat::Mode;
use nix::unistd::mkfifo;

use crate::error::LabError;
use crate::lab::Lab;
use crate::layout::Layout;
use crate::network::netns_command;
use crate::record::LabRecord;
use crate::tool::{run, spawn_error};
use crate::{ROOT_ENV_VAR, cgroup, daemon};

/// The FIFO in the lab's directory.
const REQUESTS_FILE: &str = "reboot-requests";

/// The reboot command, in the directory of its host. The write blocks if there is no helper.
const COMMAND_SCRIPT: &str = r#"#!/bin/sh
host=${0%/*}
exec timeout 10 sh -c 'echo "$1" > "$2"' reboot "${host##*/}" "${host%/*}/reboot-requests"
"#;

/// The helper: exits if another one has the lock, joins the cgroup `$1` (if any), and runs the
/// remaining arguments for each line of the FIFO `$2`. The daemons must not inherit the lock.
const HELPER_SCRIPT: &str = r#"exec 8> "$2.lock" 9<> "$2"
flock -n 8 || exit 0
[ -z "$1" ] || echo $$ > "$1"
log=$2.log
shift 2
while read -r host <&9; do "$@" "$host" >> "$log" 2>&1 8>&- 9>&-; done
"#;

/// Writes the reboot command of a host.
pub(crate) fn write_command(layout: &Layout, host: &str) -> Result<(), LabError> {
    let path = layout.reboot_command(host);
    fs::write(&path, COMMAND_SCRIPT)
        .and_then(|()| fs::set_permissions(&path, fs::Permissions::from_mode(0o755)))
        .map_err(LabError::with_path("write", &path))
}

/// Starts the helper unless it is running. It runs until the lab is removed, which finds it by its
/// cgroup or its network namespace.
pub(crate) fn start_helper(layout: &Layout, record: &LabRecord) -> Result<(), LabError> {
    let requests = layout.dir.join(REQUESTS_FILE);
    match mkfifo(&requests, Mode::S_IRUSR | Mode::S_IWUSR) {
        Ok(()) | Err(Errno::EEXIST) => {}
        Err(errno) => return Err(LabError::with_path("create", &requests)(errno)),
    }

    let procs_file = cgroup::create(&format!("{}/reboot", layout.cgroup()));
    let mut helper = netns_command(&layout.bridge_pin(), "setsid");
    helper
        .args(["--fork", "sh", "-c", HELPER_SCRIPT, "lab-reboot"])
        .arg(procs_file.unwrap_or_default())
        .arg(&requests)
        .arg(&record.swarmctl)
        .args(["lab", "reboot", "--name", &record.name])
        .envs(layout.dir.parent().map(|root| (ROOT_ENV_VAR, root)))
        .current_dir("/")
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null());
    helper.status().map(drop).map_err(|error| spawn_error(&helper, error))
}

impl Lab {
    /// Shuts a host down in the order of the daemon's systemd units, and boots it again.
    pub fn reboot(&self, host: &str) -> Result<(), LabError> {
        let program = daemon::program(&self.layout, &self.record, host)?;
        let mut shutdown = self.command(host, &program.to_string_lossy())?;
        // Opening the engine prepares the parent cgroup, which must not be created outside the lab.
        run(shutdown.args(["--cgroup-parent", &self.host_cgroup(host), "shutdown"]), "")?;

        self.stop(host)?;
        self.power_off(host)?;
        self.boot_ready(host)
    }
}
