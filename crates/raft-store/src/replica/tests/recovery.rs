//! Tests for offline recovery after a permanent loss of quorum.

use swarm_api::id::IdBuf;
use swarm_api::time::UnixTime;

use super::*;
use crate::{OfflineReplica, amend_view, create_group};

async fn reopen(dir: &Path, node: &str) -> Replica {
    let mut config = test_config(dir, 1);
    config.dir = dir.to_owned();
    config.node_id = IdBuf::new(node);
    let transport = Arc::new(TestTransport { network: Arc::default(), from: 1 });
    Replica::open(config, transport).await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn recovers_new_group_from_last_manager() {
    // Spread the data across the snapshot and the log.
    let cluster = TestCluster::with_snapshots_every(20);
    let group = cluster.start_group(3).await;
    for n in 0..50 {
        write_secret(&group[0], &format!("s{n}")).await.unwrap();
    }
    let version = group[0].store().view().version();
    wait_until("m3 has all writes", async || group[2].store().view().version() >= version).await;
    for replica in &group {
        cluster.stop(replica).await;
    }
    let offline = OfflineReplica::read(&cluster.dir.path().join("m3"), &KEY.into()).unwrap();
    assert_eq!((offline.node_id.as_str(), offline.view.count::<Secret>()), ("m3", 50));
    assert_eq!(offline.members.len(), 3);
    assert!(offline.view.version() >= version && offline.commit_index <= offline.view.version());
    assert!(offline.last_log_term >= 1 && offline.term >= offline.last_log_term);

    let amended =
        amend_view(&offline.view, UnixTime::from_nanos(1), |tx| tx.create(secret("found")))
            .map_err(|e: StoreError| e);
    let amended = amended.unwrap();
    let dir = cluster.dir.path().join("new");
    let sole_member = Member { raft_id: 77, node_id: IdBuf::new("m3"), addr: "m3:2377".into() };
    create_group(&dir, &KEY.into(), &sole_member, offline.term + 1, &amended).unwrap();
    let error = create_group(&dir, &KEY.into(), &sole_member, offline.term + 1, &amended)
        .unwrap_err()
        .to_string();
    assert!(error.contains("already contains a raft log"), "{error}");
    // Start twice to verify that a restart does not depend on first-start state.
    for name in ["first", "second"] {
        let replica = reopen(&dir, "m3").await;
        let is_leader = async || replica.watch_leadership().borrow().is_leader;
        wait_until("the recovered replica is the leader", is_leader).await;
        assert!(has_secret(&replica, "s49") && has_secret(&replica, "found"));
        assert!(replica.watch_leadership().borrow().term > offline.term);
        assert_eq!(replica.members().len(), 1);
        write_secret(&replica, name).await.unwrap();
        replica.shutdown().await;
    }
    // The original directory is unchanged.
    let reread = OfflineReplica::read(&cluster.dir.path().join("m3"), &KEY.into()).unwrap();
    assert_eq!(reread.view.version(), offline.view.version());
}

#[tokio::test]
async fn reports_missing_log_and_wrong_key() {
    let dir = tempfile::tempdir().unwrap();
    let error = OfflineReplica::read(dir.path(), &KEY.into()).unwrap_err().to_string();
    assert!(error.contains("no raft log found"), "{error}");
    let sole_member = Member { raft_id: 7, node_id: IdBuf::new("m1"), addr: "m1:2377".into() };
    create_group(dir.path(), &KEY.into(), &sole_member, 5, &crate::View::default()).unwrap();
    let error = OfflineReplica::read(dir.path(), &[1; 32].into()).unwrap_err().to_string();
    assert!(error.contains("failed to decrypt with this data key"), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn archive_metadata_matches_replica_state() {
    let cluster = TestCluster::new();
    let group = cluster.start_group(1).await;
    write_secret(&group[0], "s").await.unwrap();
    let view = group[0].store().view();
    let meta = group[0].archive_meta(&view, UnixTime::from_nanos(5));
    assert_eq!((meta.index, meta.saved_at), (view.version(), UnixTime::from_nanos(5)));
    assert_eq!(meta.members, [member(1)]);
    assert!(meta.term >= 1);
    cluster.stop(&group[0]).await;
}
