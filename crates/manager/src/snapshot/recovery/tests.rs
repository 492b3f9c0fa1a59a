use std::time::{Duration, UNIX_EPOCH};

use swarm_api::id::Id;
use swarm_api::time::UnixTime;
use swarm_ca::{Credentials, Root};
use swarm_controller::clock::Clock;
use swarm_raft_store::{ArchiveMeta, Store, write_archive};

use super::*;
use crate::{Manager, ManagerConfig, Mode};

const DATA_KEY: [u8; 32] = [3; 32];

fn node(id: &str, role: NodeRole) -> Node {
    let spec = NodeSpec { desired_role: role.into(), ..NodeSpec::default() };
    Node { id: id.into(), role: role.into(), spec: Some(spec), ..Node::default() }
}

fn now() -> SystemTime {
    SystemTime::now()
}

/// Returns a cluster with three managers and one worker.
async fn view() -> View {
    let store = Store::standalone();
    let root = Root::generate("c1", now()).unwrap();
    let annotations = |name: &str| Some(Annotations { name: name.into(), ..Default::default() });
    let root_ca = RootCa {
        certificate_pem: root.certificate_pem().into(),
        key_pem: root.key_pem().unwrap().into(),
        ..RootCa::default()
    };
    let cluster = Cluster {
        id: "c1".into(),
        spec: Some(ClusterSpec { annotations: annotations("default"), ..Default::default() }),
        root_ca: Some(root_ca),
        removed_nodes: vec![RemovedNode { node_id: "gone".into(), ..RemovedNode::default() }],
        ..Cluster::default()
    };
    let spec = SecretSpec {
        annotations: annotations("s"),
        data: b"hidden".to_vec(),
        ..Default::default()
    };
    let secret = Secret { id: "s1".into(), spec: Some(spec), ..Secret::default() };
    let volume = Volume {
        id: "v1".into(),
        annotations: annotations("data"),
        operation: Some(VolumeOperation::default()),
        ..Volume::default()
    };
    let result = store.transact(UnixTime::from_nanos(7_000_000_000), |tx| {
        tx.create(volume.clone())?;
        tx.create(cluster.clone())?;
        tx.create(secret.clone())?;
        for id in ["m1", "m2", "m3"] {
            tx.create(node(id, NodeRole::Manager))?;
        }
        tx.create(node("w1", NodeRole::Worker))
    });
    result.await.map_err(|e: StoreError| e).unwrap();
    store.view()
}

async fn save_snapshot(dir: &Path) -> (std::path::PathBuf, RecoveryKey) {
    let (file, key) = (dir.join("saved"), RecoveryKey::generate().unwrap());
    let mut bytes = Vec::new();
    let metadata =
        ArchiveMeta { term: 4, saved_at: UnixTime::from_nanos(9), ..ArchiveMeta::default() };
    let emit = |chunk: &[u8]| {
        bytes.extend_from_slice(chunk);
        Ok(())
    };
    write_archive(&view().await, &metadata, key.bytes(), emit).unwrap();
    std::fs::write(&file, bytes).unwrap();
    (file, key)
}

fn new_manager(node_id: &str) -> NewManager {
    NewManager {
        node_id: node_id.into(),
        hostname: "new".into(),
        addr: "127.0.0.1:1".into(),
        has_consent: true,
        removed_nodes: vec![IdBuf::new("m3")],
    }
}

