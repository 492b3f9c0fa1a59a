//! restic's lock files, which prevent a prune from deleting the data of a concurrent backup.
//!
//! A process writes its lock and then looks for conflicting ones, so at least one of two processes
//! detects the other.

use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::time::{Duration, SystemTime};

use rustic_core::Id;
use rustic_core::jiff::{SignedDuration, Timestamp};
use rustix::process::{Pid, test_kill_process};
use serde::{Deserialize, Serialize};

use super::cipher::hash;
use super::error::{Result, corrupt, other};
use super::repository::Files;
use crate::job::{ErrorKind, JobError};

const LOCK_DIR: &str = "locks";
/// User name in the locks of this program.
const USERNAME: &str = "swarmd";
const REFRESH_INTERVAL: Duration = Duration::from_secs(60);
/// Time without a refresh after which the owner stops modifying the repository.
const LEASE: Duration = Duration::from_secs(300);
/// Age at which a lock of this program is stale. The difference from [`LEASE`] allows for clock
/// skew.
const STALE_AGE: SignedDuration = SignedDuration::from_mins(10);
/// Age at which a lock of restic is stale.
const RESTIC_STALE_AGE: SignedDuration = SignedDuration::from_mins(30);
/// First byte of a compressed file.
const COMPRESSED: u8 = 2;
/// Maximum size of a decompressed lock, in bytes.
const MAX_LOCK_SIZE: usize = 4096;

/// Type of a lock. Any number of shared locks can exist at the same time.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    Shared,
    Exclusive,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Lock {
    time: Timestamp,
    exclusive: bool,
    hostname: String,
    username: String,
    pid: i32,
}

impl Lock {
    fn new(mode: Mode) -> Self {
        Self {
            time: Timestamp::now(),
            exclusive: mode == Mode::Exclusive,
            hostname: nix::unistd::gethostname().unwrap_or_default().to_string_lossy().into(),
            username: USERNAME.to_owned(),
            pid: rustix::process::getpid().as_raw_pid(),
        }
    }

    /// Returns whether the owner has exited, from the point of view of the owner of `own`.
    fn is_stale(&self, own: &Self) -> bool {
        let max_age = if self.username == USERNAME { STALE_AGE } else { RESTIC_STALE_AGE };
        if own.time.duration_since(self.time) > max_age {
            return true;
        }

        // The process can be looked up only on its own host.
        if self.hostname != own.hostname {
            return false;
        }
        let Some(pid) = Pid::from_raw(self.pid.max(0)) else { return false };
        test_kill_process(pid) == Err(rustix::io::Errno::SRCH)
    }
}

/// Result of work that has succeeded under a lock.
#[derive(Debug)]
pub struct Unlocked<T> {
    pub value: T,
    /// Failure to remove the lock, which then blocks other processes until it is stale.
    pub removal: Result<()>,
}

/// Runs `work` while holding a lock. Fails if another process holds a conflicting one.
pub fn with_lock<T>(
    files: &Files,
    mode: Mode,
    work: impl FnOnce() -> Result<T>,
) -> Result<Unlocked<T>> {
    let first_id = write(files, mode)?;
    let mut ids = vec![first_id];
    let result = check_conflicts(files, mode, first_id).and_then(|()| {
        std::thread::scope(|scope| {
            // Dropping the sender after `work` ends the thread.
            let (_running, finished) = mpsc::channel();
            let ids = &mut ids;
            scope.spawn(move || refresh(files, mode, ids, &finished));
            work()
        })
    });

    let result = result.and_then(|value| files.backend.check_lock_exists().map(|()| value));
    files.backend.set_lock_path(None);

    match result {
        Ok(value) => Ok(Unlocked { value, removal: remove(files, &ids) }),
        // An attempt to remove the lock would only wait for another timeout.
        Err(error) if error.kind == ErrorKind::Unreachable => Err(error),
        Err(error) => match remove(files, &ids) {
            Ok(()) => Err(error),
            Err(removal) => Err(JobError::new(error.kind, format!("{error}; {removal}"))),
        },
    }
}

fn remove(files: &Files, ids: &[Id]) -> Result<()> {
    for id in ids {
        files.backend.store.remove(&path(*id)).map_err(|error| {
            JobError::new(error.kind, format!("the backup repository remains locked: {error}"))
        })?;
    }
    Ok(())
}

/// Replaces the lock periodically until `finished` is disconnected. If that keeps failing, the
/// lease ends the job. `ids` are the lock files that have not been removed.
fn refresh(files: &Files, mode: Mode, ids: &mut Vec<Id>, finished: &Receiver<()>) {
    while finished.recv_timeout(REFRESH_INTERVAL) == Err(RecvTimeoutError::Timeout) {
        // A new lock would hide that another process has removed the old one.
        if files.backend.check_lock_exists().is_err() {
            continue;
        }

        if let Ok(new_id) = write(files, mode) {
            if remove(files, ids).is_ok() {
                ids.clear();
            }
            ids.push(new_id);
        }
    }
}

fn write(files: &Files, mode: Mode) -> Result<Id> {
    let deadline = SystemTime::now() + LEASE;
    files.backend.check()?;

    let data = files.cipher.encrypt(&serde_json::to_vec(&Lock::new(mode)).map_err(other)?)?;
    let id = hash(&data);
    files.backend.store.write(&path(id), vec![data.into()])?;

    files.backend.set_lock_deadline(deadline);
    files.backend.set_lock_path(Some(path(id)));
    Ok(id)
}

