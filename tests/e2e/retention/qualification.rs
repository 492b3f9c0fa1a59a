//! Many deployments on a small disk. `SWARM_TEST_DEPLOYMENTS` replaces their number.

use support::Cluster;

use super::{check_logs_and_rollback, deploy_versions};

#[test]
#[ignore = "needs root"]
fn two_hundred_builds_of_50_mb_fit_on_a_disk_of_1500_mb() {
    let count = std::env::var("SWARM_TEST_DEPLOYMENTS").map_or(200, |text| text.parse().unwrap());
    let cluster = Cluster::with_network(1, 0, &["--disk-size", "1500"]);
    let dir = tempfile::tempdir().unwrap();

    deploy_versions(&cluster, dir.path(), count, 50);
    check_logs_and_rollback(&cluster, count);
}
