use std::time::{Duration, SystemTime};

use swarm_access::error::ApiError;
use swarm_api::object::Stored;
use swarm_api::stack;
use swarm_raft_store::Transaction;
use swarm_rpc::prelude::*;
use tonic::{Request, Status};

use super::*;
use crate::testing::*;
use crate::{cluster, network, policy, service, volume};

mod api_clients;
mod attachments;
mod container_attachments;
mod containment;
mod credentials;
mod data_safety;
mod image_access;
mod networks;
mod nodes;
mod operators;
mod placement;
mod requests;
mod services;
mod stacks;
mod volumes;

#[tokio::test]
async fn responses_omit_secret_data_and_root_key() {
    let context = test_context().await;
    let secret = create_secret(&context, "password").await;
    assert!(secret.spec.unwrap().data.is_empty());
    let request = GetSecretRequest { secret: "password".into() };
    let secret = secret::get(&context, request).await.unwrap().secret.unwrap();
    assert!(secret.spec.unwrap().data.is_empty());
    let list = secret::list(&context, ListSecretsRequest::default()).await.unwrap();
    assert!(list.secrets[0].spec.as_ref().unwrap().data.is_empty());
    let cluster = cluster::get(&context, GetClusterRequest {}).await.unwrap().cluster.unwrap();
    assert!(cluster.root_ca.unwrap().key_pem.is_empty());
}

#[tokio::test]
async fn responses_omit_registry_credentials() {
    let context = test_context().await;
    let registry_auth = RegistryAuth {
        registry: "docker.io".into(),
        password: "hidden".into(),
        ..RegistryAuth::default()
    };
    let (spec, service) = (spec("web"), "web".to_owned());
    let request = CreateServiceRequest {
        spec: Some(spec),
        registry_auth: Some(registry_auth),
        ..Default::default()
    };
    let created = service::create(&context, request).await.unwrap();
    let stored = context.store.view().resolve::<Service>("web").unwrap().clone();
    assert!(stored.registry_auth.is_some());
    let spec = ServiceSpec { priority: 1, ..stored.spec.clone().unwrap() };
    let update = service::update(&context, update_request(&stored, spec)).await.unwrap();
    let get = service::get(&context, GetServiceRequest { service }).await.unwrap();
    let list = service::list(&context, ListServicesRequest::default()).await.unwrap();
    let explain = ExplainPlacementRequest { reference: "web".into() };
    let explain = dry_run::explain(&context, explain).await.unwrap();
    let returned = [created.service, update.service, get.service, explain.service];
    let returned: Vec<Service> = returned.into_iter().flatten().chain(list.services).collect();
    assert_eq!(returned.len(), 5);
    assert!(returned.iter().all(|service| service.registry_auth.is_none()));
}

#[tokio::test]
async fn only_secret_labels_are_mutable() {
    let context = test_context().await;
    let secret = create_secret(&context, "password").await;
    let update = |spec| UpdateSecretRequest {
        secret_id: secret.id.clone(),
        version: secret.meta.as_ref().unwrap().version,
        spec: Some(spec),
    };
    let mut labeled = secret.spec.clone().unwrap();
    labeled.annotations.as_mut().unwrap().labels.insert("tier".into(), "db".into());
    let updated = secret::update(&context, update(labeled.clone())).await.unwrap().secret.unwrap();
    assert_eq!(updated.spec, Some(labeled.clone()));
    // The request is now based on an outdated version.
    let error = secret::update(&context, update(labeled.clone())).await.unwrap_err();
    assert_eq!(Status::from(error).code(), tonic::Code::Aborted);
    labeled.data = b"other".to_vec();
    let error = secret::update(&context, update(labeled.clone())).await.unwrap_err();
    let expected = "only updates to Labels are allowed";
    assert_eq!(error.to_string(), expected);
    labeled.data.clear();
    labeled.template_driver = swarm_template::DRIVER.into();
    let error = secret::update(&context, update(labeled)).await.unwrap_err();
    assert_eq!(error.to_string(), "only updates to Labels are allowed");
}

#[tokio::test]
async fn label_update_preserves_template_driver() {
    let context = test_context().await;
    let template_driver = swarm_template::DRIVER.to_owned();
    let data = b"{{.Node.Hostname}}".to_vec();
    let spec = ConfigSpec { annotations: annotations("conf"), data, template_driver };
    let request = CreateConfigRequest { spec: Some(spec.clone()) };
    let created = config::create(&context, request).await.unwrap().config.unwrap();
    let mut labeled = ConfigSpec { annotations: annotations("conf"), ..ConfigSpec::default() };
    let label = ("tier".to_owned(), "db".to_owned());
    labeled.annotations.as_mut().unwrap().labels.extend([label]);
    let expected = ConfigSpec { annotations: labeled.annotations.clone(), ..spec.clone() };
    let update = |spec| UpdateConfigRequest {
        config_id: created.id.clone(),
        version: None,
        spec: Some(spec),
    };
    let updated = config::update(&context, update(labeled)).await.unwrap().config.unwrap();
    assert_eq!(updated.spec, Some(expected.clone()));
    let plain = ConfigSpec { template_driver: String::new(), ..expected };
    let error = config::update(&context, update(plain)).await.unwrap_err();
    assert_eq!(error.to_string(), "only updates to Labels are allowed");
}

