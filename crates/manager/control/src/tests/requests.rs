//! Idempotency of retried requests.

use super::*;

fn add_label_request(secret: &Secret) -> UpdateSecretRequest {
    let mut spec = secret.spec.clone().unwrap();
    spec.annotations.as_mut().unwrap().labels.insert("tier".into(), "db".into());
    let version = secret.meta.as_ref().unwrap().version;
    UpdateSecretRequest { secret_id: secret.id.clone(), version, spec: Some(spec) }
}

#[tokio::test]
async fn retried_update_returns_same_response() {
    let context = test_context().await;
    let update = add_label_request(&create_secret(&context, "password").await);
    let call = with_request_id(&context, "update_secret", "r1");
    let first = secret::update(&call, update.clone()).await.unwrap();
    let retry = secret::update(&call, update.clone()).await.unwrap();
    assert_eq!(first, retry);
    // The same update with a new request ID is based on an outdated version.
    let other = with_request_id(&context, "update_secret", "r2");
    let error = secret::update(&other, update).await.unwrap_err();
    assert_eq!(Status::from(error).code(), tonic::Code::Aborted);
}

#[tokio::test]
async fn retried_removal_preserves_recreated_object() {
    let context = test_context().await;
    create_secret(&context, "password").await;
    let removal = RemoveSecretRequest { secret: "password".into(), may_remove_stack: false };
    let call = with_request_id(&context, "remove_secret", "r1");
    secret::remove(&call, removal.clone()).await.unwrap();
    create_secret(&context, "password").await;
    secret::remove(&call, removal.clone()).await.unwrap();
    assert!(context.view().await.unwrap().by_name::<Secret>("password").is_some());
    // The same request ID does not suppress a different RPC.
    let removal = RemoveSecretRequest { secret: "nothing".into(), may_remove_stack: false };
    let error =
        secret::remove(&with_request_id(&context, "other", "r1"), removal).await.unwrap_err();
    assert!(matches!(error, ApiError::NotFound(_)), "{error}");
}

#[tokio::test]
async fn retried_create_does_not_restore_removed_object() {
    let context = test_context().await;
    let spec = SecretSpec {
        annotations: annotations("s"),
        data: b"hidden".to_vec(),
        ..Default::default()
    };
    let request = CreateSecretRequest { spec: Some(spec) };
    let call = with_request_id(&context, "create_secret", "r1");
    let created = secret::create(&call, request.clone()).await.unwrap();
    assert_eq!(secret::create(&call, request.clone()).await.unwrap(), created);
    secret::remove(&context, RemoveSecretRequest { secret: "s".into(), may_remove_stack: false })
        .await
        .unwrap();
    assert!(matches!(secret::create(&call, request).await, Err(ApiError::NotFound(_))));
    assert_eq!(context.view().await.unwrap().count::<Secret>(), 0);
}

#[tokio::test]
async fn rejects_malformed_request_id() {
    let context = test_context().await;
    let mut request = Request::new(());
    let long = "x".repeat(swarm_rpc::request_id::MAX_LEN + 1);
    request.metadata_mut().insert(swarm_rpc::request_id::HEADER, long.parse().unwrap());
    let status = context.for_request("update_secret", &request).err().unwrap();
    assert_eq!(status.code(), tonic::Code::InvalidArgument);
}