/// Removes stale locks, and fails if another one conflicts with `mode`.
fn check_conflicts(files: &Files, mode: Mode, own_id: Id) -> Result<()> {
    let store = &files.backend.store;
    let own = Lock::new(mode);

    // The second pass finds a lock that was replaced between the list and the read.
    let mut checked = vec![own_id];
    for _ in 0..2 {
        for (id, size) in store.list(LOCK_DIR)? {
            // restic also ignores empty files, which an interrupted upload can leave.
            if size == 0 || checked.contains(&id) {
                continue;
            }
            checked.push(id);

            let Some(lock) = read(files, id)? else { continue };
            if lock.is_stale(&own) {
                store.remove(&path(id))?;
            } else if lock.exclusive || own.exclusive {
                let Lock { pid, hostname, time, .. } = lock;
                return Err(other(format_args!(
                    "the backup repository is locked by PID {pid} on {hostname:?} as of {time:.0}"
                )));
            }
        }
    }
    Ok(())
}

fn read(files: &Files, id: Id) -> Result<Option<Lock>> {
    let Some(data) = files.backend.store.read(&path(id), None)? else { return Ok(None) };
    match decode(files, &data) {
        Some(lock) => Ok(Some(lock)),
        None => Err(corrupt(format_args!("invalid lock file {}", path(id)))),
    }
}

fn decode(files: &Files, data: &[u8]) -> Option<Lock> {
    let mut json = files.cipher.decrypt(data)?;
    if let Some((&COMPRESSED, rest)) = json.split_first() {
        json = zstd::bulk::decompress(rest, MAX_LOCK_SIZE).ok()?;
    }
    serde_json::from_slice(&json).ok()
}

fn path(id: Id) -> String {
    format!("{LOCK_DIR}/{}", id.to_hex().as_str())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backup::repository;
    use crate::job::{Expected, Repository, Storage};

    fn create_repository(dir: &std::path::Path) -> Files {
        let storage = Storage::Directory { target: dir.into(), path: "".into() };
        let location = Repository {
            storage,
            password: "password".into(),
            expected: Expected::Nothing,
            is_local: true,
            owner: String::new(),
            last_backup_at: None,
        };
        repository::create(&location).unwrap();
        repository::open(&location).unwrap().0
    }

    #[test]
    fn work_fails_if_another_process_has_removed_its_lock() {
        let dir = tempfile::tempdir().unwrap();
        let files = create_repository(dir.path());

        let store = &files.backend.store;
        let steal_lock = || store.remove(&path(store.list(LOCK_DIR)?[0].0));

        let error = with_lock(&files, Mode::Shared, steal_lock).unwrap_err();
        assert!(error.message.contains("has removed the lock"), "{error}");
    }

    #[test]
    fn exclusive_lock_conflicts_with_any_other() {
        let dir = tempfile::tempdir().unwrap();
        let files = create_repository(dir.path());
        let nest = |outer, inner| with_lock(&files, outer, || with_lock(&files, inner, || Ok(())));
        nest(Mode::Shared, Mode::Shared).unwrap();
        for (outer, inner) in [(Mode::Shared, Mode::Exclusive), (Mode::Exclusive, Mode::Shared)] {
            assert!(nest(outer, inner).unwrap_err().message.contains("is locked by PID"));
        }
        assert_eq!(files.backend.store.list(LOCK_DIR).unwrap(), []);
    }

    #[test]
    fn work_fails_if_its_lock_cannot_be_read() {
        let dir = tempfile::tempdir().unwrap();
        let files = create_repository(dir.path());

        // A directory in the place of the lock can be neither read nor removed like a file.
        let damage_lock = || {
            let lock = dir.path().join(path(files.backend.store.list(LOCK_DIR)?[0].0));
            std::fs::remove_file(&lock).map_err(other)?;
            std::fs::create_dir(&lock).map_err(other)?;
            // On some filesystems, an empty directory has no bytes that could fail to be read.
            std::fs::write(lock.join("entry"), "").map_err(other)
        };

        let error = with_lock(&files, Mode::Shared, damage_lock).unwrap_err();
        assert!(error.message.contains("failed to read"), "{error}");
    }

    #[test]
    fn failed_removal_says_that_the_lock_remains() {
        let dir = tempfile::tempdir().unwrap();
        let files = create_repository(dir.path());
        let id = Id::random();
        std::fs::create_dir_all(dir.path().join(path(id))).unwrap();

        let error = remove(&files, &[id]).unwrap_err();
        assert!(error.message.contains("remains locked"), "{error}");
    }

    #[test]
    fn lock_is_stale_if_old_or_its_local_owner_has_exited() {
        let own = Lock::new(Mode::Shared);
        let is_stale = |hostname: &str, username: &str, minutes| {
            let time = own.time - SignedDuration::from_mins(minutes);
            let (hostname, username) = (hostname.to_owned(), username.to_owned());
            Lock { time, exclusive: true, hostname, username, pid: i32::MAX }.is_stale(&own)
        };
        assert!(is_stale(&own.hostname, USERNAME, 0));
        assert!(!is_stale("remote", USERNAME, 9) && is_stale("remote", USERNAME, 11));
        assert!(!is_stale("remote", "root", 29) && is_stale("remote", "root", 31));
    }
}
