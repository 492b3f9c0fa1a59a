//! Deletion of old snapshots, but never of one that can be restored in favor of one that cannot.
//!
//! Reading the whole newest snapshot would prove that, but would make every backup as slow as a
//! restore. Damage in the blobs that it shares with an expired snapshot affects both, so only its
//! *other* blobs are read: if they are intact and the expired snapshot can be restored, so can the
//! newest one. That is nothing for an unchanged volume, and at most one snapshot's data.

use std::collections::HashSet;
use std::time::SystemTime;

use rustic_core::BlobId;
use rustic_core::jiff::Zoned;
use rustic_core::repofile::{SnapshotFile, SnapshotId};

use super::blob::Index;
use super::contents::Contents;
use super::error::{Result, corrupt, other, unless_corrupt};
use super::lock::{Mode, with_lock};
use super::repository::{self, Files, Handle};
use super::retention::{Policy, is_past};
use super::tree::Trees;
use super::{damage, owner, pack, prune, repair, shrink, snapshot};
use crate::job::{ErrorKind, JobError, Repository, Retention};

/// Length of a backup ID in messages, as in the output of `swarmctl`.
const SHORT_ID_LEN: usize = 12;

/// The rules that select the snapshots to delete.
struct Rules<'a> {
    policy: Policy,
    protected_id: Option<&'a str>,
    /// The cluster to whose snapshots the policy applies.
    owner: &'a str,
    now: Zoned,
}

/// The outcome of the rules.
#[derive(Default)]
struct Plan {
    expired: Vec<SnapshotId>,
    /// Blobs that must be intact before `expired` may be deleted.
    unconfirmed: HashSet<BlobId>,
    /// Incomplete snapshots that remain, oldest first.
    incomplete: Vec<SnapshotId>,
}

/// Deletes the cluster's snapshots that `retention` does not keep, except for `protected_id`, and all unused
/// data. Fails if `retention` keeps nothing. After [`ErrorKind::Corrupt`], the newest snapshot may
/// be damaged, and the next backup repairs the repository.
pub fn forget(
    repository: &Repository,
    retention: Retention,
    protected_id: Option<&str>,
    now: SystemTime,
) -> Result<()> {
    let policy = Policy::new(retention)?;
    let now = Zoned::try_from(now).map_err(other)?;
    let rules = Rules { policy, protected_id, owner: &repository.owner, now };
    let (files, handle) = repository::open(repository)?;
    files.backend.verify_writes();

    let unlocked =
        with_lock(&files, Mode::Exclusive, || match delete_expired(&files, handle, &rules) {
            Err(error) if error.kind == ErrorKind::Corrupt => match damage::mark(&files) {
                Ok(()) => Err(error),
                Err(marking) => Err(JobError::new(error.kind, format!("{error}; {marking}"))),
            },
            result => result,
        })?;
    unlocked.removal
}

fn delete_expired(files: &Files, handle: Handle, rules: &Rules<'_>) -> Result<()> {
    let backend = &files.backend;
    backend.store.remove_incomplete()?;

    // If an index file was lost, snapshots still need its packs, which a prune would delete.
    let unindexed = damage::check(files, &handle)?;
    if !unindexed.is_empty() {
        repair::rebuild_index(files, &handle, &unindexed)?;
    }

    let snapshots = snapshot::read_all(files, &handle)?;
    let index = backend.convert("read the index", handle.to_indexed())?;
    let plan = plan(files, &index, &snapshots, rules)?;
    let handle = index.drop_index();

    pack::read_back(files, &handle, &plan.unconfirmed)?;
    backend.convert("delete snapshots", handle.delete_snapshots(&plan.expired))?;

    // The rest of an incomplete snapshot may still be valuable, and the missing files may return.
    // But the library cannot tell which data is unused while one exists.
    if let Some(newest) = plan.incomplete.last() {
        return Err(other(format_args!(
            "some backups cannot be restored ({} in total, the newest is {}), and no space is freed \
             until they expire or you delete them with `restic forget`",
            plan.incomplete.len(),
            &newest.to_hex().as_str()[..SHORT_ID_LEN]
        )));
    }
    prune::prune(files, &handle)
}

