//! Replicas that are a copy: of their own earlier disk or memory, or of a running member.

use super::*;
use crate::OfflineReplica;
use crate::raft::reversion::Progress;
use crate::raft::wire::{EntryRecord, LogIdRecord, VoteRecord, WireAppendRequest, WireVoteRequest};

fn copy_dir(from: &Path, to: &Path) {
    let _ = std::fs::remove_dir_all(to);
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        std::fs::copy(entry.path(), to.join(entry.file_name())).unwrap();
    }
}

/// Stops member 3, copies its directory to `image`, and starts it again.
async fn save_image(cluster: &TestCluster, group: &mut [Replica], image: &Path) {
    write_secret(&group[0], "saved").await.unwrap();
    wait_until("the write is replicated", async || has_secret(&group[2], "saved")).await;
    cluster.stop(&group[2]).await;
    copy_dir(&cluster.dir.path().join("m3"), image);
    group[2] = cluster.open(3).await;
}

/// Asserts that member 3 does not vote in `term`, even for a long log.
async fn assert_abstains(replica: &Replica, term: u64) {
    let request = WireVoteRequest {
        target: 3,
        vote: Some(VoteRecord { term, raft_id: 1, committed: false }),
        last_log_id: Some(LogIdRecord { term, index: 1000 }),
        leadership_transfer: true,
        pre_vote: false,
    };
    let body = prost::Message::encode_to_vec(&request);
    let error = replica.handle_rpc(RaftRpc::Vote, &body).await.unwrap_err();
    assert!(error.to_string().contains("abstains"), "{error}");
}

/// Waits until `witness` knows that member 3 has the whole log of `leader`.
async fn wait_until_witnessed(witness: &Replica, leader: &Replica) {
    let progress = leader.0.log.progress();
    let is_known = async || witness.0.log.witnessed().get(&3) == Some(&progress);
    wait_until("the progress of member 3 is known", is_known).await;
}

