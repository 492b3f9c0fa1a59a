//! Address, hostname and key conflicts between registering nodes.

use swarm_api::TunnelKey;
use swarm_api::id::Id;
use swarm_rpc::SessionMessage;
use tonic::transport::server::TcpConnectInfo;

use super::*;

/// Registers a node with `description` from the address `remote`.
async fn register(
    leader: &TestDispatcher,
    node: &str,
    remote: &str,
    description: NodeDescription,
) -> Result<ReceiverStream<Result<SessionMessage, Status>>, Status> {
    let mut request = request_from(
        node,
        SessionRequest { description: Some(description), ..SessionRequest::default() },
    );
    let remote_addr = Some(format!("{remote}:40000").parse().unwrap());
    request.extensions_mut().insert(TcpConnectInfo { local_addr: None, remote_addr });
    Ok(leader.dispatcher.session(request).await?.into_inner())
}

fn node_description(hostname: &str, data_path_addr: &str) -> NodeDescription {
    let (hostname, data_path_addr) = (hostname.into(), data_path_addr.into());
    NodeDescription { hostname, data_path_addr, ..NodeDescription::default() }
}

#[tokio::test(start_paused = true)]
async fn rejects_address_of_another_live_node() {
    let world = World::unversioned(&["w1", "w2"]);
    let leader = start_dispatcher(&world.store);
    let _w1 =
        register(&leader, "w1", "10.0.0.1", node_description("w1", "10.0.0.1")).await.unwrap();
    let status =
        register(&leader, "w2", "10.0.0.2", with_separate_data_path("w2", "10.0.0.2", "10.0.0.1"))
            .await
            .err()
            .unwrap();
    assert!(status.message().contains("10.0.0.1 is already used by node w1 (w1)"), "{status:?}");
    assert_eq!(node_state(&world, "w2"), NodeState::NodeDown);
    assert_eq!(world.get_node("w2").status.unwrap().message, status.message());
    assert_eq!(world.get_node("w2").description.unwrap().data_path_addr, "");
    assert_eq!(node_state(&world, "w1"), NodeState::NodeReady);
    let _w2 =
        register(&leader, "w2", "10.0.0.2", node_description("w2", "10.0.0.2")).await.unwrap();
    assert_eq!(
        node_state(&world, "w2"),
        NodeState::NodeReady,
        "a unique address should be accepted"
    );
}

#[tokio::test(start_paused = true)]
async fn local_addresses_are_unique_only_within_a_site() {
    let world = World::unversioned(&["w1", "w2", "w3", "w4"]);
    let leader = start_dispatcher(&world.store);
    let at_home = |hostname| with_separate_data_path(hostname, "10.0.0.1", "10.0.0.1");

    let _w1 = register(&leader, "w1", "10.0.0.1", at_home("w1")).await.unwrap();
    let _w2 = register(&leader, "w2", "192.0.2.2", at_home("w2")).await.unwrap();
    let _w3 = register(&leader, "w3", "192.0.2.3", at_home("w3")).await.unwrap();
    let status = register(&leader, "w4", "192.0.2.3", at_home("w4")).await.err().unwrap();
    assert!(status.message().contains("is already used by node w3"), "{status}");

    assert_eq!(node_state(&world, "w1"), NodeState::NodeReady);
    assert!(!world.get_node("w1").is_translated());
    let w2 = world.get_node("w2");
    let endpoints: Vec<String> = w2.endpoints().iter().map(ToString::to_string).collect();
    assert_eq!(endpoints, ["10.0.0.1", "192.0.2.2"]);
    assert_eq!(w2.status.unwrap().addr, "192.0.2.2", "node.ip should not match a mere claim");
}

#[tokio::test(start_paused = true)]
async fn worker_has_only_the_address_from_which_it_connects() {
    let world = World::unversioned(&["w1"]);
    let leader = start_dispatcher(&world.store);

    // Each of these makes the source look like a local address, and so hides it as an observed one.
    let as_secondary =
        NodeDescription { secondary_addr: "10.0.0.1".into(), ..node_description("w1", "10.9.0.2") };
    for mut description in [with_separate_data_path("w1", "10.0.0.1", "10.9.0.1"), as_secondary] {
        description.public_addr = "203.0.113.1".into();
        description.interface_addrs = vec!["203.0.113.2".into()];
        let _session = register(&leader, "w1", "10.0.0.1", description).await.unwrap();

        let node = world.get_node("w1");
        let verified: Vec<String> = node.verified_addrs().iter().map(ToString::to_string).collect();
        assert_eq!(verified, ["10.0.0.1"]);
        assert_eq!(node.status.unwrap().addr, "10.0.0.1");
    }
}

