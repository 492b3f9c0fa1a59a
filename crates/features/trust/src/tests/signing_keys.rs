//! Keys for image signatures: storage, redaction and automatic signing.

use std::sync::Arc;

use futures::future::BoxFuture;

use swarm_api::image::signing;

use super::*;
use crate::{KeyCodec, KeyCodecError, KeyMaterial, keys};

/// Treats the text of a file as its fingerprint. Files that start with `public` have no private
/// key.
struct FakeCodec;

impl KeyCodec for FakeCodec {
    fn validate_trusted_root(&self, _json: &[u8]) -> Result<(), KeyCodecError> {
        Ok(())
    }

    fn generate(&self) -> BoxFuture<'_, Result<KeyMaterial, KeyCodecError>> {
        Box::pin(async move {
            self.decode(KeyFile { pem: id::random_id(), password: String::new() }).await
        })
    }

    fn decode(&self, file: KeyFile) -> BoxFuture<'_, Result<KeyMaterial, KeyCodecError>> {
        Box::pin(async move {
            let private_key_pem = (!file.pem.starts_with("public")).then(|| "hidden".to_owned());
            Ok(KeyMaterial { public_key_pem: "pem".into(), fingerprint: file.pem, private_key_pem })
        })
    }
}

async fn create(
    context: &ControlContext,
    name: &str,
    pem: Option<&str>,
    auto_sign: Option<bool>,
) -> Result<TrustKey, ApiError> {
    let file = pem.map(|pem| KeyFile { pem: pem.into(), password: String::new() });
    let request = CreateTrustKeyRequest { name: name.into(), file, auto_sign };
    let codec: Arc<dyn KeyCodec> = Arc::new(FakeCodec);
    Ok(keys::create(context, &codec, request).await?.key.unwrap())
}

async fn remove(context: &ControlContext, name: &str) -> Result<Vec<String>, ApiError> {
    Ok(keys::remove(context, RemoveTrustKeyRequest { name: name.into() }).await?.warnings)
}

fn stored_cluster(context: &ControlContext) -> Cluster {
    context.store.view().cluster().unwrap().clone()
}

#[tokio::test]
async fn private_signing_keys_are_not_returned() {
    let context = test_context().await;
    let retried = with_request_id(&context, "create_trust_key", "r1");
    let key = create(&retried, "release", None, None).await.unwrap();
    assert_eq!(create(&retried, "release", None, None).await.unwrap(), key);
    let stored = stored_cluster(&context);
    assert_eq!(stored.keys.as_ref().unwrap().signing_keys[&key.fingerprint], "hidden");
    assert!(!format!("{stored:?}").contains("\"hidden\""));
    let cluster = cluster::get(&context, GetClusterRequest {}).await.unwrap().cluster.unwrap();
    assert_eq!((cluster.keys, cluster.trust_policy.unwrap().keys), (None, vec![key]));

    remove(&context, "release").await.unwrap();
    assert!(stored_cluster(&context).keys.unwrap().signing_keys.is_empty());
    assert!(matches!(remove(&context, "release").await, Err(ApiError::NotFound(_))));
}

#[tokio::test]
async fn only_the_first_private_key_signs_automatically() {
    let context = test_context().await;
    assert!(!create(&context, "vendor", Some("public"), None).await.unwrap().auto_sign);
    assert!(!create(&context, "manual", None, Some(false)).await.unwrap().auto_sign);
    assert!(create(&context, "old", None, None).await.unwrap().auto_sign);
    assert!(!create(&context, "new", None, None).await.unwrap().auto_sign);

    let enable = |name: &str| UpdateTrustKeyRequest { name: name.into(), auto_sign: true };
    assert!(keys::update(&context, enable("vendor")).await.is_err());
    keys::update(&context, enable("new")).await.unwrap();
    assert_eq!(remove(&context, "old").await.unwrap(), [""; 0]);
    assert!(remove(&context, "new").await.unwrap()[0].starts_with("builds are no longer signed"));
}

#[tokio::test]
async fn invalid_or_duplicate_trust_keys_change_nothing() {
    let context = test_context().await;
    create(&context, "vendor", Some("public"), None).await.unwrap();
    let (before, large) = (stored_cluster(&context), "x".repeat(signing::MAX_KEY_FILE_SIZE + 1));
    for (name, pem, auto_sign, message) in [
        ("vendor", None, None, "key vendor already exists"),
        ("alias", Some("public"), None, "under the name vendor"),
        ("other", Some("public2"), Some(true), "a public key cannot sign"),
        ("a/b", None, None, "a/b"),
        ("large", Some(large.as_str()), None, "exceeds"),
    ] {
        let error = create(&context, name, pem, auto_sign).await.unwrap_err().to_string();
        assert!(error.contains(message), "{error}");
    }
    assert_eq!(stored_cluster(&context), before);
}
