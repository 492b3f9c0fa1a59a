//! Tests for replicas on a full disk.

use std::io::Write as _;
use std::sync::atomic::{AtomicUsize, Ordering};

use swarm_api::time::UnixTime;

use rustix::mount::{MountFlags, UnmountFlags, mount, unmount};

use super::*;
use crate::raft::{LogId, SnapshotMeta};
use crate::tables::state::State;

/// Size-limited tmpfs, mounted for one test.
struct SmallDisk(std::path::PathBuf);

impl SmallDisk {
    /// Mounts a tmpfs at `dir`.
    fn mount(dir: &Path, megabytes: usize) -> Self {
        std::fs::create_dir_all(dir).unwrap();
        let size = std::ffi::CString::new(format!("size={megabytes}m")).unwrap();
        mount("small", dir, "tmpfs", MountFlags::empty(), size.as_c_str())
            .expect("failed to mount tmpfs: this test requires root");
        Self(dir.to_owned())
    }

    /// Fills all remaining space.
    fn fill(&self) {
        let mut file = std::fs::File::create(self.0.join("filler")).unwrap();
        for size in [1 << 20, 4096] {
            while file.write_all(&vec![1; size]).is_ok() {}
        }
    }

    fn free_space(&self) {
        std::fs::remove_file(self.0.join("filler")).unwrap();
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let _ = unmount(&self.0, UnmountFlags::DETACH);
    }
}

/// Writes 50 kB objects until a write is rejected. Returns the number of successful writes and the
/// error.
async fn write_until_rejected(replica: &Replica, max_writes: u8) -> (u8, Option<StoreError>) {
    for n in 0..max_writes {
        if let Err(error) = write_large(replica, &format!("s{n}"), 50_000).await {
            return (n, Some(error));
        }
    }
    (max_writes, None)
}

async fn write_large(replica: &Replica, name: &str, size: usize) -> Result<(), StoreError> {
    let mut object = secret(name);
    object.spec.as_mut().unwrap().data = vec![7; size];
    replica.store().transact(UnixTime::from_nanos(1), |tx| tx.create(object.clone())).await
}

/// Waits until a new write is applied.
async fn wait_until_writable(replica: &Replica) {
    wait_until("writes succeed again", async || {
        // A write that timed out may still have been applied.
        let _ = write_secret(replica, "after").await;
        has_secret(replica, "after")
    })
    .await;
}

#[test]
fn delayed_snapshot_does_not_replace_newer_snapshot() {
    let dir = tempfile::tempdir().unwrap();
    let file = SnapshotFile::new(dir.path(), Arc::new(Sealer::new(&[7; 32].into()).unwrap()));
    let meta_at = |index| {
        let leader = openraft::vote::leader_id_std::CommittedLeaderId::new(1);
        SnapshotMeta { last_log_id: Some(LogId::new(leader, index)), ..SnapshotMeta::default() }
    };
    for (index, newest) in [(5, 5), (9, 9), (7, 9)] {
        file.write(&meta_at(index), &State::default()).unwrap();
        assert_eq!(file.read().unwrap().unwrap().0.last_log_id, meta_at(newest).last_log_id);
    }
}

#[tokio::test(start_paused = true)]
async fn failed_snapshot_write_retries_with_backoff() {
    let dir = tempfile::tempdir().unwrap();
    let file = SnapshotFile::new(dir.path(), Arc::new(Sealer::new(&[7; 32].into()).unwrap()));
    let attempts = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&attempts);
    let work = move |_: &SnapshotFile| {
        counter.fetch_add(1, Ordering::Relaxed);
        Err(std::io::ErrorKind::ReadOnlyFilesystem.into())
    };
    let result = tokio::time::timeout(Duration::from_secs(600), file.write_with_retry(work)).await;
    assert!(result.is_err(), "snapshot write should still be retrying");
    assert!((10..50).contains(&attempts.load(Ordering::Relaxed)), "{attempts:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root"]
