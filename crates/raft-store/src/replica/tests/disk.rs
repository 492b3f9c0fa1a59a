//! Storage tests: the openraft conformance suite, corruption handling and disk usage.

use swarm_api::id::IdBuf;
use swarm_api::time::UnixTime;

use openraft::StorageError;
use openraft::testing::log::{StoreBuilder, Suite};

use super::*;
use crate::raft::Types;

/// Store builder for the openraft conformance suite.
struct TestStoreBuilder(Backend);

impl StoreBuilder<Types, Log, StateMachine, TempDir> for TestStoreBuilder {
    async fn build(&self) -> Result<(TempDir, Log, StateMachine), StorageError<Types>> {
        let dir = tempfile::tempdir().unwrap();
        let mut config = test_config(dir.path(), 1);
        config.backend = self.0;
        let fatal = watch::Sender::new(None);
        let opened = open_storage(config, fatal, Publisher::new(), PrecomputedCell::default())
            .await
            .unwrap();
        Ok((dir, opened.log, opened.state_machine))
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn passes_openraft_storage_suite() {
    Suite::test_all(TestStoreBuilder(Backend::Redb)).await.unwrap();
}

#[cfg(feature = "sled")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn passes_openraft_storage_suite_over_sled() {
    Suite::test_all(TestStoreBuilder(Backend::Sled)).await.unwrap();
}

async fn populate(cluster: &TestCluster) {
    let group = cluster.start_group(1).await;
    for n in 0..60 {
        write_secret(&group[0], &format!("s{n}")).await.unwrap();
    }
    let is_purged = async || group[0].consensus().unwrap().metrics().purged.is_some();
    wait_until("a snapshot is created", is_purged).await;
    cluster.stop(&group[0]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn secrets_are_encrypted_on_disk() {
    let cluster = TestCluster::with_snapshots_every(50);
    populate(&cluster).await;
    let mut files = 0;
    for file in std::fs::read_dir(cluster.dir.path().join("m1")).unwrap() {
        let bytes = std::fs::read(file.unwrap().path()).unwrap();
        assert!(!bytes.windows(13).any(|w| w == b"correct horse"));
        files += 1;
    }
    assert_eq!(files, 2, "log and snapshot");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn open_fails_with_wrong_data_key() {
    let cluster = TestCluster::with_snapshots_every(50);
    populate(&cluster).await;
    let mut wrong_config = test_config(cluster.dir.path(), 1);
    wrong_config.data_keys = [1; 32].into();
    let transport = Arc::new(TestTransport { network: Arc::clone(&cluster.network), from: 1 });
    let error = Replica::open(wrong_config, transport).await.err().unwrap();
    assert!(error.to_string().contains("failed to decrypt with this data key"), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn corrupted_byte_is_detected_or_harmless() {
    let cluster = TestCluster::with_snapshots_every(50);
    populate(&cluster).await;
    let dir = cluster.dir.path().join("m1");
    let (mut detected, mut harmless) = (0, 0);
    for name in ["snapshot", "raft.redb"] {
        let path = dir.join(name);
        let original = std::fs::read(&path).unwrap();
        for position in (0..original.len()).step_by(original.len() / 40) {
            let mut corrupted = original.clone();
            corrupted[position] ^= 0x10;
            std::fs::write(&path, &corrupted).unwrap();
            let transport =
                Arc::new(TestTransport { network: Arc::clone(&cluster.network), from: 1 });
            match Replica::open(test_config(cluster.dir.path(), 1), transport).await {
                Err(error) => {
                    assert!(error.to_string().contains(name), "{position}: {error}");
                    detected += 1;
                }
                Ok(replica) => {
                    assert_eq!(name, "raft.redb", "snapshot corruption should always be detected");
                    wait_until("all secrets are restored", async || {
                        replica.store().view().count::<Secret>() == 60
                    })
                    .await;
                    harmless += 1;
                    replica.shutdown().await;
                }
            }
        }
        std::fs::write(&path, &original).unwrap();
    }
    assert!(detected > 40, "{detected} detected, {harmless} harmless");
}

/// Returns the total size in bytes of the first replica's files.
fn disk_usage(cluster: &TestCluster) -> u64 {
    let files = std::fs::read_dir(cluster.dir.path().join("m1")).unwrap();
    files.map(|file| file.unwrap().metadata().map_or(0, |m| m.len())).sum()
}

pub(super) async fn overwrite_secret(replica: &Replica, size: usize, count: u8) {
    for n in 0..count {
        let put = |tx: &mut crate::Transaction| {
            let mut object = secret("large");
            object.spec.as_mut().unwrap().data = vec![n; size];
            match tx.view().by_name::<Secret>("large").map(|s| s.meta) {
                Some(meta) => tx.update(Secret { meta, ..object }),
                None => tx.create(object),
            }
        };
        replica.store().transact(UnixTime::from_nanos(1), put).await.unwrap();
    }
}

pub(super) fn log_length(replica: &Replica) -> u64 {
    replica.consensus().unwrap().last_log_index() - replica.0.log.purged_index().unwrap_or(0)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn database_reuses_the_space_of_purged_entries() {
    let cluster = TestCluster::with_snapshots_every(50);
    let group = cluster.start_group(1).await;

    // Compaction is periodic, so without the wait, the peak would depend on the speed of the disk.
    for _ in 0..30 {
        overwrite_secret(&group[0], 4096, 50).await;
        wait_until("the log is purged", async || log_length(&group[0]) <= 55).await;

        // At most 105 entries of 4 KiB in a possibly half-empty database, plus the snapshot.
        let usage = disk_usage(&cluster);
        assert!(usage < 3 << 20, "{usage} bytes");
    }
    cluster.stop(&group[0]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn log_size_is_bounded_with_large_entries() {
    let cluster = TestCluster::with_snapshots_every(10_000);
    let transport = Arc::new(TestTransport { network: Arc::clone(&cluster.network), from: 1 });
    let mut config = test_config(cluster.dir.path(), 1);
    (config.snapshot_threshold_bytes, config.retained_entries) = (1 << 20, 500);
    let replica = Replica::open(config, transport).await.unwrap();
    replica.bootstrap(1).await.unwrap();
    for _ in 0..8 {
        overwrite_secret(&replica, 100_000, 20).await;
        // Each round writes 2 MB, twice the snapshot threshold.
        let is_bounded = async || replica.0.log.bytes_after(None) <= 2 << 20;
        wait_until("the log is within its size limit", is_bounded).await;
    }
    assert!(replica.consensus().unwrap().metrics().purged.is_some());
    let usage = disk_usage(&cluster);
    println!("16 MB written: {usage} bytes used");
    assert!(usage < 12 << 20, "{usage} bytes");
    replica.shutdown().await;
    let reopened = Replica::open(
        cluster_config(&cluster),
        Arc::new(TestTransport { network: Arc::default(), from: 1 }),
    );
    let reopened = reopened.await.unwrap();
    wait_until("the secret is restored", async || has_secret(&reopened, "large")).await;
    reopened.shutdown().await;
}

fn cluster_config(cluster: &TestCluster) -> ReplicaConfig {
    test_config(cluster.dir.path(), 1)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rejects_directory_of_another_node() {
    let cluster = TestCluster::new();
    let group = cluster.start_group(1).await;
    cluster.stop(&group[0]).await;
    let mut other = test_config(cluster.dir.path(), 1);
    other.node_id = IdBuf::new("m2");
    let transport = Arc::new(TestTransport { network: Arc::clone(&cluster.network), from: 1 });
    let error = Replica::open(other, transport).await.err().unwrap();
    assert!(error.to_string().contains("belongs to node m1, but this is node m2"), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn resumes_interrupted_bootstrap() {
    let cluster = TestCluster::new();
    let replica = cluster.open(1).await;
    replica.prepare_join(7).await.unwrap();
    replica.shutdown().await;
    let replica = cluster.open(1).await;
    assert!(!replica.is_initialized());
    replica.bootstrap(8).await.unwrap();
    assert!(replica.is_initialized());
    assert_eq!(replica.raft_id(), Some(7));
    write_secret(&replica, "s").await.unwrap();
    replica.shutdown().await;
}