#[tokio::test(start_paused = true)]
async fn dual_stack_worker_keeps_its_address_while_it_has_it() {
    let world = World::unversioned(&["w1"]);
    let leader = start_dispatcher(&world.store);

    for (remote, local, expected) in [
        ("10.0.0.1", "10.0.0.1", "10.0.0.1"),
        ("[fd00::1]", "10.0.0.1", "10.0.0.1"),
        ("[fd00::1]", "10.0.0.2", "fd00::1"),
    ] {
        let description =
            NodeDescription { secondary_addr: "fd00::1".into(), ..node_description("w1", local) };
        let _session = register(&leader, "w1", remote, description).await.unwrap();
        assert_eq!(world.get_node("w1").status.unwrap().addr, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn address_owner_evicts_false_claimant() {
    let world = World::unversioned(&["w1", "w2"]);
    let leader = start_dispatcher(&world.store);
    let _w2 =
        register(&leader, "w2", "10.0.0.2", with_separate_data_path("w2", "10.0.0.2", "10.0.0.1"))
            .await
            .unwrap();
    let _w1 =
        register(&leader, "w1", "10.0.0.1", node_description("w1", "10.0.0.1")).await.unwrap();
    assert_eq!(node_state(&world, "w1"), NodeState::NodeReady);
    assert_eq!(node_state(&world, "w2"), NodeState::NodeDown);
    assert!(!leader.dispatcher.shared.sessions.contains(Id::new("w2")));
    let retry =
        register(&leader, "w2", "10.0.0.2", with_separate_data_path("w2", "10.0.0.2", "10.0.0.1"))
            .await;
    assert!(retry.err().unwrap().message().contains("is already used by node w1"));

    let without_description = request_from("w2", SessionRequest::default());
    assert!(leader.dispatcher.session(without_description).await.is_err());
    assert_eq!(node_state(&world, "w2"), NodeState::NodeDown);
}

#[tokio::test(start_paused = true)]
async fn owner_of_public_address_evicts_false_claimant() {
    let world = World::unversioned(&["w1", "w2"]);
    let leader = start_dispatcher(&world.store);
    let in_cloud = |hostname| NodeDescription {
        public_addr: "192.0.2.1".into(),
        ..with_separate_data_path(hostname, "192.0.2.1", "10.0.0.1")
    };

    let _w2 = register(&leader, "w2", "192.0.2.2", in_cloud("w2")).await.unwrap();
    let _w1 = register(&leader, "w1", "192.0.2.1", in_cloud("w1")).await.unwrap();
    assert_eq!(node_state(&world, "w1"), NodeState::NodeReady);
    assert_eq!(node_state(&world, "w2"), NodeState::NodeDown);
    assert!(register(&leader, "w2", "192.0.2.2", in_cloud("w2")).await.is_err());
}

#[tokio::test(start_paused = true)]
async fn rejoined_host_replaces_disconnected_node() {
    let world = World::unversioned(&["old", "new"]);
    let leader = start_dispatcher(&world.store);
    let old =
        register(&leader, "old", "10.0.0.1", node_description("w1", "10.0.0.1")).await.unwrap();
    assert!(
        register(&leader, "new", "10.0.0.1", node_description("w1", "10.0.0.1")).await.is_err()
    );
    drop(old);
    sleep_secs(0.1).await;
    let _new =
        register(&leader, "new", "10.0.0.1", node_description("w1", "10.0.0.1")).await.unwrap();
    assert_eq!(node_state(&world, "new"), NodeState::NodeReady);
    assert_eq!(node_state(&world, "old"), NodeState::NodeDown);
}

#[tokio::test(start_paused = true)]
async fn hostname_belongs_to_first_claimant() {
    let world = World::unversioned(&["w1", "w2", "w3"]);
    let leader = start_dispatcher(&world.store);
    let has_conflict = |id: &str| world.get_node(id).status.unwrap().hostname_conflict;
    let _w1 = register(&leader, "w1", "10.0.0.1", node_description("w1", "")).await.unwrap();
    // A node with a duplicate hostname can still join.
    let _w2 = register(&leader, "w2", "10.0.0.2", node_description("W1", "")).await.unwrap();
    assert_eq!((has_conflict("w1"), has_conflict("w2")), (false, true));
    assert_eq!(node_state(&world, "w2"), NodeState::NodeReady);
    let _again = register(&leader, "w1", "10.0.0.1", node_description("w1", "")).await.unwrap();
    assert!(!has_conflict("w1"), "owner should keep the hostname after reregistering");
    let _other = register(&leader, "w1", "10.0.0.1", node_description("other", "")).await.unwrap();
    assert!(!has_conflict("w2"), "hostname should pass on after the owner is renamed");
    let _w3 = register(&leader, "w3", "10.0.0.3", node_description("w1", "")).await.unwrap();
    assert!(has_conflict("w3"));
}

/// Returns a description with a data path address that differs from the node's source address.
fn with_separate_data_path(hostname: &str, listen: &str, data_path_addr: &str) -> NodeDescription {
    NodeDescription {
        listen_addr: format!("{listen}:2377"),
        ..node_description(hostname, data_path_addr)
    }
}

#[tokio::test(start_paused = true)]
async fn address_is_reserved_during_host_restart() {
    let world = World::unversioned(&["w1", "w2", "new"]);
    let leader = start_dispatcher(&world.store);
    let original = || with_separate_data_path("w1", "10.0.0.1", "10.9.0.1");
    let other = || with_separate_data_path("w2", "10.0.0.2", "10.9.0.1");
    let w1 = register(&leader, "w1", "10.0.0.1", original()).await.unwrap();
    drop(w1);
    // The other nodes are silent too, which extends the deadline.
    sleep_secs(20.0).await;
    assert_eq!(node_state(&world, "w1"), NodeState::NodeDown);
    let status = register(&leader, "w2", "10.0.0.2", other()).await.err().unwrap();
    assert!(status.message().contains("10.9.0.1 is already used by node w1"), "{status}");
    assert!(status.message().ends_with("remove that node if it is permanently down"), "{status}");
    // The same host may rejoin as a new node.
    let new = register(&leader, "new", "10.0.0.1", original()).await.unwrap();
    assert_eq!(node_state(&world, "new"), NodeState::NodeReady);
    drop(new);
    sleep_secs(16.0 * 60.0).await;
    register(&leader, "w2", "10.0.0.2", other()).await.unwrap();
    assert_eq!(node_state(&world, "w2"), NodeState::NodeReady, "reservation should have expired");
}

#[tokio::test(start_paused = true)]
async fn rejoined_host_reclaims_hostname() {
    let world = World::unversioned(&["old", "clone", "new"]);
    let leader = start_dispatcher(&world.store);
    let has_conflict = |id: &str| world.get_node(id).has_hostname_conflict();
    let old =
        register(&leader, "old", "10.0.0.1", node_description("w1", "10.0.0.1")).await.unwrap();
    drop(old);
    sleep_secs(10.0).await;
    let _clone =
        register(&leader, "clone", "10.0.0.2", node_description("w1", "10.0.0.2")).await.unwrap();
    assert_eq!((has_conflict("old"), has_conflict("clone")), (false, true));
    let _new =
        register(&leader, "new", "10.0.0.1", node_description("w1", "10.0.0.1")).await.unwrap();
    assert_eq!(
        (has_conflict("old"), has_conflict("clone"), has_conflict("new")),
        (true, true, false)
    );
}

#[tokio::test(start_paused = true)]
async fn renamed_node_does_not_inherit_hostname() {
    let world = World::unversioned(&["w1", "w2"]);
    world.edit::<Node>("w2", |node| node.join_hostname = "w2".into());
    world.edit::<Cluster>("cluster", |cluster| {
        let hostname = "gone".to_owned();
        cluster.removed_nodes.push(RemovedNode { hostname, ..RemovedNode::default() });
    });
    let leader = start_dispatcher(&world.store);
    let has_conflict = || world.get_node("w2").has_hostname_conflict();
    let _w1 = register(&leader, "w1", "10.0.0.1", node_description("w1", "")).await.unwrap();
    let _w2 = register(&leader, "w2", "10.0.0.2", node_description("w1", "")).await.unwrap();
    let _other = register(&leader, "w1", "10.0.0.1", node_description("other", "")).await.unwrap();
    assert!(has_conflict(), "released hostname should not pass to a renamed node");
    world.edit::<Node>("w1", |node| node.join_hostname = "w1".into());
    let _back = register(&leader, "w2", "10.0.0.2", node_description("w2", "")).await.unwrap();
    let _free = register(&leader, "w2", "10.0.0.2", node_description("w1", "")).await.unwrap();
    assert!(has_conflict(), "hostname with which another node joined should not be claimable");
    let _removed = register(&leader, "w2", "10.0.0.2", node_description("gone", "")).await.unwrap();
    assert!(has_conflict(), "hostname of a removed node should not be claimable");
    let _original = register(&leader, "w2", "10.0.0.2", node_description("w2", "")).await.unwrap();
    assert!(!has_conflict());
}

#[tokio::test(start_paused = true)]
async fn lookalike_hostnames_are_conflicts() {
    let world = World::unversioned(&["w1", "w2"]);
    let leader = start_dispatcher(&world.store);
    let _w1 = register(&leader, "w1", "10.0.0.1", node_description("host-1", "")).await.unwrap();
    for lookalike in ["host-1 ", "host-1.", "host-1\u{2063}", "w1"] {
        let _w2 =
            register(&leader, "w2", "10.0.0.2", node_description(lookalike, "")).await.unwrap();
        assert!(world.get_node("w2").has_hostname_conflict(), "{lookalike:?}");
    }
    let _w2 =
        register(&leader, "w2", "10.0.0.2", node_description("host-2.example", "")).await.unwrap();
    assert!(!world.get_node("w2").has_hostname_conflict());
}

#[tokio::test(start_paused = true)]
async fn rejects_duplicate_key_unless_same_host() {
    let world = World::unversioned(&["w1", "w2", "new"]);
    let leader = start_dispatcher(&world.store);
    let tunnel_keys = vec![TunnelKey { public_key: vec![7; 32], epoch: 1 }];
    let description_with_keys = |hostname, addr| {
        let tunnel_keys = tunnel_keys.clone();
        NodeDescription { tunnel_keys, ..node_description(hostname, addr) }
    };
    register(&leader, "w1", "10.0.0.1", description_with_keys("w1", "10.0.0.1")).await.unwrap();
    // The daemon restarted and has not loaded its keys yet.
    let w1 = register(&leader, "w1", "10.0.0.1", node_description("w1", "10.0.0.1")).await.unwrap();
    let status = register(&leader, "w2", "10.0.0.2", description_with_keys("w2", "10.0.0.2"))
        .await
        .err()
        .unwrap();
    assert!(status.message().contains("is already used by node w1 (w1)"), "{status}");
    let mut w2 =
        register(&leader, "w2", "10.0.0.2", node_description("w2", "10.0.0.2")).await.unwrap();
    let session_id = w2.next().await.unwrap().unwrap().session_id;
    let heartbeat = HeartbeatRequest {
        session_id,
        tunnel_keys: tunnel_keys.clone(),
        ..HeartbeatRequest::default()
    };
    let status = leader.dispatcher.heartbeat(request_from("w2", heartbeat)).await.err().unwrap();
    assert!(status.message().contains("is already used by node w1 (w1)"), "{status}");
    drop(w1);
    sleep_secs(2.0).await;
    let _new = register(&leader, "new", "10.0.0.1", description_with_keys("w1", "10.0.0.1"))
        .await
        .unwrap();
    assert_eq!(world.get_node("new").description.unwrap().tunnel_keys, tunnel_keys);
}

/// Public address of a site.
const ROUTER: &str = "192.0.2.1";

/// Returns the description of a host that has only a local address.
fn local_host(hostname: &str, address: &str) -> NodeDescription {
    with_separate_data_path(hostname, address, address)
}

/// Returns nodes that have joined with the given hostnames, by ID.
fn world_with_joined_nodes(nodes: &[(&str, &str)]) -> World {
    let ids: Vec<&str> = nodes.iter().map(|(id, _)| *id).collect();
    let world = World::unversioned(&ids);
    for (id, hostname) in nodes {
        world.edit::<Node>(id, |node| node.join_hostname = (*hostname).into());
    }
    world
}

fn owns_hostname(world: &World, id: &str, hostname: &str) -> bool {
    let constraint = format!("node.hostname=={hostname}");
    swarm_api::service::constraint::Constraint::parse(&constraint)
        .unwrap()
        .matches(&world.get_node(id))
}

#[tokio::test(start_paused = true)]
async fn member_of_a_site_cannot_take_the_hostname_or_address_of_a_down_node() {
    // The attacker may be a clone that has joined with the victim's hostname.
    for join_hostname in ["w2", "w1"] {
        let world = world_with_joined_nodes(&[("victim", "w1"), ("attacker", join_hostname)]);
        let leader = start_dispatcher(&world.store);
        let as_victim = || local_host("w1", "10.0.0.1");
        drop(register(&leader, "victim", ROUTER, as_victim()).await.unwrap());
        let honest = local_host(join_hostname, "10.0.0.2");
        drop(register(&leader, "attacker", ROUTER, honest).await.unwrap());
        sleep_secs(20.0).await;

        let attack = register(&leader, "attacker", ROUTER, as_victim()).await;
        let status = attack.map(drop).expect_err("the address should be reserved");
        assert!(status.message().contains("is already used by node w1 (victim)"), "{status}");

        drop(register(&leader, "victim", ROUTER, as_victim()).await.unwrap());
        assert!(owns_hostname(&world, "victim", "w1"));

        // The reservation of the address expires, but the hostname remains with its owner.
        sleep_secs(16.0 * 60.0).await;
        let _session = register(&leader, "attacker", ROUTER, as_victim()).await.unwrap();
        assert!(owns_hostname(&world, "victim", "w1") && !owns_hostname(&world, "attacker", "w1"));
    }
}

#[tokio::test(start_paused = true)]
async fn member_that_gets_the_address_of_a_down_node_does_not_get_its_hostname() {
    let world = world_with_joined_nodes(&[("victim", "w1"), ("attacker", "w1")]);
    let leader = start_dispatcher(&world.store);
    for (id, address) in [("victim", "10.0.0.1"), ("attacker", "10.0.0.2")] {
        drop(register(&leader, id, address, local_host("w1", address)).await.unwrap());
    }
    sleep_secs(20.0).await;

    let _session =
        register(&leader, "attacker", "10.0.0.1", local_host("W1", "10.0.0.1")).await.unwrap();
    assert!(owns_hostname(&world, "victim", "w1") && !owns_hostname(&world, "attacker", "w1"));
}

#[tokio::test(start_paused = true)]
async fn member_of_a_site_cannot_evict_a_node_that_connects_from_its_local_address() {
    let world = World::unversioned(&["victim", "attacker"]);
    let leader = start_dispatcher(&world.store);
    let in_site = |hostname| NodeDescription {
        public_addr: ROUTER.into(),
        ..local_host(hostname, "10.0.0.1")
    };
    let _victim = register(&leader, "victim", "10.0.0.1", in_site("w1")).await.unwrap();

    assert!(register(&leader, "attacker", ROUTER, in_site("w2")).await.is_err());
    assert_eq!(node_state(&world, "victim"), NodeState::NodeReady);
}

#[tokio::test(start_paused = true)]
async fn host_in_a_site_regains_its_hostname_only_by_joining_with_it() {
    for (join_hostname, regains) in [("db1", true), ("other", false)] {
        let world = world_with_joined_nodes(&[("old", "ubuntu"), ("new", "new")]);
        let leader = start_dispatcher(&world.store);
        let host = || local_host("db1", "10.0.0.1");
        let old = register(&leader, "old", ROUTER, host()).await.unwrap();
        world.edit::<Node>("new", |node| node.join_hostname = join_hostname.into());

        // Neither a rejection nor being marked down uses up the first registration.
        assert!(register(&leader, "new", ROUTER, host()).await.is_err());
        drop(old);
        sleep_secs(20.0).await;

        let _new = register(&leader, "new", ROUTER, host()).await.unwrap();
        assert_eq!(owns_hostname(&world, "new", "db1"), regains);
        assert_eq!(owns_hostname(&world, "old", "db1"), !regains);
    }
}

#[tokio::test(start_paused = true)]
async fn hosts_of_a_site_can_exchange_their_addresses() {
    let world = world_with_joined_nodes(&[("a", "w1"), ("b", "w2")]);
    let leader = start_dispatcher(&world.store);
    drop(register(&leader, "a", ROUTER, local_host("w1", "10.0.0.1")).await.unwrap());
    drop(register(&leader, "b", ROUTER, local_host("w2", "10.0.0.2")).await.unwrap());
    sleep_secs(20.0).await;

    // The first to return is rejected until the other has reported its new address.
    let _ = register(&leader, "a", ROUTER, local_host("w1", "10.0.0.2")).await;
    let _b = register(&leader, "b", ROUTER, local_host("w2", "10.0.0.1")).await.unwrap();
    let _a = register(&leader, "a", ROUTER, local_host("w1", "10.0.0.2")).await.unwrap();
    assert!(owns_hostname(&world, "a", "w1") && owns_hostname(&world, "b", "w2"));

    let reclaim = register(&leader, "b", ROUTER, local_host("w2", "10.0.0.2")).await;
    assert!(reclaim.is_err(), "a node that was accepted again should keep its address");
}

#[tokio::test(start_paused = true)]
async fn new_name_of_a_node_without_a_join_hostname_is_not_verified() {
    let world = World::unversioned(&["w1"]);
    let leader = start_dispatcher(&world.store);
    for hostname in ["w1", "bank.example.com"] {
        drop(register(&leader, "w1", "10.0.0.1", local_host(hostname, "10.0.0.1")).await.unwrap());
    }
    assert_eq!(world.get_node("w1").verified_hostname(), None);
}
