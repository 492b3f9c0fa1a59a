//! Tests for data key rotation, both under load and when interrupted.

use swarm_api::time::UnixTime;

use super::*;

const NEW_KEY: [u8; 32] = [10; 32];

async fn open_with(cluster: &TestCluster, keys: DataKeys) -> Result<Replica, StoreError> {
    let transport = Arc::new(TestTransport { network: Arc::clone(&cluster.network), from: 1 });
    let mut config = test_config(cluster.dir.path(), 1);
    (config.data_keys, config.snapshot_interval, config.retained_entries) = (keys, 50, 5);
    Replica::open(config, transport).await
}

async fn populate() -> (TestCluster, Replica) {
    let cluster = TestCluster::with_snapshots_every(50);
    let replica = cluster.start_group(1).await.remove(0);
    for n in 0..70 {
        write_secret(&replica, &format!("s{n}")).await.unwrap();
    }
    let is_purged = async || replica.consensus().unwrap().metrics().purged.is_some();
    wait_until("a snapshot is created", is_purged).await;
    (cluster, replica)
}

/// Asserts that only the new key opens the replica and that it contains `count` secrets.
async fn assert_rotated(cluster: &TestCluster, count: usize) {
    let error = open_with(cluster, KEY.into()).await.err().unwrap().to_string();
    assert!(error.contains("failed to decrypt with this data key"), "{error}");
    let replica = open_with(cluster, NEW_KEY.into()).await.unwrap();
    wait_until("all secrets are restored", async || {
        replica.store().view().count::<Secret>() == count
    })
    .await;
    replica.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rotation_removes_dependency_on_old_key() {
    let (cluster, replica) = populate().await;
    let store = replica.store();
    let writer = tokio::spawn(async move {
        for n in 70..140 {
            let create = |tx: &mut crate::Transaction| tx.create(secret(&format!("s{n}")));
            store.transact(UnixTime::from_nanos(1), create).await.unwrap();
        }
    });
    replica.rotate_data_key(&NEW_KEY).await.unwrap();
    writer.await.unwrap();
    assert_eq!(replica.watch_fatal_error().borrow().clone(), None);
    cluster.stop(&replica).await;
    assert_rotated(&cluster, 140).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn interrupted_rotation_completes_with_both_keys() {
    let (cluster, replica) = populate().await;
    replica.0.sealer.rotate(&NEW_KEY).unwrap();
    write_secret(&replica, "under the new key").await.unwrap();
    cluster.stop(&replica).await;
    for key in [KEY, NEW_KEY] {
        let error = open_with(&cluster, key.into()).await.err().unwrap().to_string();
        assert!(error.contains("failed to decrypt with this data key"), "{error}");
    }
    let replica = open_with(&cluster, DataKeys::from(KEY).with_new_key(NEW_KEY)).await.unwrap();
    replica.reseal().await.unwrap();
    replica.shutdown().await;
    assert_rotated(&cluster, 71).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rotates_key_of_uninitialized_replica() {
    let cluster = TestCluster::new();
    let replica = cluster.open(1).await;
    replica.prepare_join(7).await.unwrap();
    replica.rotate_data_key(&NEW_KEY).await.unwrap();
    replica.shutdown().await;
    let replica = open_with(&cluster, NEW_KEY.into()).await.unwrap();
    assert_eq!(replica.raft_id(), Some(7));
    replica.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn old_key_is_kept_until_other_files_are_resealed() {
    let cluster = TestCluster::new();
    let replica = cluster.open(1).await;
    let cipher = replica.cipher();
    let record = cipher.seal(b"", b"old").unwrap();

    let results = parking_lot::Mutex::new(vec![Ok(()), Err(std::io::Error::other("disk error"))]);
    let hook: crate::ResealHook =
        Arc::new(move || Box::pin(std::future::ready(results.lock().pop().unwrap())));
    replica.on_reseal(hook);

    replica.rotate_data_key(&NEW_KEY).await.unwrap_err();
    assert_eq!(cipher.unseal(b"", &record).unwrap(), b"old");
    assert_eq!(replica.watch_fatal_error().borrow().clone(), None);

    replica.rotate_data_key(&NEW_KEY).await.unwrap();
    cipher.unseal(b"", &record).unwrap_err();
    replica.shutdown().await;
}
