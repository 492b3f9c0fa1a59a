//! Firewalls that block only new connections between replicas.

use super::*;

/// Waits until the leader, whichever replica that is, reports exactly `expected`.
async fn wait_for_faults(group: &[Replica], expected: &[(Member, MemberFault)]) {
    let deadline = Instant::now() + Duration::from_secs(90);
    loop {
        let faults: Vec<_> = group.iter().flat_map(Replica::faults).collect();
        if faults == expected {
            return;
        }
        assert!(Instant::now() < deadline, "expected {expected:?}, found {faults:?}");
        sleep(Duration::from_millis(50)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn blocked_path_between_followers_is_reported_and_blocked_leader_hands_over() {
    let cluster = TestCluster::new();
    let group = cluster.start_group(3).await;

    *cluster.network.firewalled.lock() = [(2, 3)].into();
    let fault = MemberFault::CannotReachPeer { peer: member(3) };
    wait_for_faults(&group, &[(member(2), fault)]).await;

    *cluster.network.firewalled.lock() = [(2, 1)].into();
    let fault = MemberFault::CannotReachLeader { leader: member(1) };
    wait_for_faults(&group, &[(member(2), fault)]).await;

    *cluster.network.firewalled.lock() = [(2, 1), (3, 1)].into();
    wait_for_faults(&group, &[(member(1), MemberFault::RejectsConnections)]).await;
    wait_until("the leader hands over", async || {
        group[1..].iter().any(|replica| replica.consensus().unwrap().leadership().is_leader)
    })
    .await;

    cluster.network.firewalled.lock().clear();
    wait_for_faults(&group, &[]).await;
    for replica in &group {
        cluster.stop(replica).await;
    }
}

/// This is the state of a leader that has run out of file descriptors.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_that_cannot_open_connections_hands_over() {
    let cluster = TestCluster::new();
    let group = cluster.start_group(3).await;

    *cluster.network.firewalled.lock() = [(1, 2), (1, 3)].into();
    let deadline = Instant::now() + Duration::from_secs(90);
    while !group[1..].iter().any(|replica| replica.consensus().unwrap().leadership().is_leader) {
        assert!(Instant::now() < deadline, "the leader has not handed over");
        sleep(Duration::from_millis(50)).await;
    }

    for replica in &group {
        cluster.stop(replica).await;
    }
}
