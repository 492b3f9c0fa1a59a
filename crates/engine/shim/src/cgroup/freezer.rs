//! Freezes and thaws the processes of a container. Freezing succeeds only when the kernel reports
//! that all of them have stopped. Otherwise the container is thawed again.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use super::control_file::write;
use super::{ROOT, is_unified};

/// Maximum time to wait for all processes to stop.
const FREEZE_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// Number of polls after which a cgroup v1 that is still freezing is briefly thawed.
const POLLS_PER_THAW: u32 = 50;

/// Freezes or thaws all processes of a container. Blocks for up to ten seconds.
pub fn set_frozen(cgroup: &str, is_frozen: bool) -> io::Result<()> {
    let freezer = Freezer::of(cgroup);
    if is_frozen { freezer.freeze(FREEZE_TIMEOUT) } else { freezer.thaw() }
}

/// Returns whether the container's cgroup is frozen or freezing. An unreadable cgroup is not.
pub fn is_frozen(cgroup: &str) -> bool {
    match Freezer::of(cgroup) {
        // The other states are `FREEZING` and `FROZEN`.
        Freezer::V1(group) => {
            has_line(&group, "freezer.state", "THAWED").is_ok_and(|is_thawed| !is_thawed)
        }
        Freezer::V2(group) => has_line(&group, "cgroup.freeze", "1").unwrap_or(false),
    }
}

/// The cgroup directory that has the freezer's control files.
enum Freezer {
    V1(PathBuf),
    V2(PathBuf),
}

impl Freezer {
    fn of(cgroup: &str) -> Self {
        let relative = cgroup.trim_start_matches('/');
        if is_unified() {
            Self::V2(Path::new(ROOT).join(relative))
        } else {
            Self::V1(Path::new(ROOT).join("freezer").join(relative))
        }
    }

    fn freeze(&self, timeout: Duration) -> io::Result<()> {
        let result = self.poll_until_frozen(Instant::now() + timeout);
        if result.is_err() {
            self.thaw()?;
        }
        result
    }

    fn poll_until_frozen(&self, deadline: Instant) -> io::Result<()> {
        let mut polls: u32 = 0;
        while !self.try_freeze()? {
            if Instant::now() >= deadline {
                let message = "timed out waiting for the processes to freeze";
                return Err(io::Error::new(io::ErrorKind::TimedOut, message));
            }

            // On cgroup v1, a process that waits in the kernel for a frozen one never freezes.
            // Thawing the cgroup briefly lets that wait end before the next attempt.
            polls += 1;
            if matches!(self, Self::V1(_)) && polls.is_multiple_of(POLLS_PER_THAW) {
                self.thaw()?;
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        Ok(())
    }

    /// Requests the freeze and returns whether it is complete.
    fn try_freeze(&self) -> io::Result<bool> {
        match self {
            Self::V1(group) => {
                write(group, "freezer.state", "FROZEN")?;
                has_line(group, "freezer.state", "FROZEN")
            }
            Self::V2(group) => {
                write(group, "cgroup.freeze", 1)?;
                has_line(group, "cgroup.events", "frozen 1")
            }
        }
    }

    fn thaw(&self) -> io::Result<()> {
        let result = match self {
            Self::V1(group) => write(group, "freezer.state", "THAWED"),
            Self::V2(group) => write(group, "cgroup.freeze", 0),
        };
        match result {
            // The container has exited, and its cgroup has been removed.
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            other => other,
        }
    }
}

fn has_line(group: &Path, file: &str, expected: &str) -> io::Result<bool> {
    Ok(fs::read_to_string(group.join(file))?.lines().any(|line| line == expected))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stays_frozen_only_if_the_kernel_confirms() {
        let group = tempfile::tempdir().unwrap();
        let request = group.path().join("cgroup.freeze");
        let events = group.path().join("cgroup.events");
        let freezer = Freezer::V2(group.path().to_owned());
        fs::write(&request, "0").unwrap();

        fs::write(&events, "populated 1\nfrozen 0\n").unwrap();
        assert_eq!(freezer.freeze(Duration::ZERO).unwrap_err().kind(), io::ErrorKind::TimedOut);
        assert_eq!(fs::read_to_string(&request).unwrap(), "0");

        fs::write(&events, "populated 1\nfrozen 1\n").unwrap();
        freezer.freeze(Duration::ZERO).unwrap();
        assert_eq!(fs::read_to_string(&request).unwrap(), "1");
    }

    #[test]
    fn removed_cgroup_can_be_thawed_but_not_frozen() {
        for freezer in [Freezer::V1("/missing".into()), Freezer::V2("/missing".into())] {
            freezer.thaw().unwrap();
            assert!(freezer.freeze(Duration::ZERO).is_err());
        }
    }
}
