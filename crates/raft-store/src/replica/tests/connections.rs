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

#[cfg(feature = "simulation")]
#[tokio::test(start_paused = true)]
async fn extended_election_timeout_does_not_postpone_the_checks() {
    let cluster = TestCluster::new();
    let cpu = crate::simulation::SimulatedCpu::default();
    let mut group: Vec<Replica> = Vec::new();
    for id in 1..=3 {
        let config = simulated_config(id, Duration::from_millis(1), cpu.clone());
        let transport = Arc::new(TestTransport { network: Arc::clone(&cluster.network), from: id });
        let replica = Replica::open(config, transport).await.unwrap();
        cluster.network.replicas.lock().insert(id, replica.clone());

        if let Some(leader) = group.first() {
            replica.prepare_join(id).await.unwrap();
            leader.add_member(member(id)).await.unwrap();
        } else {
            replica.bootstrap(id).await.unwrap();
        }
        group.push(replica);
    }

    // A short overload extends the timeout for at least a minute.
    let follower = group[1].consensus().unwrap();
    cpu.set_delay(Duration::from_secs(1));
    sleep(Duration::from_secs(3)).await;
    cpu.set_delay(Duration::ZERO);
    let is_extended = async || follower.timer.election_timeout() > Duration::from_secs(2);
    wait_until("the timeout is extended", is_extended).await;

    // The second fault starts right after a check, which is the worst case.
    let is_rejected = || follower.peers.state().rejected_by.contains(&3);
    for _ in 0..2 {
        *cluster.network.firewalled.lock() = [(2, 3)].into();
        wait_until("the follower notices the firewall", async || is_rejected()).await;

        cluster.network.firewalled.lock().clear();
        wait_until("the follower notices the recovery", async || !is_rejected()).await;
    }

    for replica in &group {
        cluster.stop(replica).await;
    }
}
