//! The cost of replicas without writes.

use openraft::async_runtime::watch::WatchReceiver;

use super::*;

/// Number of events of the Raft core that a test observes. A heartbeat causes up to four.
const CORE_EVENTS: u32 = 120;

#[tokio::test]
async fn heartbeats_do_not_wake_the_application_runtime() {
    let cluster = TestCluster::new();
    let group = cluster.start_group(3).await;
    let interval = group[0].0.config.heartbeat_interval;
    let runtime = tokio::runtime::Handle::current().metrics();
    let (parks_before, start) = (runtime.worker_park_count(0), Instant::now());
    let mut metrics = group[0].consensus().unwrap().raft.metrics();
    let observer = group[0].0.runtime.handle().spawn(async move {
        for _ in 0..CORE_EVENTS {
            metrics.changed().await.unwrap();
        }
    });
    tokio::time::timeout(Duration::from_secs(120), observer).await.unwrap().unwrap();
    let wakeups = runtime.worker_park_count(0) - parks_before;
    let heartbeats = start.elapsed().div_duration_f64(interval);
    assert!((wakeups as f64) < heartbeats, "{wakeups} wakeups during {heartbeats} heartbeats");
    for replica in &group {
        cluster.stop(replica).await;
    }
}

#[tokio::test]
async fn sole_member_does_not_run_its_core() {
    let cluster = TestCluster::new();
    let replica = cluster.start_group(1).await.remove(0);
    let interval = replica.0.config.heartbeat_interval;
    // The core publishes its metrics after every event.
    let mut metrics = replica.consensus().unwrap().raft.metrics();
    let mut events = 0;
    while tokio::time::timeout(interval * 5, metrics.changed()).await.is_ok() {
        events += 1;
        assert!(events < CORE_EVENTS, "the core should become idle");
    }
    cluster.stop(&replica).await;
}
