//! Tests for manager address changes and Raft log loss.

use std::collections::BTreeSet;

use swarm_api::id::Id;

use super::*;

/// Waits until every host's Raft membership contains the current address of every host.
async fn wait_for_addresses(hosts: &[&TestManager]) {
    let expected: BTreeSet<String> = hosts.iter().map(|h| h.addr.to_string()).collect();
    for host in hosts {
        retry(async || {
            let group = host.manager.0.replica.watch_members().borrow().clone();
            let actual: BTreeSet<String> = group.into_iter().map(|m| m.addr).collect();
            if actual == expected {
                Ok(())
            } else {
                Err(format!("got {actual:?}, expected {expected:?}"))
            }
        })
        .await;
    }
}

async fn start_three_managers() -> [TestManager; 3] {
    let first = bootstrap().await;
    let token = first.manager_token().await;
    let second = join(&first, &token).await;
    let third = join(&first, &token).await;
    retry(|| third.add_secret("before")).await;
    [first, second, third]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn follower_address_change_reaches_all_managers() {
    let [first, second, mut third] = start_three_managers().await;
    third.stop().await;
    third.restart_on_new_port().await;
    third.manager.wait_until_ready(TIMEOUT).await.unwrap();
    wait_for_addresses(&[&first, &second, &third]).await;
    retry(|| third.add_secret("after")).await;
    // The address that agents receive is updated too.
    let store_updated = async || {
        let view = first.manager.store().view();
        let status =
            view.get::<Node>(Id::new(&third.node_id())).and_then(|n| n.manager_status.clone());
        let addr = status.map(|s| s.addr).unwrap_or_default();
        if addr == third.addr.to_string() { Ok(()) } else { Err(addr) }
    };
    retry(store_updated).await;
    for host in [&first, &second, &third] {
        host.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_address_change_reaches_all_managers() {
    let [mut first, second, third] = start_three_managers().await;
    first.stop().await;
    first.restart_on_new_port().await;
    first.manager.wait_until_ready(TIMEOUT).await.unwrap();
    wait_for_addresses(&[&first, &second, &third]).await;
    for (host, name) in [(&first, "a"), (&second, "b"), (&third, "c")] {
        retry(|| host.add_secret(name)).await;
    }
    for host in [&first, &second, &third] {
        host.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn set_managers_recovers_after_all_addresses_change() {
    let mut hosts = start_three_managers().await;
    for host in &hosts {
        host.stop().await;
    }
    for host in &mut hosts {
        host.restart_on_new_port().await;
    }
    let [first, second, third] = &hosts;
    retry(async || {
        let message = first.manager.not_ready_reason();
        let has_hint = message.contains("cannot reach any other manager")
            && message.contains("swarmctl cluster set-managers");
        if has_hint { Ok(()) } else { Err(message) }
    })
    .await;
    retry(async || {
        let message = first.add_secret("x").await.unwrap_err().message().to_owned();
        if message.contains("this manager moved from") { Ok(()) } else { Err(message) }
    })
    .await;

    // Give the first manager the second one's address, which restores the quorum. Then give the
    // third manager the first one's address. The other addresses that they know may still be stale.
    let results = first.manager.set_managers(&[second.addr.to_string()]).await;
    assert!(results.iter().any(AnnounceResult::is_manager));
    let results = third.manager.set_managers(&[first.addr.to_string()]).await;
    assert!(results.iter().any(AnnounceResult::is_manager));
    for host in &hosts {
        host.manager.wait_until_ready(TIMEOUT).await.unwrap();
    }
    wait_for_addresses(&[first, second, third]).await;
    retry(|| third.add_secret("after")).await;
    for host in &hosts {
        host.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn manager_without_log_rejoins_with_new_raft_id() {
    let [first, second, mut third] = start_three_managers().await;
    let old_id = third.manager.0.replica.raft_id().unwrap();
    third.stop().await;
    std::fs::remove_dir_all(third.dir.path().join(RAFT_DIR)).unwrap();
    let (listener, addr) = listen().await;
    let config = config(&third.credentials, &third.dir, addr);
    let mode = Mode::Restart { manager_addrs: vec![first.addr.to_string()] };
    third.manager = Manager::start(config, mode).await.unwrap();
    third.addr = addr;
    third.stop_serving = serve(&third.manager, &third.credentials, listener);
    third.manager.wait_until_ready(TIMEOUT).await.unwrap();
    let new_id = third.manager.0.replica.raft_id().unwrap();
    assert_ne!(new_id, old_id);
    let ids: Vec<u64> =
        first.manager.0.replica.members().iter().map(|m| m.member.raft_id).collect();
    assert!(ids.len() == 3 && ids.contains(&new_id) && !ids.contains(&old_id), "{ids:?}");
    retry(async || {
        let view = third.manager.store().view();
        view.by_name::<Secret>("before").map(|_| ()).ok_or("store is empty")
    })
    .await;
    for host in [&first, &second, &third] {
        host.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn corrupted_store_is_replaced_only_if_peers_exist() {
    let [first, second, mut third] = start_three_managers().await;
    let dir = third.dir.path().join(RAFT_DIR);
    for divisor in [0, 2] {
        third.stop().await;
        let log = std::fs::File::options().write(true).open(dir.join("raft.redb")).unwrap();
        log.set_len(log.metadata().unwrap().len().checked_div(divisor).unwrap_or(0)).unwrap();
        let (listener, addr) = listen().await;
        let config = || config(&third.credentials, &third.dir, addr);
        let without_peers =
            Manager::start(config(), Mode::Restart { manager_addrs: Vec::new() }).await;
        let error = without_peers.err().unwrap().to_string();
        assert!(error.contains("raft.redb"), "{error}");
        let mode = Mode::Restart { manager_addrs: vec![first.addr.to_string()] };
        let manager = Manager::start(config(), mode).await.unwrap();
        third.manager = manager;
        third.addr = addr;
        third.stop_serving = serve(&third.manager, &third.credentials, listener);
        third.manager.wait_until_ready(TIMEOUT).await.unwrap();
        retry(async || {
            let view = third.manager.store().view();
            view.by_name::<Secret>("before").map(|_| ()).ok_or("store is empty")
        })
        .await;
    }
    let backups = std::fs::read_dir(third.dir.path()).unwrap().filter(|entry| {
        entry.as_ref().unwrap().file_name().to_string_lossy().starts_with("raft.corrupt-")
    });
    assert_eq!(backups.count(), 2);
    for host in [&first, &second, &third] {
        host.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_members_can_announce_manager_address() {
    let host = bootstrap().await;
    let cluster_id = host.credentials.identity().cluster_id.clone();
    let node_caller = |node_id: &str, role| Caller::Node {
        node_id: node_id.into(),
        role,
        cluster_id: cluster_id.clone(),
    };
    let worker = node_caller(&host.node_id(), NodeRole::Worker);
    for caller in [Caller::Anonymous, Caller::Local, worker] {
        assert!(host.manager.handle_announcement(&caller, "evil:1").is_err(), "{caller:?}");
    }
    // An announcement from a non-member succeeds but is ignored.
    host.manager
        .handle_announcement(&node_caller("non-member", NodeRole::Manager), "evil:1")
        .unwrap();
    let addresses = host.manager.0.announcer.address_book.addresses();
    assert!(addresses.iter().all(|(_, addr)| addr != "evil:1"), "{addresses:?}");
    host.stop().await;
}
