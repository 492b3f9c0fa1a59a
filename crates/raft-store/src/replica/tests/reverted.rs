//! Replicas whose directory is a copy: of their own earlier state, or of a running member.

use super::*;
use crate::raft::wire::{LogIdRecord, VoteRecord, WireVoteRequest};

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

    let request = WireVoteRequest {
        target: 3,
        vote: Some(VoteRecord { term, raft_id: 1, committed: false }),
        last_log_id: Some(LogIdRecord { term, index: 1000 }),
        leadership_transfer: true,
        pre_vote: false,
    };
    let body = prost::Message::encode_to_vec(&request);
    let error = group[2].handle_rpc(RaftRpc::Vote, &body).await.unwrap_err();
    assert!(error.to_string().contains("abstains"), "{error}");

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
