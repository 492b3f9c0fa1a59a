use swarm_api::NodeSpec;
use swarm_raft_store::StoreError;

use super::*;

fn node(id: &str, role: NodeRole, desired: NodeRole) -> Node {
    let mut spec = NodeSpec::default();
    spec.set_desired_role(desired);
    Node { id: id.into(), spec: Some(spec), role: role.into(), ..Node::default() }
}

#[tokio::test]
async fn roles_follow_what_the_specs_ask_for() {
    let store = Store::standalone();
    let nodes = [
        node("up", NodeRole::Worker, NodeRole::Manager),
        node("down", NodeRole::Manager, NodeRole::Worker),
    ];
    store
        .transact(0, |tx| {
            for node in &nodes {
                tx.create(node.clone())?;
            }
            Ok::<_, StoreError>(())
        })
        .await
        .unwrap();
    let manager =
        RoleManager::new(store.clone(), Managers::Standalone, Clock::system(), "self".into());
    assert!(manager.align().await.unwrap());
    let view = store.view();
    assert_eq!(view.get::<Node>("up").unwrap().role(), NodeRole::Manager);
    let down = view.get::<Node>("down").unwrap();
    assert_eq!((down.role(), down.was_manager), (NodeRole::Worker, true));
}

#[tokio::test]
async fn a_node_that_was_demoted_since_the_members_were_listed_is_noted_as_no_manager() {
    let store = Store::standalone();
    let nodes = [
        node("stays", NodeRole::Manager, NodeRole::Manager),
        node("demoted", NodeRole::Worker, NodeRole::Worker),
    ];
    let created = store.transact(0, |tx| nodes.iter().try_for_each(|node| tx.create(node.clone())));
    created.await.unwrap();
    let member = |node: Node| Member { raft_id: 1, node_id: node.id, addr: "a:1".into() };
    note(&store, &Clock::system(), &nodes.map(member)).await.unwrap();
    let is_noted = |id| store.view().get::<Node>(id).unwrap().manager_status.is_some();
    assert_eq!(["stays", "demoted"].map(is_noted), [true, false]);
}

#[test]
fn a_node_is_a_former_manager_until_it_is_promoted_again() {
    let mut node = node("n", NodeRole::Manager, NodeRole::Manager);
    for (role, was_manager) in
        [(NodeRole::Worker, true), (NodeRole::Worker, true), (NodeRole::Manager, false)]
    {
        take_role(&mut node, role);
        assert_eq!(node.was_manager, was_manager);
    }
}