async fn preallocation_on_full_disk_leaves_free_space() {
    let cluster = TestCluster::new();
    let dir = cluster.dir.path().join("m1");
    let disk = SmallDisk::mount(&dir, 64);
    let group = cluster.start_group(1).await;
    cluster.stop(&group[0]).await;
    // Copying the file drops its preallocated space.
    let (log, copy) = (dir.join("raft.redb"), dir.join("copy"));
    std::fs::copy(&log, &copy).unwrap();
    std::fs::rename(&copy, &log).unwrap();
    disk.fill();
    std::fs::File::options()
        .write(true)
        .open(dir.join("filler"))
        .and_then(|file| file.set_len(file.metadata()?.len() - (7 << 20)))
        .unwrap();
    let reopened = cluster.open(1).await;
    std::fs::write(dir.join("record"), vec![1; 1 << 20]).unwrap();
    cluster.stop(&reopened).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root"]
async fn full_disk_rejects_entries_without_data_loss() {
    let cluster = TestCluster::new();
    let disk = SmallDisk::mount(&cluster.dir.path().join("m1"), 48);
    let group = cluster.start_group(1).await;
    disk.fill();
    let error = group[0].check_disk_space().unwrap_err().to_string();
    assert!(error.starts_with("not enough disk space: "), "{error}");
    for n in 0..20 {
        write_secret(&group[0], &format!("small{n}")).await.unwrap();
    }
    let (write_count, error) = write_until_rejected(&group[0], 200).await;
    assert!(
        write_count > 5 && matches!(error, Some(StoreError::InsufficientSpace(_))),
        "{write_count} {error:?}"
    );
    assert!(group[0].watch_fatal_error().borrow().is_none());

    cluster.stop(&group[0]).await;
    let reopened = cluster.open(1).await;
    wait_until("the replica is the leader again", async || {
        reopened.watch_leadership().borrow().is_leader
    })
    .await;
    assert!(
        (0..write_count).all(|n| has_secret(&reopened, &format!("s{n}")))
            && has_secret(&reopened, "small19")
    );
    disk.free_space();
    wait_until_writable(&reopened).await;
    cluster.stop(&reopened).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root"]
async fn write_on_full_disk_blocks_without_fatal_error() {
    let cluster = TestCluster::new();
    let disk = SmallDisk::mount(&cluster.dir.path().join("m1"), 24);
    let group = cluster.start_group(1).await;
    disk.fill();
    let result = write_large(&group[0], "large", 3_900_000).await;
    assert!(matches!(result, Err(StoreError::Timeout { .. })), "{result:?}");
    assert!(group[0].watch_fatal_error().borrow().is_none());
    disk.free_space();
    wait_until("the write is applied", async || has_secret(&group[0], "large")).await;
    disk.fill();
    // Shut down while another write is blocked. That write was never acknowledged.
    let result = write_large(&group[0], "larger", 3_900_000).await;
    assert!(result.is_err());
    cluster.stop(&group[0]).await;
    assert!(
        group[0].watch_fatal_error().borrow().is_none(),
        "shutdown should not report a fatal error"
    );
    disk.free_space();
    let reopened = cluster.open(1).await;
    wait_until_writable(&reopened).await;
    assert!(has_secret(&reopened, "large"));
    cluster.stop(&reopened).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root"]
async fn follower_with_full_disk_catches_up_later() {
    let mut cluster = TestCluster::with_snapshots_every(20);
    // Avoid a leader change on a busy machine.
    cluster.default_timeouts = true;
    let disk = SmallDisk::mount(&cluster.dir.path().join("m3"), 48);
    let group = cluster.start_group(3).await;
    disk.fill();
    assert_eq!(write_until_rejected(&group[0], 100).await, (100, None));
    let leader = group[0].consensus().unwrap();

    // The leader keeps the entries only until the follower counts as stuck. It then needs a
    // snapshot.
    let deadline = Instant::now() + Duration::from_secs(60);
    while group[0].0.log.purged_index() < Some(70) {
        assert!(Instant::now() < deadline, "the full follower prevents the purge");
        sleep(Duration::from_millis(10)).await;
    }

    let all_reachable = async || leader.responsive_members().iter().all(|m| m.reachable);
    wait_until("the full follower responds to heartbeats", all_reachable).await;
    assert!(group[2].watch_fatal_error().borrow().is_none());
    disk.free_space();
    wait_until("the follower catches up", async || has_secret(&group[2], "s99")).await;
    for replica in &group {
        cluster.stop(replica).await;
    }
}
