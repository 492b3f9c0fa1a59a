//! Backup targets and their credentials.

use super::*;

pub fn create_request(name: &str) -> SetBackupTargetRequest {
    let target =
        BackupTarget { name: name.into(), url: "s3:host/bucket".into(), ..Default::default() };
    let credentials = BackupCredentials {
        password: "password".into(),
        access_key_id: "key".into(),
        secret_access_key: "secret".into(),
    };
    SetBackupTargetRequest { target: Some(target), credentials: Some(credentials), update: false }
}

#[tokio::test]
async fn credentials_survive_updates_and_are_not_returned() {
    let context = cluster().await;
    let update = SetBackupTargetRequest { credentials: None, update: true, ..create_request("s3") };
    target::set(&context, update).await.unwrap();
    let rotation = UpdateClusterRequest {
        rotate_data_key: true,
        rotate_recovery_key: true,
        ..Default::default()
    };
    let returned = cluster::update(&context, rotation).await.unwrap().cluster.unwrap();
    assert_eq!((returned.backup_targets.len(), returned.keys), (1, None));
    let request = GetBackupRepositoryRequest { target: "s3".into(), volume: "data".into() };
    let response = target::get_repository(&context, request).await.unwrap();
    let credentials = response.repository.unwrap().credentials.unwrap();
    assert_eq!(credentials.password, swarm_ca::repository_password("password", "volumes/data"));
    assert_eq!(credentials.secret_access_key, "secret");
}

#[tokio::test]
async fn rejects_invalid_targets() {
    type Change = fn(&mut BackupTarget, &mut BackupCredentials);
    let context = cluster().await;
    let cases: [(Change, &str); 7] = [
        (|target, _| target.name = "s3".into(), "already exists"),
        (|target, _| target.name = "a/b".into(), "invalid name"),
        (|target, _| target.url = "s3:u:p@host/b".into(), "invalid backup URL"),
        (|target, _| target.url = "/backups".into(), "apply only to S3"),
        (|target, _| target.ca_pem = "-----BEGIN PRIVATE KEY-----".into(), "without private keys"),
        (|_, credentials| credentials.password.clear(), "a password is required"),
        (|_, credentials| credentials.access_key_id.clear(), "must be set together"),
    ];
    for (change, expected) in cases {
        let mut request = create_request("new");
        change(request.target.as_mut().unwrap(), request.credentials.as_mut().unwrap());
        let error = message(target::set(&context, request).await);
        assert!(error.contains(expected), "{error}");
    }
}

#[tokio::test]
async fn target_in_use_cannot_be_removed() {
    let context = cluster().await;
    let spec = with_mounts("db", 0, &["src=data,volume-label=swarm.backup.target=s3"]);
    create_service(&context, spec).await.unwrap();
    let remove =
        async || target::remove(&context, RemoveBackupTargetRequest { name: "s3".into() }).await;
    assert_eq!(message(remove().await), "backup target s3 is in use by service db");
    service::remove(&context, RemoveServiceRequest { service: "db".into() }).await.unwrap();
    remove().await.unwrap();
    let view = context.store.view();
    assert!(view.cluster().unwrap().keys.as_ref().unwrap().backup_credentials.is_empty());
}
