//! Feature gating in mixed-version clusters.

use super::services::{create_service, spec, update_request};
use super::*;

/// Stores a node with the given feature level.
async fn add_node(context: &ControlContext, id: &str, role: NodeRole, feature_level: u32) {
    let engine = EngineDescription { version: "0.9".into(), ..EngineDescription::default() };
    let description = NodeDescription {
        hostname: id.into(),
        platform: Some(Platform::default()),
        engine: Some(engine),
        feature_level,
        ..NodeDescription::default()
    };
    let node = Node {
        id: format!("id-of-{id}"),
        role: role.into(),
        description: Some(description),
        ..Node::default()
    };
    context.write(|tx| Ok(tx.create(node.clone())?)).await.unwrap();
}

fn private_userns_spec(name: &str) -> ServiceSpec {
    let mut spec = spec(name);
    let container = spec.task.as_mut().and_then(|task| task.container.as_mut()).unwrap();
    container.set_userns(Userns::Private);
    spec
}

#[tokio::test]
async fn rejects_features_unsupported_by_older_manager() {
    let context = test_context().await;
    add_node(&context, "m1", NodeRole::Manager, feature_gate::CURRENT_LEVEL).await;
    add_node(&context, "w1", NodeRole::Worker, 0).await;
    create_service(&context, private_userns_spec("early")).await.unwrap();
    add_node(&context, "m2", NodeRole::Manager, 0).await;
    let reason = "requires a newer swarmd: node m2 (id-of-m2) runs swarmd 0.9, upgrade it first";
    let error = create_service(&context, private_userns_spec("web")).await.unwrap_err();
    assert_eq!(error.to_string(), format!("userns {reason}"));
    let plain = create_service(&context, spec("web")).await.unwrap();
    let error = service::update(&context, update_request(&plain, private_userns_spec("web")))
        .await
        .unwrap_err();
    assert_eq!(error.to_string(), format!("userns {reason}"));
    let registry_auth = Some(RegistryAuth { registry: "docker.io".into(), ..Default::default() });
    let request =
        CreateServiceRequest { spec: Some(spec("app")), registry_auth, ..Default::default() };
    let error = service::create(&context, request).await.unwrap_err();
    assert_eq!(error.to_string(), format!("with-registry-auth {reason}"));
}

#[tokio::test]
async fn older_manager_blocks_templates_but_worker_does_not() {
    let context = test_context().await;
    add_node(&context, "w1", NodeRole::Worker, 0).await;
    let spec = SecretSpec {
        annotations: annotations("token"),
        data: b"{{.Node.Hostname}}".to_vec(),
        template_driver: template::DRIVER.into(),
        sops: None,
    };
    let request = CreateSecretRequest { spec: Some(spec) };
    secret::create(&context, request.clone()).await.unwrap();
    add_node(&context, "m2", NodeRole::Manager, 0).await;
    let error = secret::create(&context, request).await.unwrap_err().to_string();
    assert!(error.starts_with("template-driver requires a newer swarmd: node m2"), "{error}");
}

#[tokio::test]
async fn rejects_promotion_of_older_node() {
    let context = test_context().await;
    add_node(&context, "w1", NodeRole::Worker, 0).await;
    add_node(&context, "w2", NodeRole::Worker, feature_gate::CURRENT_LEVEL).await;
    let promotion = |node_id: &str| UpdateNodeRequest {
        node_id: node_id.into(),
        version: None,
        spec: Some(NodeSpec { desired_role: NodeRole::Manager.into(), ..NodeSpec::default() }),
    };
    let error = node::update(&context, promotion("w1")).await.unwrap_err().to_string();
    assert!(error.starts_with("node w1 (id-of-w1) runs swarmd 0.9"), "{error}");
    node::update(&context, promotion("w2")).await.unwrap();
}

#[tokio::test]
async fn older_manager_blocks_routes_and_older_worker_causes_a_warning() {
    let context = test_context().await;
    let level = feature_gate::HTTP_ROUTES.min_level;
    let routed = |name: &str| ServiceSpec {
        routes: vec![swarm_api::route::parse(&format!("{name}.test")).unwrap()],
        ..spec(name)
    };
    add_node(&context, "w1", NodeRole::Worker, level - 1).await;
    add_node(&context, "w2", NodeRole::Worker, level).await;
    create_service(&context, routed("early")).await.unwrap();
    let listed = route_status::list(&context, ListRoutesRequest::default()).await.unwrap();
    let warnings = listed.warnings.join("\n");
    assert!(warnings.contains("w1 serves no routes") && !warnings.contains("w2"), "{warnings}");
    add_node(&context, "m1", NodeRole::Manager, level - 1).await;
    let error = create_service(&context, routed("late")).await.unwrap_err().to_string();
    assert!(error.contains("requires a newer swarmd: node m1"), "{error}");
}
