//! Selection and lifecycle of the age keys that decrypt SOPS files.

use std::sync::Arc;

use futures::future::BoxFuture;

use super::*;

/// Treats `RECIPIENT:PLAINTEXT` as a file that is encrypted to the recipient, which equals its
/// private key.
struct FakeSops;

impl Sops for FakeSops {
    fn generate_key(&self) -> BoxFuture<'_, Result<AgeKeyPair, SopsError>> {
        Box::pin(async move {
            let recipient = id::random_id();
            Ok(AgeKeyPair { private_key: recipient.clone(), recipient })
        })
    }

    fn decrypt(
        &self,
        private_keys: Vec<String>,
        files: Vec<EncryptedFile>,
    ) -> BoxFuture<'_, Result<Vec<Vec<u8>>, SopsError>> {
        Box::pin(async move {
            let decrypt = |(index, file): (usize, &EncryptedFile)| {
                let (recipient, plaintext) = file.text.split_once(':').unwrap();
                match private_keys.iter().any(|key| key == recipient) {
                    true => Ok(plaintext.as_bytes().to_vec()),
                    false => Err(SopsError::File { index, line: 3, message: "wrong key".into() }),
                }
            };
            files.iter().enumerate().map(decrypt).collect()
        })
    }
}

async fn contexts() -> (ControlContext, ControlContext) {
    let (mut root, mut operator) = root_and_operator(&["shop"]).await;
    root.sops = Some(Arc::new(FakeSops));
    operator.sops = Some(Arc::new(FakeSops));
    (root, operator)
}

async fn ensure(context: &ControlContext, stack: &str, action: &str) -> Result<String, ApiError> {
    let (rotate, remove_previous) = (action == "rotate", action == "remove");
    let request = EnsureAgeKeyRequest { stack: stack.into(), rotate, remove_previous };
    Ok(age_key::ensure(context, request).await?.recipient)
}

fn encrypted_shop(recipient: &str) -> StackSpec {
    let mut stack = shop(&format!("{recipient}:plain"), "config");
    let source = SopsSource { file_name: "key.yaml".into(), extract: String::new() };
    stack.secrets[0].spec.as_mut().unwrap().sops = Some(source);
    stack
}

#[tokio::test]
async fn operator_cannot_decrypt_files_of_another_stack() {
    let (root, operator) = contexts().await;
    let foreign = ensure(&root, "blog", "").await.unwrap();
    let error = deploy(&operator, encrypted_shop(&foreign)).await.unwrap_err();
    assert_eq!(error, "key.yaml:3: wrong key");
    let mut spec = encrypted_shop(&foreign).secrets.remove(0).spec.unwrap();
    spec.annotations = labeled("blog_key", "blog");
    let created = secret::create(&operator, CreateSecretRequest { spec: Some(spec) }).await;
    assert!(matches!(created, Err(ApiError::Denied(_))));
    assert!(names::<Secret>(&root).is_empty());
    for (stack, action) in [("blog", ""), ("", "rotate"), ("", "remove")] {
        assert!(matches!(ensure(&operator, stack, action).await, Err(ApiError::Denied(_))));
    }
}

#[tokio::test]
async fn previous_keys_decrypt_until_removed() {
    let (root, operator) = contexts().await;
    let shared = ensure(&operator, "", "").await.unwrap();
    let first = ensure(&operator, "shop", "").await.unwrap();
    assert_eq!(ensure(&root, "shop", "").await.unwrap(), first);
    let second = ensure(&operator, "shop", "rotate").await.unwrap();
    for recipient in [&shared, &first, &second] {
        assert_eq!(deploy(&operator, encrypted_shop(recipient)).await.unwrap().revision, 1);
    }
    assert_eq!(web_files(&root)[0], "plain");
    assert_eq!(ensure(&operator, "shop", "remove").await.unwrap(), second);
    assert!(deploy(&operator, encrypted_shop(&first)).await.is_err());
    deploy(&operator, encrypted_shop(&shared)).await.unwrap();
}
