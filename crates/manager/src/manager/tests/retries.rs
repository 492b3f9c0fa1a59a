//! Tests for idempotent retries across leader changes and for read-after-write consistency.

use tonic::Request;

use super::*;

fn with_request_id<T>(message: T, id: &str) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert(request_id::HEADER, id.parse().unwrap());
    request
}

fn label_update(secret: &Secret, value: &str) -> UpdateSecretRequest {
    let mut spec = secret.spec.clone().unwrap();
    spec.annotations.as_mut().unwrap().labels.insert("value".into(), value.into());
    let version = secret.meta.as_ref().unwrap().version;
    UpdateSecretRequest { secret_id: secret.id.clone(), version, spec: Some(spec) }
}

impl TestManager {
    async fn get_secret(&self, name: &str) -> Result<Secret, tonic::Status> {
        let request = GetSecretRequest { secret: name.into() };
        Ok(self.control_client().get_secret(request).await?.into_inner().secret.unwrap())
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn retried_update_returns_same_result_after_failover() {
    let first = bootstrap().await;
    let token = first.manager_token().await;
    let second = join(&first, &token).await;
    let third = join(&first, &token).await;
    retry(|| second.add_secret("s")).await;
    let update = label_update(&second.get_secret("s").await.unwrap(), "new");
    let response =
        second.control_client().update_secret(with_request_id(update.clone(), "r1")).await.unwrap();
    let updated = response.into_inner().secret.unwrap();
    first.stop().await;
    let resend =
        async || third.control_client().update_secret(with_request_id(update.clone(), "r1")).await;
    assert_eq!(retry(resend).await.into_inner().secret.unwrap(), updated);
    let removal = || RemoveSecretRequest { secret: "s".into(), may_remove_stack: false };
    for host in [&second, &third] {
        retry(async || host.control_client().remove_secret(with_request_id(removal(), "r2")).await)
            .await;
    }
    second.stop().await;
    third.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reads_observe_writes_through_other_managers() {
    let first = bootstrap().await;
    let token = first.manager_token().await;
    let second = join(&first, &token).await;
    let third = join(&first, &token).await;
    retry(|| second.add_secret("s")).await;
    for n in 0..30 {
        let (writer, reader) = if n % 2 == 0 { (&second, &third) } else { (&third, &first) };
        let value = n.to_string();
        let update = label_update(&writer.get_secret("s").await.unwrap(), &value);
        writer.control_client().update_secret(update).await.unwrap();
        let annotations = reader.get_secret("s").await.unwrap().spec.unwrap().annotations.unwrap();
        assert_eq!(annotations.labels["value"], value);
    }
    for host in [&first, &second, &third] {
        host.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replica_reads_are_current_or_fail() {
    let first = bootstrap().await;
    let second = join(&first, &first.manager_token().await).await;
    let read = async || {
        let mut request = Request::new(ListSecretsRequest::default());
        swarm_rpc::replica_read::allow(&mut request);
        second.control_client().list_secrets(request).await
    };

    for n in 1..=30 {
        let name = format!("s{n}");
        retry(|| first.add_secret(&name)).await;
        assert_eq!(retry(async || read().await).await.into_inner().secrets.len(), n);
    }

    // Stopping only the replica prevents a handover, so the follower still knows a leader.
    first.manager.0.replica.shutdown().await;
    read().await.unwrap_err();
    second.stop().await;
    first.stop_serving.cancel();
}
