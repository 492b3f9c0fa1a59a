//! The backups that retention must not delete.

use super::*;

#[tokio::test]
#[ignore = "needs root"]
async fn dumps_do_not_expire_while_the_verified_one_is_missing() {
    let mut fixture = Fixture::new();
    fixture.consistency = "dump";
    fixture.prepare().await.unwrap();
    let verified = fixture.back_up_file("dump", 0).await;
    fixture.back_up_file("dump", 1).await;
    let newest = fixture.back_up_file("dump", 2).await;
    let retention = Some(Retention { last: 1, ..Retention::default() });

    let loaded = |id| Protected { loaded_id: Some(id), verified_id: None };
    let error = fixture.run_forget(retention, loaded("0".repeat(64))).await.unwrap_err();
    assert!(error.message.contains("last verified backup"), "{error}");

    fixture.run_forget(retention, loaded(verified.id.clone())).await.unwrap();
    assert_eq!(fixture.list().await.unwrap(), [verified, newest]);
}

#[tokio::test]
#[ignore = "needs root"]
async fn verified_backup_outlasts_a_corrupt_successor() {
    let fixture = Fixture::new();
    fixture.prepare().await.unwrap();
    let verified = fixture.back_up_file("file", 0).await;
    let intact = fixture.files("data");
    fixture.back_up_file("file", 1).await;
    let (_, pack) = fixture.files("data").into_iter().rfind(|file| !intact.contains(file)).unwrap();
    File::options().write(true).open(pack).unwrap().write_all_at(&[0; 16], 20).unwrap();

    let retention = Some(Retention { last: 1, ..Retention::default() });
    let protected = Protected { verified_id: Some(verified.id.clone()), loaded_id: None };
    fixture.run_forget(retention, protected).await.unwrap();

    fixture.restore(None, 0).await.unwrap_err();
    let restored = fixture.restore(Some(&verified.id), 0).await.unwrap();
    assert!(fs::read(restored.join("file")).unwrap() == random(0, 100_000));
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
