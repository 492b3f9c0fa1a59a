//! The logs of the daemon, its helpers and the kernel. Container logs are never included.
//!
//! Helpers inherit the daemon's standard error, so the journal or the file that it refers to also
//! has their messages and those of earlier runs.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use super::source::{self, Output};
use crate::Sources;

const STDERR: &str = "/proc/self/fd/2";
/// Name of the unit that the packages install.
const UNIT: &str = "swarmd.service";
/// Number of journal entries. They fit in the size limit, which would remove the newest.
const JOURNAL_LINES: &str = "10000";
/// Maximum size of the log of one shim, and of all of them, in bytes.
const MAX_SHIM_LOG_SIZE: u64 = 16 << 10;
const MAX_SHIM_LOGS_SIZE: usize = 1 << 20;

/// Returns the logs in memory and in files. Blocks.
pub fn from_files(sources: &Sources) -> Vec<Output> {
    let mut logs =
        vec![("swarmd.log", Ok(sources.recent_log.clone())), ("shims.log", Ok(shims(sources)))];
    if Path::new(STDERR).is_file() {
        logs.push(("stderr.log", source::read_tail(Path::new(STDERR), source::MAX_SIZE)));
    }
    logs
}

/// Returns the journal of the daemon's unit, if it logs there, and the kernel's warnings.
pub async fn from_commands() -> Vec<Output> {
    let kernel = source::run("dmesg", vec!["--level=emerg,alert,crit,err,warn"]);
    if !logs_to_journal() {
        return vec![("kernel.log", kernel.await)];
    }

    let cgroups = tokio::fs::read_to_string("/proc/self/cgroup").await.unwrap_or_default();
    let journal = source::run("journalctl", journal_args(unit_name(&cgroups)));
    let (kernel, journal) = tokio::join!(kernel, journal);
    vec![("kernel.log", kernel), ("journal.log", journal)]
}

/// Returns whether standard error is connected to the journal. See systemd.exec(5).
fn logs_to_journal() -> bool {
    let Ok(stderr) = std::fs::metadata(STDERR) else { return false };
    let Ok(journal_stream) = std::env::var("JOURNAL_STREAM") else { return false };
    journal_stream == format!("{}:{}", stderr.dev(), stderr.ino())
}

/// Returns the innermost service in the contents of `/proc/self/cgroup`, or the default unit.
fn unit_name(cgroups: &str) -> &str {
    cgroups.rsplit(['/', '\n']).find(|name| name.ends_with(".service")).unwrap_or(UNIT)
}

/// Selects the unit's standard output and systemd's messages about the unit. `--unit` would also
/// select the output of containers, which the daemon sends to the journal for the `journald` and
/// `syslog` drivers.
fn journal_args(unit: &str) -> Vec<String> {
    let options = ["--no-pager", "--output=short-iso-precise", "--lines", JOURNAL_LINES];

    let from_unit = format!("_SYSTEMD_UNIT={unit}");
    let about_unit = format!("UNIT={unit}");
    let matches = [from_unit.as_str(), "_TRANSPORT=stdout", "+", about_unit.as_str(), "_PID=1"];
    options.into_iter().chain(matches).map(str::to_owned).collect()
}

/// Concatenates the error output of the containers' shims.
fn shims(sources: &Sources) -> String {
    let mut text = String::new();
    for container in sources.engine.list() {
        let path = container.plan().dir.join("shim.log");
        let log = source::read_tail(&path, MAX_SHIM_LOG_SIZE).unwrap_or_default();

        if text.len() > MAX_SHIM_LOGS_SIZE {
            text.push_str("[truncated]\n");
            break;
        }
        if !log.is_empty() {
            text += &format!("==> {} <==\n{log}\n", container.name);
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_unit_in_cgroup_path() {
        assert_eq!(unit_name("0::/system.slice/node-a.service/daemon\n"), "node-a.service");
        assert_eq!(unit_name("0::/\n"), UNIT);
    }
}
