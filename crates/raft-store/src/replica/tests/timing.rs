//! Behavior that depends on rates and delays, tested in simulated time.

use super::disk::{log_length, overwrite_secret};
use super::*;
use crate::simulation::{SimulatedCpu, SimulatedDisk};

fn simulated_config(id: u64, sync_time: Duration, cpu: SimulatedCpu) -> ReplicaConfig {
    let disk = SimulatedDisk::new(Box::new(move || sync_time));
    test_config(Path::new(""), id).with_simulation(disk, cpu)
}

/// Starts a group with the first replica as the leader.
async fn start_three_replicas(cluster: &TestCluster, cpu: &SimulatedCpu) -> Vec<Replica> {
    let configs = [1, 2, 3].map(|id| simulated_config(id, Duration::from_millis(10), cpu.clone()));
    start_replicas(cluster, configs).await
}

async fn start_replicas(cluster: &TestCluster, configs: [ReplicaConfig; 3]) -> Vec<Replica> {
    let mut group: Vec<Replica> = Vec::new();
    for (id, config) in (1..).zip(configs) {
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
    group
}

#[tokio::test(start_paused = true)]
async fn single_commit_costs_about_one_sync() {
    const SYNC_TIME: Duration = Duration::from_millis(10);
    const COMMITS: u32 = 50;
    let config = simulated_config(1, SYNC_TIME, SimulatedCpu::default());
    let transport = Arc::new(TestTransport { network: Arc::default(), from: 1 });
    let replica = Replica::open(config, transport).await.unwrap();
    replica.bootstrap(1).await.unwrap();
    wait_for_leader(std::slice::from_ref(&replica)).await;
    let started = Instant::now();
    for n in 0..COMMITS {
        write_secret(&replica, &format!("s{n}")).await.unwrap();
    }
    let per_commit = started.elapsed() / COMMITS;
    assert!((SYNC_TIME..SYNC_TIME * 2).contains(&per_commit), "{per_commit:?} per commit");
    replica.shutdown().await;
}

/// The writes are so fast that another snapshot is due in every round of compaction.
#[tokio::test(start_paused = true)]
async fn log_is_purged_during_uninterrupted_writes() {
    let by_count = (LogLimits { snapshot_interval: 5, retained_entries: 5 }, 64 << 20);
    let by_size = (LogLimits { snapshot_interval: 10_000, retained_entries: 500 }, 16 << 10);

    for (limits, threshold_bytes) in [by_count, by_size] {
        let mut config = simulated_config(1, Duration::from_millis(5), SimulatedCpu::default());
        config.snapshot_threshold_bytes = threshold_bytes;
        let transport = Arc::new(TestTransport { network: Arc::default(), from: 1 });
        let replica = Replica::open(config, transport).await.unwrap();
        replica.bootstrap(1).await.unwrap();
        wait_for_leader(std::slice::from_ref(&replica)).await;
        replica.set_log_limits(limits);

        overwrite_secret(&replica, 4096, 250).await;

        let length = log_length(&replica);
        assert!(length < 100, "{length} entries with {limits:?}");
        replica.shutdown().await;
    }
}

#[tokio::test(start_paused = true)]
async fn follower_catches_up_after_a_slow_snapshot_during_writes() {
    let cluster = TestCluster::new();
    let group = start_three_replicas(&cluster, &SimulatedCpu::default()).await;
    let leader = &group[0];
    let limits = LogLimits { snapshot_interval: 10, retained_entries: 5 };
    leader.set_log_limits(limits);

    cluster.partition(3);
    overwrite_secret(leader, 16, 100).await;
    wait_until("the log is purged", async || log_length(leader) <= 15).await;

    // A snapshot arrives only between two rounds of writes.
    cluster.heal(3);
    for _ in 0..5 {
        let _guard = cluster.network.snapshot_lock.lock().await;
        overwrite_secret(leader, 16, 100).await;
    }

    let last_index = |replica: &Replica| replica.consensus().unwrap().last_log_index();
    let lag = last_index(leader) - last_index(&group[2]);
    assert!(lag < 5, "the follower lacks {lag} entries");

    for replica in &group {
        replica.set_log_limits(limits);
        wait_until("every log is purged", async || log_length(replica) <= 15).await;
    }

    for replica in &group {
        cluster.stop(replica).await;
    }
}

#[tokio::test(start_paused = true)]
async fn extended_election_timeout_does_not_postpone_the_checks() {
    let cluster = TestCluster::new();
    let cpu = SimulatedCpu::default();
    let group = start_three_replicas(&cluster, &cpu).await;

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

/// With the fastest disk, the former leader would win an election that it enters.
#[tokio::test(start_paused = true)]
async fn blocked_leader_does_not_compete_with_a_slow_successor() {
    for sync_millis in (200..800).step_by(50) {
        let slow = Duration::from_millis(sync_millis);
        let fast = Duration::from_millis(1);
        let configs = [(1, fast), (2, fast), (3, slow)]
            .map(|(id, sync_time)| simulated_config(id, sync_time, SimulatedCpu::default()));
        let cluster = TestCluster::new();
        let group = start_replicas(&cluster, configs).await;
        let leadership = |replica: &Replica| replica.consensus().unwrap().leadership();
        let first_term = leadership(&group[0]).term;

        *cluster.network.firewalled.lock() = [(2, 1), (3, 1)].into();
        let deadline = Instant::now() + Duration::from_secs(90);
        while !group[1..].iter().any(|replica| leadership(replica).is_leader) {
            let former = leadership(&group[0]);
            assert!(!former.is_leader || former.term == first_term, "reelected with {slow:?}");
            assert!(Instant::now() < deadline, "no successor with {slow:?}");
            sleep(Duration::from_millis(10)).await;
        }

        for replica in &group {
            cluster.stop(replica).await;
        }
    }
}
