//! Lab teardown. Handles labs that are incomplete, have a corrupt record, or lost their processes
//! to a kill or a reboot. Teardown continues after errors, reports all of them, and can be retried.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use crate::cgroup;
use crate::error::LabError;
use crate::layout::Layout;
use crate::mounts;
use crate::network;
use crate::process::{ProcessFilter, kill_matching};
use crate::progress::{ProgressCallback, ProgressEvent};
use crate::tool::run;

/// Timeout for killed processes to exit. Freeing their memory can be slow.
const KILL_TIMEOUT: Duration = Duration::from_secs(30);

/// Removes all of the lab's processes, mounts, links, namespaces, cgroups and files. The caller
/// must hold the lab lock.
pub(crate) fn remove(
    layout: &Layout,
    name: &str,
    progress: ProgressCallback<'_>,
) -> Result<(), LabError> {
    let mut failures = Vec::new();

    let filter = ProcessFilter::new(&layout.cgroup(), &pins(layout));
    let (killed, survivors) = kill_matching(&filter, KILL_TIMEOUT);
    if killed > 0 {
        progress(ProgressEvent::Killed { processes: killed });
    }
    failures.extend(survivors.iter().map(|pid| format!("process {pid} did not exit")));

    if let Err(error) = network::remove_machine_link(layout) {
        failures.push(error.to_string());
    }
    match mounts::unmount_under(&layout.dir) {
        Ok(unmount_errors) => failures.extend(unmount_errors),
        Err(error) => failures.push(error.to_string()),
    }
    failures.extend(cgroup::remove(&layout.cgroup()));

    // Delete files only after all mounts are removed, to avoid deleting the contents of a mount.
    if failures.is_empty()
        && let Err(error) = remove_dir(&layout.dir)
    {
        failures.push(error.to_string());
    }

    if !failures.is_empty() {
        return Err(LabError::PartialRemoval { lab: name.to_owned(), failures });
    }
    progress(ProgressEvent::Removed { lab: name.to_owned() });
    Ok(())
}

/// Recursively removes a directory if it exists. Uses `rm` because containers can create trees deep
/// enough to exhaust the stack and file descriptors in `std::fs::remove_dir_all`.
pub(crate) fn remove_dir(dir: &Path) -> Result<(), LabError> {
    run(Command::new("rm").args(["-rf", "--"]).arg(dir), "").map(drop)
}

/// Lists all potential namespace pins without consulting the lab record.
fn pins(layout: &Layout) -> Vec<PathBuf> {
    let Ok(entries) = fs::read_dir(layout.pin_dir()) else { return Vec::new() };
    entries.flatten().map(|entry| entry.path()).collect()
}

#[cfg(test)]
mod tests {
    use nix::fcntl::{OFlag, openat};
    use nix::sys::stat::{Mode, mkdirat};

    use super::*;

    #[test]
    fn removes_deeply_nested_directories() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("lab");
        fs::create_dir(&path).unwrap();
        let mut deepest = std::os::fd::OwnedFd::from(fs::File::open(&path).unwrap());
        for _ in 0..5_000 {
            mkdirat(&deepest, "a", Mode::S_IRWXU).unwrap();
            let flags = OFlag::O_DIRECTORY | OFlag::O_CLOEXEC;
            deepest = openat(&deepest, "a", flags, Mode::empty()).unwrap();
        }
        remove_dir(&path).unwrap();
        assert!(!path.exists());
        remove_dir(&path).unwrap();
    }
}
