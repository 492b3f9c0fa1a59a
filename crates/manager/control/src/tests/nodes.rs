//! Node requests: demotion, removal and labels.

use swarm_api::id::Id;

use super::*;

fn node_with_role(id: &str, role: NodeRole, state: NodeState) -> Node {
    let spec = NodeSpec { desired_role: role.into(), ..NodeSpec::default() };
    let status = NodeStatus { state: state.into(), ..NodeStatus::default() };
    Node {
        id: id.into(),
        spec: Some(spec),
        role: role.into(),
        status: Some(status),
        ..Node::default()
    }
}

async fn add_node(context: &ControlContext, node: Node) -> Node {
    context.write(|tx| Ok(tx.create(node.clone())?)).await.unwrap();
    context.read_back(node.id()).unwrap()
}

#[tokio::test]
async fn rejects_demotion_of_last_manager() {
    let context = test_context().await;
    let only =
        add_node(&context, node_with_role("m1", NodeRole::Manager, NodeState::NodeReady)).await;
    let demotion = UpdateNodeRequest {
        node_id: only.id.clone(),
        version: only.meta.as_ref().unwrap().version,
        spec: Some(NodeSpec::default()),
    };
    let error = node::update(&context, demotion.clone()).await.unwrap_err();
    assert!(error.to_string().contains("last manager of the swarm"), "{error}");
    add_node(&context, node_with_role("m2", NodeRole::Manager, NodeState::NodeReady)).await;
    let updated = node::update(&context, demotion).await.unwrap().node.unwrap();
    assert_eq!(updated.spec.unwrap().desired_role(), NodeRole::Worker);
}

#[tokio::test]
async fn removal_does_not_acknowledge_a_revert() {
    let context = test_context().await;
    add_node(&context, node_with_role("m1", NodeRole::Manager, NodeState::NodeReady)).await;
    let mut demoted = node_with_role("m2", NodeRole::Worker, NodeState::NodeReady);
    demoted.set_revert_witness("w1");
    add_node(&context, demoted).await;

    node::remove(&context, RemoveNodeRequest { node: "m2".into(), force: true }).await.unwrap();

    let view = context.view().await.unwrap();
    assert_eq!(view.all::<Node>().find_map(Node::revert_witness), Some("w1"));
}

#[tokio::test]
async fn removal_revokes_node_and_orphans_tasks() {
    let context = test_context().await;
    add_node(&context, node_with_role("w1", NodeRole::Worker, NodeState::NodeReady)).await;
    let task = Task { id: "t1".into(), node_id: "w1".into(), ..Task::default() };
    context.write(|tx| Ok(tx.create(task.clone())?)).await.unwrap();
    let removal = |force| RemoveNodeRequest { node: "w1".into(), force };
    let error = node::remove(&context, removal(false)).await.unwrap_err();
    assert!(error.to_string().contains("is not down and can't be removed"), "{error}");
    node::remove(&context, removal(true)).await.unwrap();
    let view = context.view().await.unwrap();
    assert!(view.get::<Node>(Id::new("w1")).is_none());
    assert_eq!(view.get::<Task>(Id::new("t1")).unwrap().state(), TaskState::Orphaned);
    assert!(swarm_access::authorize::is_removed(&view, Id::new("w1")));
}

#[tokio::test]
async fn removal_of_a_node_with_a_directory_in_use_needs_force() {
    let context = test_context().await;
    let mut spec = spec_with_port("db", 80, PublishMode::Ingress);
    spec.mode = None;
    let mount = swarm_spec::mount::parse_csv("type=bind,src=/srv/db,target=/data").unwrap();
    spec.task.as_mut().unwrap().container.as_mut().unwrap().mounts.push(mount);
    create_service(&context, spec).await.unwrap();
    let mut node = node_with_role("w1", NodeRole::Worker, NodeState::NodeDown);
    let directory = swarm_api::HostDirectory { service_name: "db".into(), path: "/srv/db".into() };
    node.host_directories.push(directory);
    add_node(&context, node).await;
    let removal = |force| RemoveNodeRequest { node: "w1".into(), force };

    let error = node::remove(&context, removal(false)).await.unwrap_err();

    assert!(error.to_string().contains("data of service db in /srv/db"), "{error}");
    node::remove(&context, removal(true)).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn manager_must_be_demoted_before_removal() {
    let context = test_context().await;
    add_node(&context, node_with_role("m1", NodeRole::Manager, NodeState::NodeDown)).await;
    let removal = RemoveNodeRequest { node: "m1".into(), force: true };
    let error = node::remove(&context, removal).await.unwrap_err();
    assert!(error.to_string().contains("must be demoted"), "{error}");
    let demoted = node_with_role("m2", NodeRole::Manager, NodeState::NodeDown);
    add_node(&context, Node { spec: Some(NodeSpec::default()), ..demoted }).await;
    let removal = RemoveNodeRequest { node: "m2".into(), force: true };
    let error = node::remove(&context, removal.clone()).await.unwrap_err();
    let expected = "node m2 is being demoted and can be removed afterwards: try again in a moment";
    assert_eq!(error.to_string(), expected);

    let finish_demotion = async {
        tokio::time::sleep(std::time::Duration::from_secs(1)).await;
        let mut worker: Node = context.read_back(Id::new("m2")).unwrap();
        worker.set_role(NodeRole::Worker);
        context.write(|tx| Ok(tx.update(worker.clone())?)).await.unwrap();
    };
    let (removed, ()) = tokio::join!(node::remove(&context, removal), finish_demotion);
    removed.unwrap();
}

#[tokio::test]
async fn removal_by_hostname_prefers_down_node() {
    let context = test_context().await;
    for (id, state) in [("old", NodeState::NodeDown), ("new", NodeState::NodeReady)] {
        let description = NodeDescription { hostname: "w1".into(), ..Default::default() };
        let node = node_with_role(id, NodeRole::Worker, state);
        add_node(&context, Node { description: Some(description), ..node }).await;
    }
    let removal = || RemoveNodeRequest { node: "w1".into(), force: false };
    node::remove(&context, removal()).await.unwrap();
    let remaining: Vec<String> = context.store.view().all::<Node>().map(|n| n.id.clone()).collect();
    assert_eq!(remaining, ["new"]);
    let error = node::remove(&context, removal()).await.unwrap_err();
    assert!(error.to_string().contains("is not down"), "{error}");
}

#[tokio::test]
async fn accepts_label_with_constraint_prefix() {
    let context = test_context().await;
    let node =
        add_node(&context, node_with_role("w1", NodeRole::Worker, NodeState::NodeReady)).await;
    let labeled = |key: &str| {
        let labels = [(key.to_owned(), "x".to_owned())].into();
        let annotations = Some(Annotations { labels, ..Annotations::default() });
        UpdateNodeRequest {
            node_id: node.id.clone(),
            version: node.meta.as_ref().unwrap().version,
            spec: Some(NodeSpec { annotations, ..NodeSpec::default() }),
        }
    };
    node::update(&context, labeled("node.labels.db")).await.unwrap();
}
