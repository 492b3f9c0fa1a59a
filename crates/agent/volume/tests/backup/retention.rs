//! The backups that retention must not delete.

use swarm_volume::job::DumpRun;

use super::damage::Fault;
use super::*;

impl Fixture {
    /// Backs up the volume after a command has written a dump of `size` bytes.
    async fn back_up_dump(&self, size: usize) -> Snapshot {
        let started_at = SystemTime::now();
        fs::write(self.source.join("dump.gz"), random(0, size)).unwrap();
        let job = Job::Backup {
            repository: self.repository.clone(),
            source: self.source.clone(),
            origin: None,
            hostname: "n1".into(),
            consistency: "dump".into(),
            dump: Some(DumpRun { started_at, finished_at: SystemTime::now() }),
            accept_shrink: false,
        };
        run(job).await.unwrap().remove(0)
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn silently_damaged_backup_displaces_nothing() {
    let fixture = Fixture::new();
    fixture.prepare().await.unwrap();
    let intact = fixture.back_up_file("file", 0).await;
    let earlier = fixture.files("data");
    fixture.back_up_file("file", 1).await;
    Fault::Overwrite.apply(&fixture.files_since("data", &earlier)[1]);

    // This backup reuses the damaged blob, about which nothing is known yet.
    fixture.backup().await.unwrap();
    assert_eq!(fixture.forget(2).await.unwrap_err().kind, ErrorKind::Corrupt);
    fixture.restore(Some(&intact.id), 0).await.unwrap();

    let healed = fixture.backup().await.unwrap();
    fixture.forget(1).await.unwrap();
    assert_eq!(fixture.list().await.unwrap(), [healed]);
    fixture.assert_restores_the_volume().await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn data_that_the_expired_backup_shares_is_not_read() {
    let fixture = Fixture::new();
    fixture.prepare().await.unwrap();
    fixture.back_up_file("unchanged", 0).await;
    // Reading this pack would fail.
    Fault::Overwrite.apply(&fixture.files("data").pop().unwrap().1);

    fixture.back_up_file("new", 1).await;
    fixture.forget(1).await.unwrap();
}

#[tokio::test]
#[ignore = "needs root"]
async fn incomplete_backup_does_not_count_and_recovers_with_its_pack() {
    let fixture = Fixture::new();
    fixture.prepare().await.unwrap();
    fixture.back_up_file("file", 0).await;
    let earlier = fixture.files("data");
    let incomplete = fixture.back_up_file("file", 1).await;
    let pack = fixture.files_since("data", &earlier).remove(1);
    let moved = fixture.dir.path().join("pack");
    fs::rename(&pack, &moved).unwrap();

    fixture.back_up_file("file", 2).await;
    let error = fixture.forget(2).await.unwrap_err();
    assert!(
        error.kind == ErrorKind::Other && error.message.contains(&incomplete.id[..12]),
        "{error}"
    );
    assert_eq!(fixture.list().await.unwrap().len(), 3);

    fs::rename(&moved, &pack).unwrap();
    fixture.forget(2).await.unwrap();
    assert_eq!(fixture.list().await.unwrap().len(), 2);
    fixture.restore(Some(&incomplete.id), 0).await.unwrap();
}

#[tokio::test]
#[ignore = "needs root"]
async fn prune_does_not_keep_the_damaged_copy_of_a_duplicate() {
    let fixture = Fixture::new();
    fixture.prepare().await.unwrap();
    fixture.back_up_file("file", 0).await;

    // A backup that does not see the index of a concurrent one stores the same data again. An
    // interrupted prune also leaves two copies.
    let (_, pack) = fixture.files("data").pop().unwrap();
    let (_, index) = fixture.files("index").remove(0);
    let moved = fixture.dir.path().join("index");
    fs::rename(&index, &moved).unwrap();
    fixture.backup().await.unwrap();
    fs::rename(&moved, &index).unwrap();

    Fault::Overwrite.apply(&pack);
    assert_eq!(fixture.forget(2).await.unwrap_err().kind, ErrorKind::Corrupt);
    fixture.prepare().await.unwrap();
    fixture.forget(1).await.unwrap();
    fixture.assert_restores_the_volume().await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn shrunk_dump_and_missing_verified_dump_displace_nothing() {
    let fixture = Fixture::new();
    fs::write(fixture.source.join("live"), random(1, 600_000)).unwrap();
    fixture.prepare().await.unwrap();
    let complete = fixture.back_up_dump(300_000).await;

    let shrunk = fixture.back_up_dump(100).await;
    assert_eq!(shrunk.shrunk_from_bytes, Some(300_000));
    assert_eq!(shrunk.shrunk_dump.as_ref().unwrap().path, "dump.gz");
    fixture.forget(1).await.unwrap();
    assert_eq!(fixture.list().await.unwrap(), [complete, shrunk]);

    assert_eq!(fixture.back_up_dump(200_000).await.shrunk_from_bytes, None);
    let job = Job::Forget {
        repository: fixture.repository.clone(),
        retention: Retention { last: 1, ..Retention::default() },
        protected_id: Some("0".repeat(64)),
        now: SystemTime::now(),
    };
    assert!(run(job).await.unwrap_err().message.contains("last verified backup"));
    assert_eq!(fixture.list().await.unwrap().len(), 3);
}

#[tokio::test]
#[ignore = "needs root"]
async fn clusters_do_not_delete_or_select_the_backups_of_another() {
    let mut fixture = Fixture::new();
    fixture.prepare().await.unwrap();
    fixture.back_up_file("file", 0).await;

    fixture.repository.owner = "staging".into();
    fixture.assert_restores_the_volume().await;
    fixture.back_up_file("file", 1).await;
    fixture.forget(1).await.unwrap();
    let owners: Vec<_> = fixture.list().await.unwrap().into_iter().map(|s| s.other_owner).collect();
    assert_eq!(owners, [Some("production".to_owned()), None]);

    fixture.repository.owner = "production".into();
    let restored = fixture.restore(None, 0).await.unwrap();
    assert!(fs::read(restored.join("file")).unwrap() == random(0, 100_000));

    fixture.repository.owner = "new".into();
    assert!(fixture.restore(None, 0).await.unwrap_err().message.contains("several other clusters"));
}
