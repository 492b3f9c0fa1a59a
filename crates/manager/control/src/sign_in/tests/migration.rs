//! A cluster of version 0.1 keeps its format, and its finalization loses nothing.

use swarm_api::cluster::version::MinorVersion;
use swarm_api::{ClientKind, StoredClient, StoredProvider, StoredSession, UserCredential};
use swarm_rpc::{GetClusterRequest, RequireSecondFactorRequest};

use super::*;
use crate::{cluster, cluster_version};

/// The hash of [`PASSWORD`] with 16 bytes of the value 7 as the salt, from Python's `hashlib.scrypt`.
const VERSION_0_1_HASH: [u8; 32] = [
    246, 3, 29, 97, 76, 164, 92, 153, 198, 253, 110, 32, 145, 92, 193, 35, 63, 216, 220, 9, 242,
    179, 208, 64, 125, 251, 77, 219, 64, 50, 10, 183,
];

/// Returns a cluster with a certificate and the user `bob`, as version 0.1 stores them.
async fn old_service(version: &str) -> SignInService {
    let service = service().await;
    let mut cluster = stored(&service);
    cluster.cluster_version = version.into();

    for (name, kind) in [("laptop", ClientKind::Certificate), ("bob", ClientKind::User)] {
        cluster.api_clients.push(ApiClient {
            id: format!("{name}-id"),
            name: name.into(),
            kind: kind.into(),
            digest: format!("digest of {name}"),
            ..ApiClient::default()
        });
    }
    let password_hash = VERSION_0_1_HASH.to_vec();
    let credential = UserCredential { salt: vec![7; 16], password_hash, ..Default::default() };
    let keys = cluster.keys.get_or_insert_default().sign_in.get_or_insert_default();
    keys.users.insert("bob-id".into(), credential);

    service.context.write(|tx| Ok(tx.update(cluster.clone())?)).await.unwrap();
    service
}

/// Returns the clients as `swarmctl` of any version reads them.
async fn listed(service: &SignInService) -> Vec<ApiClient> {
    let response = cluster::get(&service.context, GetClusterRequest {}).await.unwrap();
    let mut clients = response.cluster.unwrap().api_clients;
    clients.sort_by(|a, b| a.id.cmp(&b.id));
    clients
}

#[tokio::test]
async fn finalization_keeps_certificates_passwords_sessions_and_used_tokens() {
    let service = old_service("0.1").await;
    let link = invite(&service).await;
    let browser_token = respond(&service, with_link(&link, PASSWORD)).await.unwrap().browser_token;
    let issuer = add_job_provider(&service).await;
    let token = issuer.sign(&json!({}));
    respond(&service, with_token(&token)).await.unwrap();

    // A manager of version 0.1 finds everything in the cluster object.
    let cluster = stored(&service);
    let keys = cluster.sign_in_keys().unwrap();
    assert_eq!(
        (cluster.api_clients.len(), keys.providers.len(), keys.used_tokens.len()),
        (5, 1, 1)
    );
    assert!(keys.users.values().all(|user| user.password_hash.len() == 32));
    let require = RequireSecondFactorRequest { required: true };
    let error = user::require_second_factor(&service.context, require).await.unwrap_err();
    assert!(error.to_string().contains("swarmctl cluster upgrade finalize"), "{error}");

    let before = listed(&service).await;
    let finalize = |tx: &mut Transaction| cluster_version::finalize(tx, MinorVersion::FIRST.next());
    service.context.write(finalize).await.unwrap();
    assert_eq!(listed(&service).await, before);

    let view = service.context.store.view();
    let cluster = stored(&service);
    assert!(cluster.api_clients.is_empty() && cluster.sign_in_keys().is_none());
    let rows = [
        view.count::<StoredClient>(),
        view.count::<StoredSession>(),
        view.count::<StoredProvider>(),
    ];
    assert_eq!(rows, [3, 1, 1]);
    let credential = view.credential("bob-id").unwrap();
    assert!(credential.password_phc.starts_with("$scrypt$ln=15,r=8,p=3$"));
    assert!(credential.password_hash.is_empty());

    let bob = respond(&service, with_password("bob", PASSWORD)).await.unwrap().client.unwrap();
    assert_eq!(bob.digest, "digest of bob");
    let request = SignInRequest { browser_token, ..with_password("ann", PASSWORD) };
    assert!(known_browser::recognize(&view, &request).is_some());
    respond(&service, request).await.unwrap();

    let status = respond(&service, with_token(&token)).await.unwrap_err();
    assert!(status.message().contains("already used"), "{status}");
    respond(&service, with_token(&issuer.sign(&json!({"jti": "2"})))).await.unwrap();
    assert_eq!(stored(&service).meta, cluster.meta, "a sign-in must not write the cluster object");
}

#[tokio::test]
async fn removal_before_finalization_leaves_no_credential() {
    let service = old_service("0.1").await;
    remove(&service, "bob").await;

    let cluster = stored(&service);
    assert_eq!(cluster.api_clients.len(), 1);
    assert!(cluster.sign_in_keys().unwrap().users.is_empty());
}

#[tokio::test]
async fn clients_that_an_early_build_of_version_0_2_has_stored_are_moved() {
    let service = old_service("0.2").await;
    invite(&service).await;
    let before = listed(&service).await;

    service.context.write(migrate).await.unwrap();

    assert_eq!(listed(&service).await, before);
    assert_eq!(service.context.store.view().count::<StoredClient>(), 3);
    respond(&service, with_password("bob", PASSWORD)).await.unwrap();
}