#[tokio::test]
async fn internal_writes_do_not_invalidate_client_version() {
    let context = test_context().await;
    let network = create_network(&context, "net", "").await.unwrap();
    let allocated = context.write(|tx| {
        let network = tx.view().resolve::<Network>("net")?.clone();
        Ok(tx.update(Network { vni: 4097, ..network })?)
    });
    allocated.await.unwrap();
    let mut spec = network.spec.unwrap();
    spec.annotations.as_mut().unwrap().labels.insert("tier".into(), "db".into());
    let version = network.meta.unwrap().version;
    let request = UpdateNetworkRequest { network_id: network.id, version, spec: Some(spec) };
    let updated = network::update(&context, request.clone()).await.unwrap().network.unwrap();
    assert_eq!(updated.vni, 4097);
    // The spec has now changed since the client read it.
    let error = network::update(&context, request).await.unwrap_err();
    assert_eq!(Status::from(error).code(), tonic::Code::Aborted);
}

#[tokio::test]
async fn accepts_any_snapshot_interval() {
    let context = test_context().await;
    let update = async |snapshot_interval| {
        let annotations = annotations("default");
        let spec = ClusterSpec { annotations, snapshot_interval, ..ClusterSpec::default() };
        let request = UpdateClusterRequest { spec: Some(spec), ..UpdateClusterRequest::default() };
        cluster::update(&context, request).await.map_err(|error| error.to_string())
    };
    assert!(update(5000).await.is_ok());
    assert!(update(20_000).await.is_ok());
}

#[tokio::test]
async fn rejects_spare_manager_settings_out_of_range() {
    let context = test_context().await;
    let update = async |target_manager_count, secs| {
        let manager_replace_after = Some(swarm_api::time::to_proto(Duration::from_secs(secs)));
        let annotations = annotations("default");
        let spec = ClusterSpec {
            annotations,
            target_manager_count,
            manager_replace_after,
            ..Default::default()
        };
        let request = UpdateClusterRequest { spec: Some(spec), ..UpdateClusterRequest::default() };
        cluster::update(&context, request).await.map_err(|error| error.to_string())
    };
    assert!(update(3, 60).await.is_ok());
    assert!(update(32, 60).await.unwrap_err().ends_with("expected 0 to 31"));
    assert!(update(3, 9).await.unwrap_err().contains("at least 10s"));
}

#[tokio::test]
async fn labels_count_toward_object_size_limit() {
    let context = test_context().await;
    let labels = [("large".to_owned(), "x".repeat(limits::MAX_OBJECT_BYTES))].into();
    let annotations = Some(Annotations { name: "large".into(), labels });
    let data = b"x".to_vec();
    let secret =
        SecretSpec { annotations: annotations.clone(), data: data.clone(), ..Default::default() };
    let config = ConfigSpec { annotations: annotations.clone(), data, ..Default::default() };
    let network = NetworkSpec { annotations, ..Default::default() };
    for error in [
        secret::create(&context, CreateSecretRequest { spec: Some(secret) }).await.err(),
        config::create(&context, CreateConfigRequest { spec: Some(config) }).await.err(),
        network::create(&context, CreateNetworkRequest { spec: Some(network) }).await.err(),
    ] {
        assert!(error.unwrap().to_string().ends_with("exceeds the limit of 1048576"));
    }
}

#[tokio::test]
async fn truncates_errors_for_large_requests() {
    let request = GetServiceRequest { service: "x".repeat(1 << 20) };
    let error = service::get(&test_context().await, request).await.unwrap_err();
    assert!(Status::from(error).message().len() <= limits::MAX_ERROR_BYTES);
}

#[tokio::test]
async fn rejects_empty_or_oversized_secret_data() {
    let context = test_context().await;
    for data in [Vec::new(), vec![0; 500 << 10]] {
        let spec = SecretSpec { annotations: annotations("s"), data, ..Default::default() };
        let request = CreateSecretRequest { spec: Some(spec) };
        let error = secret::create(&context, request).await.unwrap_err();
        assert!(error.to_string().contains("less than 512000 bytes"), "{error}");
    }
}

#[tokio::test]
async fn networks_are_encrypted_unless_disabled() {
    let context = test_context().await;
    for (value, encrypted) in [
        (None, Some(true)),
        (Some(""), Some(true)),
        (Some("false"), Some(false)),
        (Some("no"), None),
    ] {
        let option = value.map(|value| ("encrypted".to_owned(), value.to_owned()));
        let spec = NetworkSpec {
            annotations: annotations(&format!("net{}", value.unwrap_or("-default"))),
            driver_opts: option.into_iter().collect(),
            ..NetworkSpec::default()
        };
        let request = CreateNetworkRequest { spec: Some(spec) };
        match network::create(&context, request).await {
            Ok(created) => assert_eq!(created.network.map(|n| n.is_encrypted()), encrypted),
            Err(error) => {
                assert_eq!(encrypted, None);
                assert!(error.to_string().contains("invalid option encrypted=no"), "{error}");
            }
        }
    }
}

#[tokio::test]
async fn rotates_only_requested_join_token() {
    let context = test_context().await;
    let root = swarm_ca::Root::generate("c1", SystemTime::now()).unwrap();
    let tokens = JoinTokens { worker: "old".into(), manager: "old".into() };
    let root_ca = RootCa {
        certificate_pem: root.certificate_pem().into(),
        join_tokens: Some(tokens),
        ..RootCa::default()
    };
    context
        .write(|tx| {
            let mut cluster = tx.view().cluster().cloned().unwrap();
            cluster.root_ca = Some(root_ca.clone());
            Ok(tx.update(cluster)?)
        })
        .await
        .unwrap();
    let request = UpdateClusterRequest { rotate_worker_token: true, ..Default::default() };
    let cluster = cluster::update(&context, request).await.unwrap().cluster.unwrap();
    let tokens = cluster.root_ca.unwrap().join_tokens.unwrap();
    assert!(tokens.worker.starts_with("SWMTKN-1-"), "{}", tokens.worker);
    assert_eq!(tokens.manager, "old");
}
