use swarm_api::time::UnixTime;
use swarm_api::{Annotations, Cluster, ClusterSpec, RemovedNode};
use swarm_raft_store::StoreError;

use super::*;

async fn store() -> Store {
    let store = Store::standalone();
    let annotations = Annotations { name: "default".into(), ..Annotations::default() };
    let spec = ClusterSpec { annotations: Some(annotations), ..ClusterSpec::default() };
    let removed = RemovedNode { node_id: "gone".into(), ..RemovedNode::default() };
    let cluster = Cluster {
        id: "c1".into(),
        spec: Some(spec),
        removed_nodes: vec![removed],
        ..Cluster::default()
    };
    let demoted = Node { id: "demoted".into(), was_manager: true, ..Node::default() };
    let worker = Node { id: "w".into(), ..Node::default() };
    store
        .transact(UnixTime::EPOCH, |tx| {
            tx.create(cluster.clone())?;
            tx.create(demoted.clone())?;
            tx.create(worker.clone())?;
            Ok::<_, StoreError>(())
        })
        .await
        .unwrap();
    store
}

fn node_caller(id: &str, role: NodeRole) -> Caller {
    Caller::Node { node_id: id.into(), role, cluster_id: "c1".into() }
}

async fn check(caller: Caller, required: RequiredRole) -> Result<(), Status> {
    authorize(&store().await.view(), "c1", &caller, required)
}

#[tokio::test]
async fn worker_cannot_operate_swarm() {
    let worker = node_caller("w", NodeRole::Worker);
    assert!(check(worker.clone(), RequiredRole::Nodes).await.is_ok());
    let status = check(worker, RequiredRole::Operators).await.unwrap_err();
    assert_eq!(status.code(), tonic::Code::PermissionDenied);
}

#[tokio::test(start_paused = true)]
async fn remembers_an_unknown_node_while_it_calls() {
    let store = store().await;
    let unknown = UnknownNodes::default();
    let authorizer =
        Authorizer::new(store.clone(), "c1".into()).with_unknown_nodes(unknown.clone());

    for id in ["w", "gone", "forgotten"] {
        let request = http::Request::post("/swarm.v1.NodeCa/RenewCertificate");
        let request = request.extension(node_caller(id, NodeRole::Worker));
        let result = authorizer.authorize_request(&mut request.body(Body::empty()).unwrap());
        assert_eq!(result.is_ok(), id == "w");
    }
    assert_eq!(unknown.list(&store.view()), [(IdBuf::new("forgotten"), None)]);

    tokio::time::advance(std::time::Duration::from_secs(60)).await;
    assert_eq!(unknown.list(&store.view()), []);
}

#[tokio::test]
async fn denies_removed_node() {
    let status =
        check(node_caller("gone", NodeRole::Worker), RequiredRole::Nodes).await.unwrap_err();
    assert_eq!(status.message(), "node gone was removed from the swarm");
}

#[tokio::test]
async fn denies_node_that_a_recovery_has_added_until_it_is_activated() {
    use swarm_api::{InventoryStatus, NodeAvailability, NodeSpec};

    for (availability, is_allowed) in [
        (NodeAvailability::Pause, false),
        (NodeAvailability::Drain, false),
        (NodeAvailability::Active, true),
    ] {
        let spec = NodeSpec { availability: availability.into(), ..NodeSpec::default() };
        let mut late = Node { id: "late".into(), spec: Some(spec), ..Node::default() };
        late.set_inventory_status(InventoryStatus::Outdated);
        let store = store().await;
        store.transact(UnixTime::EPOCH, |tx| tx.create(late.clone())).await.unwrap();

        let caller = node_caller("late", NodeRole::Worker);
        let result = authorize(&store.view(), "c1", &caller, RequiredRole::Nodes);
        assert_eq!(result.is_ok(), is_allowed, "{result:?}");
    }
}

#[tokio::test]
async fn denies_demoted_manager_with_old_certificate() {
    let demoted = node_caller("demoted", NodeRole::Manager);
    assert!(check(demoted.clone(), RequiredRole::Operators).await.is_err());
    assert!(check(demoted, RequiredRole::RaftPeers).await.is_err());
}

#[tokio::test]
async fn unknown_manager_may_only_replicate() {
    for id in ["w", "new"] {
        let promoted = node_caller(id, NodeRole::Manager);
        assert!(check(promoted.clone(), RequiredRole::RaftPeers).await.is_ok());
        assert!(check(promoted, RequiredRole::Operators).await.is_err());
    }
    let empty = Store::standalone().view();
    let first = node_caller("first", NodeRole::Manager);
    assert!(authorize(&empty, "c1", &first, RequiredRole::Operators).is_ok());
}

#[tokio::test]
async fn denies_node_from_another_swarm() {
    let stranger =
        Caller::Node { node_id: "x".into(), role: NodeRole::Manager, cluster_id: "c2".into() };
    let status = check(stranger, RequiredRole::Operators).await.unwrap_err();
    assert!(status.message().contains("swarm c2"), "{status}");
}

#[tokio::test]
async fn local_socket_can_operate_but_not_replicate() {
    assert!(check(Caller::Local, RequiredRole::Operators).await.is_ok());
    assert!(check(Caller::Local, RequiredRole::RaftPeers).await.is_err());
    assert!(check(Caller::Anonymous, RequiredRole::Nodes).await.is_err());
    assert!(check(Caller::Anonymous, RequiredRole::Anyone).await.is_ok());
}

#[test]
fn every_rpc_has_rule_and_mutations_are_audited() {
    const READ_VERBS: &str = "Get List Find Fetch Explain Simulate Probe Diagnose Watch \
        Subscribe Info Check Resolve Diff Verify Scan Await";
    // Unlike `TestNotificationTarget`, it sends nothing.
    const DRY_RUN: &str = "TestTrustPolicy";
    let calls = swarm_rpc::schema::methods();
    assert!(calls.iter().any(|rpc| rpc.path == "/swarm.v1.Images/CreateManifestList"));
    for &swarm_rpc::schema::Method { path, role: required, effect, .. } in calls {
        let method = path.rsplit('/').next().unwrap();
        let is_plausible = match effect {
            Effect::Audited | Effect::AuditedBeforeCall => true,
            Effect::ReadOnly => {
                method == DRY_RUN || READ_VERBS.split(' ').any(|verb| method.starts_with(verb))
            }
            Effect::Tunnel => method == "ConnectEngine",
            Effect::Protocol => {
                matches!(required, RequiredRole::Nodes | RequiredRole::RaftPeers)
                    || method == "RecoverCertificate"
            }
        };
        assert!(is_plausible, "{path} is not audited, but is declared as {effect:?}");
    }
}

#[tokio::test]
async fn visitor_is_not_a_viewer() {
    for visitor in [false, true] {
        let store = store().await;
        let user = ApiClient { id: "u1".into(), visitor, ..ApiClient::default() };
        let mut cluster = store.view().cluster().unwrap().clone();
        cluster.cluster_version =
            swarm_api::cluster::version::MinorVersion::of_binary().to_string();
        store.transact(UnixTime::EPOCH, |tx| tx.update(cluster.clone())).await.unwrap();
        store.transact(UnixTime::EPOCH, |tx| tx.put_client(user.clone())).await.unwrap();

        let result = find_client(&store.view(), "u1");
        assert_eq!(result.is_err(), visitor, "{result:?}");
    }
}
