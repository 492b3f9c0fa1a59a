//! Cluster registry configuration.

use super::*;

fn test_registry() -> ClusterRegistry {
    let auth = RegistryAuth {
        registry: "localhost:5000".into(),
        username: "swarm".into(),
        password: "hidden".into(),
        ..RegistryAuth::default()
    };
    ClusterRegistry {
        hosts: vec!["localhost:5000".into()],
        certificate_pem: "a certificate".into(),
        auth: Some(auth),
        ..ClusterRegistry::default()
    }
}

async fn set_registry(
    context: &ControlContext,
    registry: Option<ClusterRegistry>,
) -> Result<SetRegistryResponse, ApiError> {
    registry::set(context, SetRegistryRequest { registry }).await
}

#[tokio::test]
async fn stores_single_registry_and_redacts_password() {
    let context = test_context().await;
    set_registry(&context, Some(test_registry())).await.unwrap();
    let actual = registry::get(&context, GetRegistryRequest {}).await.unwrap().registry;
    assert_eq!(actual, Some(test_registry()));
    let cluster = cluster::get(&context, GetClusterRequest {}).await.unwrap().cluster.unwrap();
    assert!(cluster.registry.unwrap().auth.unwrap().password.is_empty());
    let error = set_registry(&context, Some(test_registry())).await.unwrap_err().to_string();
    assert!(error.contains("already has a registry at localhost:5000"), "{error}");
    set_registry(&context, None).await.unwrap();
    set_registry(&context, Some(test_registry())).await.unwrap();
}

#[tokio::test]
async fn rejects_invalid_registry() {
    let context = test_context().await;
    let assert_rejected = async |registry: ClusterRegistry, expected: &str| {
        let error = set_registry(&context, Some(registry)).await.unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    };
    assert_rejected(ClusterRegistry { hosts: Vec::new(), ..test_registry() }, "1 to 256 hostnames")
        .await;
    for host in ["localhost", "a b:1", "x/y:1"] {
        assert_rejected(
            ClusterRegistry { hosts: vec![host.into()], ..test_registry() },
            "expected HOST:PORT",
        )
        .await;
    }
    assert_rejected(ClusterRegistry { auth: None, ..test_registry() }, "credentials are required")
        .await;
}
