//! Clusters in which not every node has the newest release.

use super::services::{make, spec, update_of};
use super::*;

/// Stores a node as an upgraded or an older one describes itself.
async fn add(context: &ControlContext, id: &str, role: NodeRole, level: u32) {
    let engine = EngineDescription { version: "0.9".into(), ..EngineDescription::default() };
    let description = NodeDescription {
        hostname: id.into(),
        platform: Some(Platform::default()),
        engine: Some(engine),
        level,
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

fn private(name: &str) -> ServiceSpec {
    let mut spec = spec(name);
    let container = spec.task.as_mut().and_then(|task| task.container.as_mut()).unwrap();
    container.set_userns(Userns::Private);
    spec
}

#[tokio::test]
async fn what_an_older_manager_would_drop_is_refused_with_its_name() {
    let context = context().await;
    add(&context, "m1", NodeRole::Manager, level::PRESENT).await;
    add(&context, "w1", NodeRole::Worker, 0).await;
    make(&context, private("early")).await.unwrap();
    add(&context, "m2", NodeRole::Manager, 0).await;
    let why = "needs a newer swarmd: node m2 (id-of-m2) runs swarmd 0.9, upgrade it first";
    let refusal = make(&context, private("web")).await.unwrap_err();
    assert_eq!(refusal.to_string(), format!("userns {why}"));
    let plain = make(&context, spec("web")).await.unwrap();
    let refusal = service::update(&context, update_of(&plain, private("web"))).await.unwrap_err();
    assert_eq!(refusal.to_string(), format!("userns {why}"));
    let registry_auth = Some(RegistryAuth { registry: "docker.io".into(), ..Default::default() });
    let request = CreateServiceRequest { spec: Some(spec("app")), registry_auth };
    let refusal = service::create(&context, request).await.unwrap_err();
    assert_eq!(refusal.to_string(), format!("with-registry-auth {why}"));
}

#[tokio::test]
async fn a_template_is_blocked_by_an_older_manager_but_not_by_a_worker() {
    let context = context().await;
    add(&context, "w1", NodeRole::Worker, 0).await;
    let spec = SecretSpec {
        annotations: annotations("token"),
        data: b"{{.Node.Hostname}}".to_vec(),
        template_driver: template::DRIVER.into(),
    };
    let request = CreateSecretRequest { spec: Some(spec) };
    secret::create(&context, request.clone()).await.unwrap();
    add(&context, "m2", NodeRole::Manager, 0).await;
    let refusal = secret::create(&context, request).await.unwrap_err().to_string();
    assert!(refusal.starts_with("template-driver needs a newer swarmd: node m2"), "{refusal}");
}

#[tokio::test]
async fn an_older_node_becomes_no_manager() {
    let context = context().await;
    add(&context, "w1", NodeRole::Worker, 0).await;
    add(&context, "w2", NodeRole::Worker, level::PRESENT).await;
    let promotion = |node_id: &str| UpdateNodeRequest {
        node_id: node_id.into(),
        version: None,
        spec: Some(NodeSpec { desired_role: NodeRole::Manager.into(), ..NodeSpec::default() }),
    };
    let refusal = node::update(&context, promotion("w1")).await.unwrap_err().to_string();
    assert!(refusal.starts_with("node w1 (id-of-w1) runs swarmd 0.9"), "{refusal}");
    node::update(&context, promotion("w2")).await.unwrap();
}