/// Applies the rules to `snapshots`, which must be sorted by creation. Reads only their trees.
fn plan(
    files: &Files,
    index: &Index,
    snapshots: &[SnapshotFile],
    rules: &Rules<'_>,
) -> Result<Plan> {
    let now = &rules.now;
    let mut trees = Trees::new(files, index);
    let incomplete = find_incomplete(&mut trees, index, snapshots)?;

    let own = owner::own_snapshots(snapshots, rules.owner);
    let Some(newest) = own.iter().rfind(|snapshot| is_past(snapshot, now)) else {
        return Ok(Plan::default());
    };
    if incomplete.contains(&newest.id) {
        return Err(corrupt("the newest backup is incomplete"));
    }
    if let Some(id) = rules.protected_id.filter(|_| snapshot::is_dump(newest)) {
        check_protected(id, snapshots, &incomplete)?;
    }

    let expired = rules.policy.expired(&own, &incomplete, now);
    let mut expired = files.backend.convert("apply the retention policy", expired)?;
    expired.retain(|snapshot| Some(snapshot.id.to_hex().as_str()) != rules.protected_id);

    let regular = own.iter().rfind(|snapshot| {
        is_past(snapshot, now) && shrink::is_regular(snapshot) && !incomplete.contains(&snapshot.id)
    });
    let mut plan = Plan::default();
    for snapshot in expired {
        // A shrunk snapshot is no substitute for a regular one.
        let substitute = regular.filter(|_| shrink::is_regular(snapshot)).unwrap_or(newest);
        plan.unconfirmed.extend(difference(&mut trees, index, substitute, snapshot)?);
        plan.expired.push(snapshot.id);
    }

    let ids = snapshots.iter().map(|snapshot| snapshot.id);
    plan.incomplete =
        ids.filter(|id| incomplete.contains(id) && !plan.expired.contains(id)).collect();
    Ok(plan)
}

/// Fails unless the last verified dump can still be restored. A recovered cluster state can name one
/// that has expired since, and no other one is then known to be usable.
fn check_protected(
    id: &str,
    snapshots: &[SnapshotFile],
    incomplete: &HashSet<SnapshotId>,
) -> Result<()> {
    let protected = snapshots.iter().find(|snapshot| snapshot.id.to_hex().as_str() == id);
    if protected.is_some_and(|snapshot| !incomplete.contains(&snapshot.id)) {
        return Ok(());
    }
    Err(other(format_args!(
        "the last verified backup, {id:.SHORT_ID_LEN$}, is missing or damaged, so all backups are \
         kept until 'swarmctl volume verify' has loaded another dump"
    )))
}

/// Returns the snapshots that have a damaged tree, or use a blob that is not in the index.
fn find_incomplete(
    trees: &mut Trees<'_>,
    index: &Index,
    snapshots: &[SnapshotFile],
) -> Result<HashSet<SnapshotId>> {
    // A tree that complete snapshots share is read only once.
    let mut complete = Contents::default();
    let mut incomplete = HashSet::new();

    for snapshot in snapshots {
        match unless_corrupt(Contents::read(trees, index, snapshot.tree, &complete))? {
            Some(contents) => complete.extend(contents),
            None => {
                incomplete.insert(snapshot.id);
            }
        }
    }
    Ok(incomplete)
}

/// Returns the data blobs that `kept` uses and `expired` does not, or all of them if `expired` is
/// incomplete.
fn difference(
    trees: &mut Trees<'_>,
    index: &Index,
    kept: &SnapshotFile,
    expired: &SnapshotFile,
) -> Result<HashSet<BlobId>> {
    if kept.tree == expired.tree {
        return Ok(HashSet::new());
    }

    let shared = unless_corrupt(Contents::read(trees, index, expired.tree, &Contents::default()))?;
    Ok(Contents::read(trees, index, kept.tree, &shared.unwrap_or_default())?.data)
}
