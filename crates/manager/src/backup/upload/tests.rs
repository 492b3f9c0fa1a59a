//! Tests of the decisions to take and upload a snapshot.

use swarm_raft_store::StoreError;

use super::*;

#[test]
fn upload_is_due_without_a_snapshot_or_after_a_newer_automatic_one() {
    let file =
        |at| SnapshotFile { saved_at: Some(time::from_nanos(at)), ..SnapshotFile::default() };
    let mut target = BackupTarget::default();
    assert!(is_due(&target, None));
    target.last_snapshot =
        Some(Backup { created_at: Some(time::from_nanos(5)), ..Backup::default() });
    assert!(!is_due(&target, None));
    assert!(!is_due(&target, Some(&file(4))));
    assert!(is_due(&target, Some(&file(6))));
}

async fn update_target(store: &Store, update: impl Fn(&mut BackupTarget)) {
    let commit = store.transact::<_, StoreError>(0, |tx| {
        let mut cluster = tx.view().cluster().unwrap().clone();
        update(&mut cluster.backup_targets[0]);
        tx.update(cluster)
    });
    commit.await.unwrap();
}

#[tokio::test]
async fn upload_status_does_not_count_as_a_change() {
    let store = Store::standalone();
    let backup_targets = vec![BackupTarget::default()];
    let cluster = Cluster { id: "cluster".into(), backup_targets, ..Cluster::default() };
    store.transact(0, |tx| tx.create(cluster.clone())).await.unwrap();
    let version = store.view().version();
    update_target(&store, |target| target.last_snapshot = Some(Backup::default())).await;
    update_target(&store, |target| target.snapshot_error = "failed".into()).await;
    assert!(is_unchanged_since(&store, version));
    update_target(&store, |target| target.url = "/backups".into()).await;
    assert!(!is_unchanged_since(&store, version));
}
