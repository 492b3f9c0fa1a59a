//! Damaged repositories, and their repair with the commands of the backup guide.

use super::*;

/// A way in which the storage fails.
#[derive(Debug, Clone, Copy)]
enum Fault {
    Delete,
    Truncate,
    /// Changes bytes near the start, but not the size.
    Overwrite,
}

impl Fault {
    fn apply(self, path: &Path) {
        let file = File::options().write(true).open(path).unwrap();
        match self {
            Self::Delete => fs::remove_file(path).unwrap(),
            Self::Truncate => file.set_len(file.metadata().unwrap().len() / 2).unwrap(),
            Self::Overwrite => file.write_all_at(&[0; 16], 20).unwrap(),
        }
    }
}

impl Fixture {
    /// Returns the pack with the contents of the largest file.
    fn largest_pack(&self) -> PathBuf {
        self.files("data").pop().unwrap().1
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn lost_pack_stops_retention_and_is_stored_again_after_a_repair() {
    let fixture = Fixture::new();
    fixture.prepare().await.unwrap();
    fixture.back_up_file("file", 0).await;
    Fault::Delete.apply(&fixture.largest_pack());

    fixture.backup().await.unwrap();
    assert_eq!(fixture.forget(1).await.unwrap_err().kind, ErrorKind::Corrupt);
    assert_eq!(fixture.list().await.unwrap().len(), 2);

    fixture.restic(&["repair", "index"]);
    fixture.backup().await.unwrap();
    fixture.forget(1).await.unwrap();
    fixture.assert_restores_the_volume().await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn changed_bytes_fail_the_restore_until_they_are_repaired() {
    let fixture = Fixture::new();
    fixture.prepare().await.unwrap();
    fixture.back_up_file("file", 0).await;
    let pack = fixture.largest_pack();
    Fault::Overwrite.apply(&pack);

    let error = fixture.restore(None, 0).await.unwrap_err();
    assert!(error.message.starts_with("failed to restore \"/file\": "), "{error}");

    fixture.restic(&["repair", "packs", pack.file_name().unwrap().to_str().unwrap()]);
    fixture.backup().await.unwrap();
    fixture.assert_restores_the_volume().await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn older_backup_is_not_taken_for_a_lost_or_damaged_one() {
    let mut fixture = Fixture::new();
    fixture.prepare().await.unwrap();
    let older = fixture.back_up_file("file", 0).await;
    let newer = fixture.back_up_file("file", 1).await;
    let snapshot_file = fixture.target.join("repo/snapshots").join(&newer.id);

    Fault::Truncate.apply(&snapshot_file);
    assert_eq!(fixture.list().await.unwrap_err().kind, ErrorKind::Corrupt);
    assert_eq!(fixture.restore(None, 0).await.unwrap_err().kind, ErrorKind::Corrupt);

    Fault::Delete.apply(&snapshot_file);
    fixture.repository.last_backup_at = Some(newer.created_at);
    assert!(fixture.restore(None, 0).await.unwrap_err().message.contains("is missing"));
    fixture.restore(Some(&older.id), 0).await.unwrap();
}
