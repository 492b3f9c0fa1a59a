//! Tests for changing the log limits at runtime.

use super::*;
use crate::LogLimits;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lower_log_limits_apply_immediately() {
    let cluster = TestCluster::new();
    let replica = cluster.start_group(1).await.remove(0);
    for n in 0..60 {
        write_secret(&replica, &format!("s{n}")).await.unwrap();
    }
    let metrics = || replica.consensus().unwrap().metrics();
    assert_eq!(metrics().snapshot, None);
    replica.set_log_limits(LogLimits { snapshot_interval: 40, retained_entries: 20 });
    let retained = || {
        let (snapshot, purged) = (metrics().snapshot?.index, metrics().purged?.index);
        Some(snapshot - purged)
    };
    wait_until("the log is purged", async || retained().is_some()).await;
    assert_eq!(retained(), Some(20));
    cluster.stop(&replica).await;
}
