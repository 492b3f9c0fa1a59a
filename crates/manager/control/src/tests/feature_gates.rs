//! Feature gating in mixed-version clusters.

use swarm_api::feature_gate::{CURRENT_LEVEL, Feature};

use super::*;
use crate::feature_level::require_support;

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

#[tokio::test]
async fn older_manager_blocks_a_feature_but_older_worker_does_not() {
    let context = test_context().await;
    let feature = Feature { name: "new-option", min_level: 2 };
    add_node(&context, "m1", NodeRole::Manager, 2).await;
    add_node(&context, "w1", NodeRole::Worker, 1).await;
    require_support(&context.store.view(), &[&feature]).unwrap();

    add_node(&context, "m2", NodeRole::Manager, 1).await;
    require_support(&context.store.view(), &[]).unwrap();
    let error = require_support(&context.store.view(), &[&feature]).unwrap_err();
    assert_eq!(
        error.to_string(),
        "new-option requires a newer swarmd: node m2 (id-of-m2) runs swarmd 0.9, upgrade it first"
    );
}

#[tokio::test]
async fn rejects_promotion_of_older_node() {
    let context = test_context().await;
    add_node(&context, "w1", NodeRole::Worker, 0).await;
    add_node(&context, "w2", NodeRole::Worker, CURRENT_LEVEL).await;
    let promotion = |node_id: &str| UpdateNodeRequest {
        node_id: node_id.into(),
        version: None,
        spec: Some(NodeSpec { desired_role: NodeRole::Manager.into(), ..NodeSpec::default() }),
    };
    let error = node::update(&context, promotion("w1")).await.unwrap_err().to_string();
    assert!(error.starts_with("node w1 (id-of-w1) runs swarmd 0.9"), "{error}");
    node::update(&context, promotion("w2")).await.unwrap();
}