/// Starts a manager on the recovered state and returns it with its view.
async fn start_manager(dir: &Path, identity: Identity) -> (Manager, View) {
    let config = ManagerConfig {
        credentials: Credentials::new(identity),
        state_dir: dir.to_owned(),
        advertise_addr: "127.0.0.1:1".into(),
        data_keys: DATA_KEY.into(),
        clock: Clock::system(),
        address_book: swarm_access::managers::address_book::AddressBook::default(),
        storage: None,
        features: Box::new(|_| Vec::new()),
    };
    let manager = Manager::start(config, Mode::Restart { manager_addrs: vec![] }).await.unwrap();
    manager.wait_until_ready(Duration::from_secs(30)).await.unwrap();
    let view = manager.store().view();
    (manager, view)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restores_snapshot_on_new_node() {
    let dir = tempfile::tempdir().unwrap();
    let (file, key) = save_snapshot(dir.path()).await;
    let recovered = RecoveredState::from_snapshot(&file, &key).unwrap();
    assert_eq!(
        (recovered.last_index(), recovered.term, recovered.saved_at),
        (1, 4, Some(UnixTime::from_nanos(9)))
    );
    assert_eq!(
        (recovered.cluster_id().as_str(), recovered.changed_at()),
        ("c1", UnixTime::from_nanos(7_000_000_000))
    );
    assert_eq!((recovered.object_counts()["nodes"], recovered.object_counts()["secrets"]), (4, 1));
    let target = dir.path().join("new");
    let identity =
        restore(&recovered, &new_manager("n9"), &target, &DATA_KEY.into(), now()).unwrap();
    assert_eq!((identity.node_id.as_str(), identity.role), ("n9", NodeRole::Manager));
    assert!(identity.not_after > now());

    let (manager, view) = start_manager(&target, identity).await;
    let secret = view.get::<Secret>(Id::new("s1")).unwrap().spec.clone().unwrap();
    assert_eq!(secret.data, b"hidden");
    let tokens = |view: &View| view.cluster().unwrap().root_ca.clone().unwrap().join_tokens;
    assert_ne!(tokens(&view), tokens(&recovered.view));
    assert_eq!(view.get::<Node>(Id::new("n9")).unwrap().hostname(), "new");
    assert_eq!(
        view.get::<Volume>(Id::new("v1")).unwrap().history[0].phase(),
        VolumePhase::Canceled
    );
    assert!(view.get::<Volume>(Id::new("v1")).unwrap().last_generation >= MIN_SKIPPED_GENERATIONS);
    assert!(view.get::<Volume>(Id::new("v1")).unwrap().awaits_inventories);
    assert!(view.all::<Node>().all(Node::has_outdated_inventory));
    let managers: Vec<&str> = view
        .all::<Node>()
        .filter(|n| n.role() == NodeRole::Manager)
        .map(|n| n.id.as_str())
        .collect();
    assert_eq!(managers, ["n9"]);
    assert!(
        view.get::<Node>(Id::new("m2")).unwrap().was_manager,
        "old manager certificate should be rejected"
    );
    assert!(!view.get::<Node>(Id::new("w1")).unwrap().was_manager);
    assert!(is_removed(&view, Id::new("m3")) && view.get::<Node>(Id::new("m3")).is_none());
    manager.shutdown().await;
    // The restored state can be recovered again, even after its certificates expire.
    let recovered = RecoveredState::from_dir(&target, &DATA_KEY.into()).unwrap();
    assert_eq!(recovered.node_id.as_deref(), Some("n9"));
    let second_target = dir.path().join("again");
    let later = now() + Duration::from_secs(400 * 24 * 3600);
    let identity =
        restore(&recovered, &new_manager("n9"), &second_target, &DATA_KEY.into(), later).unwrap();
    assert!(identity.not_after > later);
}

#[tokio::test]
async fn rejects_corrupt_snapshot_or_wrong_key() {
    let dir = tempfile::tempdir().unwrap();
    let (file, key) = save_snapshot(dir.path()).await;
    let other = RecoveryKey::generate().unwrap();
    let error = RecoveredState::from_snapshot(&file, &other).unwrap_err().to_string();
    assert!(error.contains("is encrypted with key"), "{error}");
    let mut bytes = std::fs::read(&file).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    std::fs::write(&file, bytes).unwrap();
    let error = RecoveredState::from_snapshot(&file, &key).unwrap_err().to_string();
    assert!(error.contains("corrupted"), "{error}");
    let error = RecoveredState::from_dir(&dir.path().join("none"), &DATA_KEY.into()).unwrap_err();
    assert!(error.to_string().contains("no raft log found"), "{error}");
}

#[tokio::test]
async fn removed_node_cannot_become_manager() {
    let dir = tempfile::tempdir().unwrap();
    let (file, key) = save_snapshot(dir.path()).await;
    let recovered = RecoveredState::from_snapshot(&file, &key).unwrap();
    assert!(
        recovered.contains_node(Id::new("m1"))
            && !recovered.contains_node(Id::new("gone"))
            && !recovered.contains_node(Id::new("other"))
    );
    let result = restore(
        &recovered,
        &new_manager("gone"),
        &dir.path().join("new"),
        &DATA_KEY.into(),
        UNIX_EPOCH,
    );
    assert!(result.unwrap_err().to_string().contains("was removed"));
}

#[tokio::test]
async fn recoveries_from_one_state_allocate_distinct_generations() {
    let saved = view().await;
    let next_generation = |now: UnixTime| {
        let view = amend_view(&saved, now, |tx| skip_volume_generations(tx, now)).unwrap();
        view.get::<Volume>(Id::new("v1")).cloned().unwrap().allocate_generation()
    };
    assert!(next_generation(UnixTime::EPOCH) > MIN_SKIPPED_GENERATIONS);
    let (first, minute) = (UnixTime::from(now()), Duration::from_secs(60));
    assert!(next_generation(first + minute) > next_generation(first) + MIN_SKIPPED_GENERATIONS);
}
