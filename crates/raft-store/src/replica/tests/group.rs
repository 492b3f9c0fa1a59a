//! Tests with three replicas in one process: failover, membership changes and catch-up.

use openraft::Instant as _;
use swarm_api::id::Id;
use swarm_api::time::UnixTime;

use super::*;
use crate::Lagged;
use crate::raft::membership::FormerVoters;

/// Compile-time check that all futures are `Send`.
fn _assert_futures_are_send(replica: &Replica) {
    fn check<T: Send>(_: T) {}
    check(replica.bootstrap(1));
    check(replica.prepare_join(1));
    check(replica.add_member(member(1)));
    check(replica.remove_member(Id::new("m1")));
    check(replica.transfer_leadership());
    check(replica.read_barrier());
    check(replica.shutdown());
    check(write_secret(replica, "s"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acknowledged_writes_survive_leader_failure() {
    let cluster = TestCluster::with_default_timeouts();
    let group = cluster.start_group(3).await;
    for n in 0..50 {
        write_secret(&group[0], &format!("s{n}")).await.unwrap();
    }
    wait_until("the writes are replicated", async || group.iter().all(|r| has_secret(r, "s49")))
        .await;
    let error = write_secret(&group[1], "x").await.unwrap_err();
    assert_eq!(error, StoreError::NotLeader { leader: Some(member(1)) });

    cluster.stop(&group[0]).await;
    let new_leader = wait_for_leader(&group[1..]).await;
    write_secret(&new_leader, "after").await.unwrap();
    assert!((0..50).all(|n| has_secret(&new_leader, &format!("s{n}"))));

    let old_leader = cluster.open(1).await;
    wait_until("the old leader catches up", async || has_secret(&old_leader, "after")).await;
    let versions = |r: &Replica| {
        let view = r.store().view();
        view.all::<Secret>().map(|s| (s.id.clone(), s.meta)).collect::<Vec<_>>()
    };
    assert_eq!(versions(&old_leader), versions(&new_leader));
    for replica in [&old_leader, &group[1], &group[2]] {
        cluster.stop(replica).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn full_restart_preserves_state() {
    let cluster = TestCluster::new();
    let group = cluster.start_group(3).await;
    for n in 0..20 {
        write_secret(&group[0], &format!("s{n}")).await.unwrap();
    }
    for replica in &group {
        cluster.stop(replica).await;
    }
    let mut restarted = Vec::new();
    for id in 1..=3 {
        restarted.push(cluster.open(id).await);
    }
    let leader = wait_for_leader(&restarted).await;
    leader.read_barrier().await.unwrap();
    assert_eq!(leader.store().view().count::<Secret>(), 20);
    write_secret(&leader, "more").await.unwrap();
    for replica in &restarted {
        cluster.stop(replica).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_member_catches_up_from_snapshot() {
    let cluster = TestCluster::with_snapshots_every(50);
    let group = cluster.start_group(1).await;
    for n in 0..200 {
        write_secret(&group[0], &format!("s{n}")).await.unwrap();
    }
    let is_purged = async || group[0].consensus().unwrap().metrics().purged.is_some();
    wait_until("the log is purged", is_purged).await;
    let joiner = cluster.open(2).await;
    let mut subscription = joiner.store().subscribe();
    joiner.prepare_join(2).await.unwrap();
    group[0].add_member(member(2)).await.unwrap();
    wait_until("the new member has all secrets", async || {
        joiner.store().view().count::<Secret>() == 200
    })
    .await;
    assert_eq!(subscription.next().await.unwrap_err(), Lagged);
    assert!(subscription.resync().count::<Secret>() > 0);
    assert!(joiner.members().iter().all(|m| m.is_voter));

    cluster.stop(&joiner).await;
    let joiner = cluster.open(2).await;
    wait_until("the snapshot is restored", async || joiner.store().view().count::<Secret>() == 200)
        .await;
    cluster.stop(&joiner).await;
    cluster.stop(&group[0]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn completes_abandoned_joint_consensus() {
    let cluster = TestCluster::new();
    let group = cluster.start_group(1).await;
    let consensus = group[0].consensus().unwrap();

    // One more voter would not need joint consensus.
    let mut joiners = Vec::new();
    for id in [2, 3] {
        let joiner = cluster.open(id).await;
        joiner.prepare_join(id).await.unwrap();
        joiners.push(joiner);

        let add = openraft::ChangeMembers::AddNodes(BTreeMap::from([(id, (&member(id)).into())]));
        consensus.change_membership(add, FormerVoters::KeepAsLearners).await.unwrap();
        cluster.partition(id);
    }

    let add_voters = openraft::ChangeMembers::AddVoterIds([2, 3].into());
    let abandoned = consensus.change_membership(add_voters, FormerVoters::KeepAsLearners);
    tokio::time::timeout(Duration::from_millis(200), abandoned).await.unwrap_err();
    assert!(consensus.is_joint_leader(), "group should be in joint consensus");

    let are_unreachable = async || group[0].members().iter().filter(|m| !m.reachable).count() == 2;
    wait_until("the members are unreachable", are_unreachable).await;
    let error = consensus.no_quorum_error().to_string();
    assert!(error.contains("1 of 3 managers are reachable, 2 required"), "{error}");
    assert!(error.ends_with("unreachable: m2, m3"), "{error}");

    cluster.heal(2);
    cluster.heal(3);
    wait_until("joint consensus completes", async || !consensus.is_joint_leader()).await;
    assert!(group[0].members().iter().all(|m| m.is_voter));
    write_secret(&group[0], "after").await.unwrap();
    for joiner in &joiners {
        wait_until("the write is replicated", async || has_secret(joiner, "after")).await;
    }

    for replica in joiners.iter().chain(&group) {
        cluster.stop(replica).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rejects_quorum_loss_until_failed_member_is_removed() {
    let cluster = TestCluster::new();
    let group = cluster.start_group(3).await;
    cluster.stop(&group[2]).await;
    let has_unreachable = async || group[0].members().iter().any(|m| !m.reachable);
    wait_until("the member is unreachable", has_unreachable).await;
    let error = group[0].remove_member(Id::new("m2")).await.unwrap_err();
    assert!(
        error.to_string().contains("after removal: 2 managers, quorum 2, reachable 1"),
        "{error}"
    );
    group[0].remove_member(Id::new("m3")).await.unwrap();
    group[0].remove_member(Id::new("m2")).await.unwrap();
    let error = group[0].remove_member(Id::new("m1")).await.unwrap_err();
    assert!(error.to_string().contains("the last manager"), "{error}");
    let unknown = group[0].remove_member(Id::new("m9")).await.unwrap_err();
    assert_eq!(unknown.to_string(), "manager m9 not found");
    assert_eq!(group[0].members().len(), 1);
    write_secret(&group[0], "alone").await.unwrap();
    for replica in &group[..2] {
        cluster.stop(replica).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_transfers_leadership_before_removal() {
    let cluster = TestCluster::new();
    let group = cluster.start_group(3).await;
    let error = group[0].remove_member(Id::new("m1")).await.unwrap_err();
    let StoreError::NotLeader { leader: Some(successor) } = error else { panic!("{error}") };
    let successor = group.iter().find(|r| r.raft_id() == Some(successor.raft_id)).unwrap();
    wait_until("the successor is the leader", async || {
        successor.watch_leadership().borrow().is_leader
    })
    .await;
    successor.remove_member(Id::new("m1")).await.unwrap();
    assert_eq!(successor.members().len(), 2);
    write_secret(successor, "after").await.unwrap();
    for replica in &group {
        cluster.stop(replica).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn partitioned_leader_rejects_writes_and_steps_down() {
    let cluster = TestCluster::new();
    let group = cluster.start_group(3).await;
    cluster.partition(1);
    let new_leader = wait_for_leader(&group[1..]).await;
    write_secret(&new_leader, "other side").await.unwrap();
    wait_until("the old leader steps down", async || {
        !group[0].watch_leadership().borrow().is_leader
    })
    .await;
    let error = write_secret(&group[0], "lost").await.unwrap_err();
    assert!(matches!(error, StoreError::NoQuorum { .. } | StoreError::Timeout { .. }), "{error}");
    assert!(group[0].read_barrier().await.is_err());
    cluster.heal(1);
    wait_until("the old leader catches up", async || has_secret(&group[0], "other side")).await;
    assert!(!has_secret(&group[0], "lost"));
    for replica in &group {
        cluster.stop(replica).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn write_survives_a_stall_that_is_shorter_than_the_election_timeout() {
    let election_timeout = Duration::from_secs(6);
    let mut cluster = TestCluster::new();
    cluster.election_range = Some((election_timeout, election_timeout * 2));
    let group = cluster.start_group(2).await;

    cluster.partition(2);
    let consensus = group[0].0.consensus.get().unwrap();
    let lease = Timeouts::leader_stickiness(election_timeout);
    wait_until("openraft's lease expires", async || {
        consensus.metrics().last_quorum_acked.is_some_and(|acked_at| acked_at.elapsed() > lease)
    })
    .await;

    let mut write = std::pin::pin!(write_secret(&group[0], "delayed"));
    let early = tokio::time::timeout(Duration::from_millis(100), &mut write).await;
    assert!(early.is_err(), "the write should wait for the follower: {early:?}");
    cluster.heal(2);
    write.await.unwrap();

    wait_until("the write is replicated", async || has_secret(&group[1], "delayed")).await;
    for replica in &group {
        cluster.stop(replica).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn partitioned_leader_does_not_report_stale_conflicts() {
    let cluster = TestCluster::new();
    let group = cluster.start_group(3).await;
    write_secret(&group[0], "s").await.unwrap();
    cluster.partition(1);
    let new_leader = wait_for_leader(&group[1..]).await;
    new_leader
        .store()
        .transact::<_, StoreError>(UnixTime::from_nanos(1), |tx| {
            tx.remove::<Secret>(Id::new("id-s"))
        })
        .await
        .unwrap();
    let error = write_secret(&group[0], "s").await.unwrap_err();
    assert!(
        matches!(error, StoreError::NoQuorum { .. }),
        "name should no longer conflict: {error}"
    );
    cluster.heal(1);
    for replica in &group {
        cluster.stop(replica).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn request_is_deduplicated_across_leaders() {
    let cluster = TestCluster::new();
    let group = cluster.start_group(3).await;
    let create = |tx: &mut crate::Transaction| tx.create(secret("once"));
    group[0]
        .store()
        .transact_idempotent(UnixTime::from_nanos(1), Some("r1"), create)
        .await
        .unwrap();
    cluster.stop(&group[0]).await;
    let new_leader = wait_for_leader(&group[1..]).await;
    let error = new_leader
        .store()
        .transact_idempotent(UnixTime::from_nanos(1), Some("r1"), create)
        .await
        .unwrap_err();
    assert!(matches!(error, StoreError::DuplicateRequest { .. }), "{error}");
    for replica in &group[1..] {
        cluster.stop(replica).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_transactions_are_serialized() {
    let cluster = TestCluster::new();
    let group = cluster.start_group(3).await;
    let mut writers = tokio::task::JoinSet::new();
    for w in 0..8 {
        let store = group[0].store();
        writers.spawn(async move {
            for n in 0..10 {
                // Use the object count as a shared counter.
                let next = store.transact(UnixTime::from_nanos(1), |tx| {
                    let count = tx.view().count::<Secret>();
                    tx.create(secret(&format!("n{count}"))).map(|()| count)
                });
                next.await.unwrap_or_else(|e| panic!("writer {w}, write {n}: {e}"));
            }
        });
    }
    while let Some(result) = writers.join_next().await {
        result.unwrap();
    }
    assert!((0..80).all(|n| has_secret(&group[0], &format!("n{n}"))));
    for replica in &group {
        cluster.stop(replica).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn manager_with_lost_log_rejoins_with_new_id() {
    let cluster = TestCluster::new();
    let group = cluster.start_group(3).await;
    cluster.stop(&group[2]).await;
    std::fs::remove_dir_all(cluster.dir.path().join("m3")).unwrap();
    let has_unreachable = async || group[0].members().iter().any(|m| !m.reachable);
    wait_until("the member is unreachable", has_unreachable).await;
    let replacement = Replica::open(
        test_config(cluster.dir.path(), 3),
        Arc::new(TestTransport { network: Arc::clone(&cluster.network), from: 33 }),
    );
    let replacement = replacement.await.unwrap();
    cluster.network.replicas.lock().insert(33, replacement.clone());
    replacement.prepare_join(33).await.unwrap();
    group[0].add_member(Member { raft_id: 33, ..member(3) }).await.unwrap();
    let ids: Vec<u64> = group[0].members().iter().map(|m| m.member.raft_id).collect();
    assert_eq!(ids, [1, 2, 33]);
    for replica in [&group[0], &group[1], &replacement] {
        cluster.stop(replica).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn idle_leader_retains_leadership() {
    let cluster = TestCluster::new();
    let group = cluster.start_group(3).await;
    wait_until("the replica is the leader", async || {
        group[0].watch_leadership().borrow().is_leader
    })
    .await;
    let mut leadership = group[0].watch_leadership();
    leadership.borrow_and_update();
    // Twice the leader lease.
    let changed = tokio::time::timeout(Duration::from_millis(2400), leadership.changed()).await;
    assert!(changed.is_err(), "{:?}", leadership.borrow());
    assert!(group[0].members().iter().all(|m| m.reachable && m.is_voter));
    for replica in &group {
        cluster.stop(replica).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_one_conflicting_update_succeeds() {
    let cluster = TestCluster::new();
    let group = cluster.start_group(3).await;
    write_secret(&group[0], "shared").await.unwrap();
    let original = group[0].store().view().by_name::<Secret>("shared").unwrap().clone();
    let mut writers = tokio::task::JoinSet::new();
    for _ in 0..8 {
        let (store, original) = (group[0].store(), original.clone());
        writers.spawn(async move {
            store.transact(UnixTime::from_nanos(1), |tx| tx.update(original.clone())).await
        });
    }
    let mut winners = 0;
    while let Some(result) = writers.join_next().await {
        match result.unwrap() {
            Ok(()) => winners += 1,
            Err(StoreError::OutOfSequence { expected, actual, .. }) => assert!(expected < actual),
            Err(error) => panic!("{error}"),
        }
    }
    assert_eq!(winners, 1);
    for replica in &group {
        cluster.stop(replica).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_duplicate_requests_apply_once() {
    let cluster = TestCluster::new();
    let group = cluster.start_group(1).await;
    for round in 0..20 {
        let (name, request) = (format!("n{round}"), format!("r{round}"));
        let mut calls = tokio::task::JoinSet::new();
        for n in 0..6 {
            let (store, name, request) = (group[0].store(), name.clone(), request.clone());
            calls.spawn(async move {
                let request = if n < 3 { request } else { format!("{request}-{n}") };
                let create = |tx: &mut crate::Transaction| tx.create(secret(&name));
                store.transact_idempotent(UnixTime::from_nanos(1), Some(&request), create).await
            });
        }
        let results = calls.join_all().await;
        assert_eq!(results.iter().filter(|r| r.is_ok()).count(), 1, "{results:?}");
        let is_expected = |r: &Result<(), StoreError>| {
            use StoreError::{AlreadyExists, DuplicateRequest};
            matches!(r, Ok(()) | Err(AlreadyExists { .. } | DuplicateRequest { .. }))
        };
        assert!(results.iter().all(is_expected), "{results:?}");
    }
    cluster.stop(&group[0]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn batched_writes_replicate_consistently_and_in_order() {
    let cluster = TestCluster::new();
    let group = cluster.start_group(3).await;
    let mut subscription = group[1].store().subscribe();
    let mut writers = tokio::task::JoinSet::new();
    for w in 0..32 {
        let store = group[0].store();
        writers.spawn(async move {
            for n in 0..10 {
                let name = format!("{w}-{n}");
                store
                    .transact(UnixTime::from_nanos(n), |tx| tx.create(secret(&name)))
                    .await
                    .unwrap();
                let update = |tx: &mut crate::Transaction| {
                    let mut object = tx.view().by_name::<Secret>(&name).unwrap().clone();
                    object.spec.as_mut().unwrap().data = name.clone().into_bytes();
                    tx.update(object)
                };
                store.transact(UnixTime::from_nanos(n), update).await.unwrap();
            }
        });
    }
    while let Some(result) = writers.join_next().await {
        result.unwrap();
    }
    let leader_view = group[0].store().view();
    assert!(leader_view.version() < 500, "640 writes in {} commands", leader_view.version());
    let all_secrets = |r: &Replica| r.store().view().all::<Secret>().cloned().collect::<Vec<_>>();
    for replica in &group[1..] {
        wait_until("the follower has all writes", async || {
            all_secrets(replica) == all_secrets(&group[0])
        })
        .await;
    }
    let mut version = 0;
    while version
        < leader_view.all::<Secret>().map(swarm_api::object::Stored::version).max().unwrap()
    {
        let commit = subscription.next().await.unwrap();
        assert!(commit.version > version);
        version = commit.version;
    }
    for replica in &group {
        cluster.stop(replica).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rejects_impersonated_and_removed_senders() {
    let cluster = TestCluster::new();
    let group = cluster.start_group(3).await;
    wait_until("the follower has the full membership", async || {
        group[1].watch_members().borrow().len() == 3
    })
    .await;
    // Pre-vote request from replica 3 to replica 2.
    let vote = crate::raft::wire::VoteRecord { term: 1, raft_id: 3, committed: false };
    let call = crate::raft::wire::WireVoteRequest {
        target: 2,
        vote: Some(vote),
        last_log_id: None,
        leadership_transfer: false,
        pre_vote: true,
    };
    let body = prost::Message::encode_to_vec(&call);
    group[1].handle_rpc_from(Id::new("m3"), RaftRpc::Vote, &body).await.unwrap();
    let forged = group[1].handle_rpc_from(Id::new("m1"), RaftRpc::Vote, &body).await.unwrap_err();
    assert_eq!(forged.to_string(), "node m1 attempted to impersonate manager m3");

    group[0].remove_member(Id::new("m3")).await.unwrap();
    wait_until("the follower receives the removal", async || {
        group[1].watch_members().borrow().len() == 2
    })
    .await;
    let stale = group[1].handle_rpc_from(Id::new("m3"), RaftRpc::Vote, &body).await.unwrap_err();
    assert_eq!(stale.to_string(), "node m3 was removed from the raft group");
    for replica in &group {
        cluster.stop(replica).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn address_change_preserves_voter_status() {
    let cluster = TestCluster::new();
    let group = cluster.start_group(3).await;
    let moved = Member { addr: "new-host:2377".to_owned(), ..member(2) };
    group[0].add_member(moved.clone()).await.unwrap();
    for replica in &group {
        wait_until("all replicas have the new address", async || {
            replica.watch_members().borrow().contains(&moved)
        })
        .await;
    }
    assert!(group[0].members().iter().all(|m| m.is_voter));
    write_secret(&group[0], "after").await.unwrap();
    wait_until("the moved member catches up", async || has_secret(&group[1], "after")).await;
    for replica in &group {
        cluster.stop(replica).await;
    }
}