/// Waits until member `id` stops, and returns the error for opening its log again.
async fn reopen_abandoned(cluster: &TestCluster, replica: &Replica, id: u64) -> StoreError {
    let fatal = replica.watch_fatal_error();
    wait_until("the member stops", async || fatal.borrow().is_some()).await;
    cluster.stop(replica).await;

    let transport = TestTransport { network: Arc::clone(&cluster.network), from: id };
    let result = Replica::open(test_config(cluster.dir.path(), id), Arc::new(transport)).await;
    result.err().expect("an abandoned log should not open")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restarted_follower_reveals_a_revert_while_the_leader_is_down() {
    let cluster = TestCluster::with_default_timeouts();
    let mut group = cluster.start_group(3).await;
    let image = cluster.dir.path().join("image");
    save_image(&cluster, &mut group, &image).await;
    write_secret(&group[0], "later").await.unwrap();
    wait_until_witnessed(&group[1], &group[0]).await;

    let term = group[0].metrics().term;
    for replica in group.iter().rev() {
        cluster.stop(replica).await;
    }
    copy_dir(&image, &cluster.dir.path().join("m3"));
    group[1] = cluster.open(2).await;
    group[2] = cluster.open(3).await;

    // Member 3 may have acknowledged writes that only member 1 has, and remembers that alone.
    assert_abstains(&group[2], term + 10).await;
    cluster.stop(&group[2]).await;
    cluster.partition(3);
    group[2] = cluster.open(3).await;
    assert_abstains(&group[2], term + 10).await;

    cluster.heal(3);
    group[0] = cluster.open(1).await;
    wait_until("the log is restored", async || has_secret(&group[2], "later")).await;
    for replica in &group {
        cluster.stop(replica).await;
    }
}

/// An event that precedes the write, and is lost with it.
#[derive(Clone, Copy)]
enum LostEvent {
    Election,
    RemovalOfMember2,
}

/// Commits a write on members 1 and 3, and reverts member 3 while member 1 is down. Returns the
/// members 2 and 3. Member 1 loses power, so it stores nothing during its shutdown.
async fn lose_write(cluster: &TestCluster, events: &[LostEvent]) -> [Replica; 2] {
    let mut group = cluster.start_group(3).await;
    let dir = cluster.dir.path();
    save_image(cluster, &mut group, &dir.join("image")).await;

    cluster.stop(&group.remove(1)).await;
    // After a slow restart, the leader may not have reached member 3 yet.
    wait_until("the others have a quorum", async || {
        wait_for_leader(&group).await.read_barrier().await.is_ok()
    })
    .await;

    for event in events {
        let leader = wait_for_leader(&group).await;
        match event {
            LostEvent::RemovalOfMember2 => leader.remove_member(Id::new("m2")).await.unwrap(),
            LostEvent::Election => {
                for replica in &group {
                    cluster.stop(replica).await;
                }
                group = vec![cluster.open(1).await, cluster.open(3).await];
            }
        }
    }

    write_secret(&wait_for_leader(&group).await, "lost").await.unwrap();
    wait_until("the write is applied", async || has_secret(&group[0], "lost")).await;

    let version = group[0].store().view().version();
    wait_until("the commit index is durable", async || {
        copy_dir(&dir.join("m1"), &dir.join("powered-off"));
        let copy = OfflineReplica::read(&dir.join("powered-off"), &KEY.into());
        copy.is_ok_and(|copy| copy.commit_index >= version)
    })
    .await;

    for replica in group.iter().rev() {
        cluster.stop(replica).await;
    }
    copy_dir(&dir.join("powered-off"), &dir.join("m1"));
    copy_dir(&dir.join("image"), &dir.join("m3"));
    [cluster.open(2).await, cluster.open(3).await]
}

/// Starts member 1, and asserts that it keeps its store instead of following the `others`.
async fn assert_diverges(cluster: &TestCluster, others: &[Replica]) {
    let error = reopen_abandoned(cluster, &cluster.open(1).await, 1).await;
    assert!(matches!(error, StoreError::Diverged(_)), "{error}");

    let kept = OfflineReplica::read(&cluster.dir.path().join("m1"), &KEY.into()).unwrap();
    assert!(kept.view.by_name::<Secret>("lost").is_some());

    write_secret(&wait_for_leader(others).await, "needs both").await.unwrap();
    for replica in others {
        cluster.stop(replica).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_with_a_write_that_the_others_have_lost_stops() {
    let cluster = TestCluster::with_default_timeouts();
    let others = lose_write(&cluster, &[]).await;
    wait_for_leader(&others).await.read_barrier().await.unwrap();

    assert_diverges(&cluster, &others).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn majority_continues_if_elections_or_a_removal_were_lost() {
    use LostEvent::{Election, RemovalOfMember2};

    for events in [&[Election][..], &[Election; 3], &[RemovalOfMember2]] {
        let cluster = TestCluster::with_default_timeouts();
        let others = lose_write(&cluster, events).await;
        write_secret(&wait_for_leader(&others).await, "kept").await.unwrap();
        wait_until("both have the write", async || others.iter().all(|r| has_secret(r, "kept")))
            .await;

        assert_diverges(&cluster, &others).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn snapshot_does_not_replace_a_write_that_the_others_have_lost() {
    let mut cluster = TestCluster::with_default_timeouts();
    cluster.snapshot_interval = 20;
    let others = lose_write(&cluster, &[]).await;

    let leader = wait_for_leader(&others).await;
    for number in 0..60 {
        write_secret(&leader, &format!("later-{number}")).await.unwrap();
    }
    for replica in &others {
        wait_until("the log is compacted", async || replica.0.log.purged_index() > Some(30)).await;
    }

    // After a restart, the terms come from the snapshot files.
    for replica in &others {
        cluster.stop(replica).await;
    }
    let others = [cluster.open(2).await, cluster.open(3).await];
    wait_for_leader(&others).await;

    assert_diverges(&cluster, &others).await;
}

/// Gives the followers what leader 1 sent them after the snapshot of its memory: a blank entry, or
/// only its status, which says that it has written one.
async fn send_from_former_self(group: &[Replica], has_entry: bool) {
    let progress = group[0].0.log.progress();
    let prev = LogIdRecord::from(&progress.last.unwrap());
    let next = LogIdRecord { index: prev.index + 1, ..prev };

    // The leader stops replicating as soon as one follower reveals the revert.
    for follower in &group[1..] {
        wait_until("the log is replicated", async || follower.0.log.progress() == progress).await;
    }

    for (target, follower) in (2..).zip(&group[1..]) {
        if !has_entry {
            follower.0.log.witness(1, Progress { last: Some(next.into()), ..progress });
            continue;
        }

        let request = WireAppendRequest {
            target,
            vote: Some(VoteRecord { term: progress.term, raft_id: 1, committed: true }),
            prev_log_id: Some(prev),
            entries: vec![EntryRecord { position: Some(next), ..EntryRecord::default() }],
            ..WireAppendRequest::default()
        };
        let body = prost::Message::encode_to_vec(&request);
        follower.handle_rpc(RaftRpc::Append, &body).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_that_is_restored_from_memory_neither_reads_nor_writes() {
    for has_entry in [false, true] {
        let cluster = TestCluster::with_default_timeouts();
        let group = cluster.start_group(3).await;
        write_secret(&group[0], "saved").await.unwrap();
        send_from_former_self(&group, has_entry).await;

        if has_entry {
            write_secret(&group[0], "forked").await.unwrap_err();
        } else {
            group[0].read_barrier().await.unwrap_err();
        }
        let error = reopen_abandoned(&cluster, &group[0], 1).await;
        assert!(matches!(error, StoreError::Corrupted(text) if text.contains("was the leader")));

        let leader = wait_for_leader(&group[1..]).await;
        assert!(has_secret(&leader, "saved") && !has_secret(&leader, "forked"));
        for replica in &group[1..] {
            cluster.stop(replica).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn noted_stamp_outlasts_a_restart_and_a_revert_of_the_leader() {
    let cluster = TestCluster::with_default_timeouts();
    let mut group = cluster.start_group(2).await;
    let image = cluster.dir.path().join("image");
    cluster.stop(&group[0]).await;
    copy_dir(&cluster.dir.path().join("m1"), &image);
    group[0] = cluster.open(1).await;

    let has_stamp = |replica: &Replica| replica.store().noted_stamp(Id::new("w1")) == Some(7);
    wait_for_leader(&group).await.store().note_stamp(Id::new("w1"), 7);
    wait_until("the stamp arrives", async || group.iter().all(has_stamp)).await;
    for replica in &group {
        cluster.stop(replica).await;
    }

    copy_dir(&image, &cluster.dir.path().join("m1"));
    let group = [cluster.open(1).await, cluster.open(2).await];
    assert!(has_stamp(&wait_for_leader(&group).await));
    for replica in &group {
        cluster.stop(replica).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reverted_member_does_not_vote_twice_and_replicates_again() {
    let cluster = TestCluster::with_default_timeouts();
    let mut group = cluster.start_group(3).await;
    let image = cluster.dir.path().join("image");
    save_image(&cluster, &mut group, &image).await;

    // Member 3 takes part in a new term, and forgets it.
    group[0].transfer_leadership_to(|member| member.raft_id == 2).await.unwrap();
    let leader = wait_for_leader(&group[1..2]).await;
    write_secret(&leader, "later").await.unwrap();
    wait_until("the write is replicated", async || has_secret(&group[2], "later")).await;
    let term = leader.metrics().term;
    cluster.stop(&group[2]).await;
    copy_dir(&image, &cluster.dir.path().join("m3"));
    group[2] = cluster.open(3).await;

    assert_abstains(&group[2], term).await;

    wait_until("the log is restored", async || has_secret(&group[2], "later")).await;
    cluster.stop(&group[0]).await;
    write_secret(&leader, "needs member 3").await.unwrap();
    for replica in &group[1..] {
        cluster.stop(replica).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn copy_is_a_clone_only_while_the_original_runs() {
    let cluster = TestCluster::with_default_timeouts();
    let mut group = cluster.start_group(3).await;
    let image = cluster.dir.path().join("image");
    save_image(&cluster, &mut group, &image).await;

    let open_copy = async || {
        let mut config = test_config(cluster.dir.path(), 3);
        config.dir = image.clone();
        config.addr = "copy:2377".to_owned();
        let transport = TestTransport { network: Arc::clone(&cluster.network), from: 33 };
        Replica::open(config, Arc::new(transport)).await.unwrap()
    };

    let clone = open_copy().await;
    assert_eq!(clone.clone_of().await.as_deref(), Some("m3:2377"));
    let fault = (member(3), MemberFault::Cloned { addr: "copy:2377".to_owned() });
    wait_until("the leader reports the clone", async || group[0].faults().contains(&fault)).await;
    assert_eq!(group[2].clone_of().await, None);
    clone.shutdown().await;

    cluster.stop(&group[2]).await;
    let moved = open_copy().await;
    assert_eq!(moved.clone_of().await, None);
    moved.shutdown().await;
    for replica in &group[..2] {
        cluster.stop(replica).await;
    }
}
