use swarm_api::id::Id;
use swarm_api::time::UnixTime;
use swarm_api::{Annotations, ClusterSpec, NodeDescription, NodeTlsInfo};
use swarm_raft_store::StoreError;
use tokio_util::sync::CancellationToken;

use super::*;

fn cluster(root: &Root) -> Cluster {
    let annotations = Some(Annotations { name: "default".into(), ..Annotations::default() });
    let token = JoinToken::generate(root, &mut rand::rng()).to_string();
    let root_ca = RootCa {
        certificate_pem: root.certificate_pem().into(),
        key_pem: root.key_pem().unwrap().into(),
        join_tokens: Some(JoinTokens { worker: token.clone(), manager: token }),
        digest: root.digest(),
        ..RootCa::default()
    };
    let spec = Some(ClusterSpec { annotations, ..ClusterSpec::default() });
    Cluster { id: "c1".into(), spec, root_ca: Some(root_ca), ..Cluster::default() }
}

fn new_root() -> Root {
    Root::generate("c1", SystemTime::now()).unwrap()
}

fn start_rotation(cluster: &mut Cluster, new: &Root) -> Result<(), ApiError> {
    start(cluster, new, SystemTime::now())
}

fn target_digest(cluster: &Cluster) -> Option<&str> {
    cluster.root_ca.as_ref()?.rotation.as_ref().map(|r| r.digest.as_str())
}

fn node(id: &str, issuer: &Root, trusted: &[&Root]) -> Node {
    let trust_roots = trusted.iter().map(|r| r.digest()).collect();
    let tls = Some(NodeTlsInfo { trust_roots, issuer: issuer.digest(), not_before: 0 });
    let description = Some(NodeDescription { tls, ..NodeDescription::default() });
    Node { id: id.into(), description, ..Node::default() }
}

#[test]
fn second_rotation_supersedes_or_cancels_first() {
    let (old, first, second) = (new_root(), new_root(), new_root());
    let mut cluster = cluster(&old);
    let err = start_rotation(&mut cluster, &old).unwrap_err().to_string();
    assert!(err.contains("would have no effect"), "{err}");
    start_rotation(&mut cluster, &first).unwrap();
    assert_eq!(target_digest(&cluster), Some(first.digest().as_str()));
    let before = cluster.clone();
    start_rotation(&mut cluster, &first).unwrap();
    assert_eq!(cluster, before, "repeated rotation should be a no-op");
    start_rotation(&mut cluster, &second).unwrap();
    assert_eq!(target_digest(&cluster), Some(second.digest().as_str()));
    assert_eq!(cluster.root_ca.as_ref().unwrap().digest, old.digest());
    start_rotation(&mut cluster, &old).unwrap();
    assert_eq!(target_digest(&cluster), None);
}

async fn store_with(nodes: &[Node], cluster: &Cluster) -> Store {
    let store = Store::standalone();
    let result = store.transact(UnixTime::EPOCH, |tx| {
        tx.create(cluster.clone())?;
        nodes.iter().try_for_each(|node| tx.create(node.clone()))
    });
    result.await.map_err(|e: StoreError| e).unwrap();
    store
}

#[tokio::test]
async fn rotation_completes_when_all_nodes_use_new_root() {
    let (old, new) = (new_root(), new_root());
    let mut cluster = cluster(&old);
    let rotated_node = node("a", &new, &[&old, &new]);
    let is_complete_with = async |nodes: &[Node], cluster: &Cluster| {
        is_complete(&store_with(nodes, cluster).await.view())
    };
    assert_eq!(
        is_complete_with(std::slice::from_ref(&rotated_node), &cluster).await,
        None,
        "no rotation should be in progress"
    );
    start_rotation(&mut cluster, &new).unwrap();
    assert_eq!(is_complete_with(std::slice::from_ref(&rotated_node), &cluster).await, Some(true));
    for lagging in [
        node("b", &old, &[&old, &new]),
        node("b", &new, &[&old]),
        Node { id: "b".into(), ..Node::default() },
    ] {
        assert_eq!(is_complete_with(&[rotated_node.clone(), lagging], &cluster).await, Some(false));
    }
}

#[tokio::test]
async fn reconciler_installs_root_and_tokens_after_last_node() {
    let (old, new) = (new_root(), new_root());
    let mut cluster = cluster(&old);
    start_rotation(&mut cluster, &new).unwrap();
    let nodes = [node("a", &new, &[&old, &new]), node("b", &old, &[&old])];
    let store = store_with(&nodes, &cluster).await;
    let cancel = CancellationToken::new();
    let mut controllers = swarm_controller::Controllers::default();
    controllers.add(RotationReconciler::new(store.clone(), Clock::system()));
    let handle = tokio::spawn(controllers.run(
        store.clone(),
        Clock::system(),
        Default::default(),
        cancel.clone(),
    ));
    let mut commits = store.subscribe();
    // Removing the only lagging node unblocks the rotation.
    store.transact(UnixTime::EPOCH, |tx| tx.remove::<Node>(Id::new("b"))).await.unwrap();
    let root_ca = loop {
        let _ = commits.next().await;
        let root_ca = store.view().cluster().and_then(|c| c.root_ca.clone()).unwrap();
        if root_ca.rotation.is_none() {
            break root_ca;
        }
    };
    assert_eq!(
        (root_ca.digest.as_str(), root_ca.key_pem.as_str()),
        (new.digest().as_str(), new.key_pem().unwrap())
    );
    for token in
        [root_ca.join_tokens.as_ref().unwrap().worker.clone(), root_ca.join_tokens.unwrap().manager]
    {
        assert_eq!(token.parse::<JoinToken>().unwrap().root_digest(), new.digest());
    }
    cancel.cancel();
    handle.await.unwrap();
}
