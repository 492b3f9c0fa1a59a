//! Reports a manager that has had to give up committed writes, because the others have lost them.
//!
//! The store that it has moved aside is the only trace of those writes, so the problem lasts until
//! an admin deletes that directory.

use std::path::PathBuf;

use swarm_api::time::UnixTime;
use swarm_manager::manager::find_diverged_store;
use swarm_problem::{CHECK_FAILED, Check, Kind, Object, Report, Severity};

const WRITES_LOST: Kind = Kind::new(
    "writes-lost",
    Severity::Error,
    "A manager had committed changes that the other managers have lost in a revert.",
);

/// Searches the directory of the Raft store.
pub struct LostWrites;

impl Check<PathBuf> for LostWrites {
    fn kinds(&self) -> &'static [Kind] {
        &[WRITES_LOST]
    }

    fn check(&self, raft_dir: &PathBuf, _now: UnixTime, report: &mut Report) {
        let store = match find_diverged_store(raft_dir) {
            Ok(Some(store)) => store,
            Ok(None) => return,
            Err(error) => {
                let object = Object::named("check", WRITES_LOST.code);
                let cause = format!("failed to list {}: {error}", raft_dir.display());
                report.add(&CHECK_FAILED, object, cause, "check the disk and the swarmd log");
                return;
            }
        };

        let cause = "this manager had committed changes that the cluster has lost, because another \
                     manager was reverted to a snapshot while this one was down";
        let remedy = format!(
            "repeat the changes from before its outage, including removals of nodes and clients, \
             and check the data of all volumes; then delete its former store, {}",
            store.display()
        );
        report.add(&WRITES_LOST, Object::only("store"), cause, remedy);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unreadable_directory_fails_the_check() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let problems = LostWrites.problems(&file.path().to_owned(), UnixTime::EPOCH);
        assert_eq!(problems[0].code, CHECK_FAILED.code);
    }

    #[test]
    fn only_a_diverged_store_is_reported() {
        let dir = tempfile::tempdir().unwrap();
        let raft_dir = dir.path().join("raft");
        let problems = || LostWrites.problems(&raft_dir, UnixTime::EPOCH);
        assert_eq!(problems(), []);

        for name in ["raft", "raft.corrupt-1"] {
            std::fs::create_dir_all(raft_dir.join(name)).unwrap();
        }
        assert_eq!(problems(), []);

        std::fs::create_dir(raft_dir.join("raft.diverged-2")).unwrap();
        assert!(problems()[0].remedy.ends_with("raft.diverged-2"));
    }
}
