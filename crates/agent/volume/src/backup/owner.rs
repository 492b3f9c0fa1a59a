//! The cluster that has created a snapshot. A staging cluster or a rehearsed recovery can use the
//! repository of the production cluster, and neither may delete or mistake the other's snapshots.

use super::snapshot::{StoredSnapshot, Tag};

/// Returns the owner of `snapshot` if it has one other than `own`.
pub fn other<'s>(snapshot: &'s StoredSnapshot, own: &str) -> Option<&'s str> {
    snapshot.tag(Tag::Cluster).filter(|owner| *owner != own)
}

/// Returns the snapshots of the cluster `own`. Those without an owner, which a user has created with
/// restic, count only if no other cluster uses the repository.
pub fn own_snapshots(snapshots: &[StoredSnapshot], own: &str) -> Vec<StoredSnapshot> {
    let is_shared = snapshots.iter().any(|snapshot| other(snapshot, own).is_some());
    snapshots
        .iter()
        .filter(|snapshot| !is_shared || snapshot.tag(Tag::Cluster) == Some(own))
        .cloned()
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn snapshot_without_an_owner_is_not_claimed_in_a_shared_repository() {
        let mut snapshots = [StoredSnapshot::default(), StoredSnapshot::default()];
        snapshots[1].tags.push(Tag::Cluster.with("production"));

        assert_eq!(own_snapshots(&snapshots, "production").len(), 2);
        assert!(own_snapshots(&snapshots, "new").is_empty());
    }
}
