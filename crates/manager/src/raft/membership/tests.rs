use swarm_api::NodeSpec;
use swarm_api::id::{Id, IdBuf};
use swarm_api::time::UnixTime;
use swarm_raft_store::StoreError;

use super::*;

fn node(id: &str, role: NodeRole, desired: NodeRole) -> Node {
    let mut spec = NodeSpec::default();
    spec.set_desired_role(desired);
    Node { id: id.into(), spec: Some(spec), role: role.into(), ..Node::default() }
}

#[tokio::test]
async fn roles_converge_to_desired_roles() {
    let store = Store::standalone();
    let nodes = [
        node("up", NodeRole::Worker, NodeRole::Manager),
        node("down", NodeRole::Manager, NodeRole::Worker),
    ];
    store
        .transact(UnixTime::EPOCH, |tx| {
            for node in &nodes {
                tx.create(node.clone())?;
            }
            Ok::<_, StoreError>(())
        })
        .await
        .unwrap();
    let manager =
        RoleManager::new(store.clone(), Managers::Standalone, Clock::system(), IdBuf::new("self"));
    for (id, role) in manager.inputs(&store.view()).into_inputs() {
        manager.run(&id, role).await.unwrap();
    }
    let view = store.view();
    assert_eq!(view.get::<Node>(Id::new("up")).unwrap().role(), NodeRole::Manager);
    let down = view.get::<Node>(Id::new("down")).unwrap();
    assert_eq!((down.role(), down.was_manager), (NodeRole::Worker, true));
}

#[tokio::test]
async fn skips_address_of_concurrently_demoted_node() {
    let store = Store::standalone();
    let nodes = [
        node("manager", NodeRole::Manager, NodeRole::Manager),
        node("demoted", NodeRole::Worker, NodeRole::Worker),
    ];
    let result = store
        .transact(UnixTime::EPOCH, |tx| nodes.iter().try_for_each(|node| tx.create(node.clone())));
    result.await.unwrap();
    let member =
        |node: Node| Member { raft_id: 1, node_id: IdBuf::new(node.id), addr: "a:1".into() };
    store_manager_addresses(&store, &Clock::system(), &nodes.map(member)).await.unwrap();
    let has_status = |id| store.view().get::<Node>(Id::new(id)).unwrap().manager_status.is_some();
    assert_eq!(["manager", "demoted"].map(has_status), [true, false]);
}

#[test]
fn was_manager_is_set_until_next_promotion() {
    let mut node = node("n", NodeRole::Manager, NodeRole::Manager);
    for (role, was_manager) in
        [(NodeRole::Worker, true), (NodeRole::Worker, true), (NodeRole::Manager, false)]
    {
        apply_role(&mut node, role);
        assert_eq!(node.was_manager, was_manager);
    }
}
