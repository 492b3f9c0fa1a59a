//! Session registration, messages, termination and liveness.

use std::sync::OnceLock;

use swarm_api::{Cluster, ManagerStatus, NodeTlsInfo, RemovedNode, RootCa, TunnelKey};
use tonic::transport::server::TcpConnectInfo;

use super::*;

#[tokio::test(start_paused = true)]
async fn registration_returns_cluster_information() {
    let world = World::new(&["a", "m"]);
    world.set_state("a", NodeState::NodeUnknown);
    world.edit::<Node>("m", |n| {
        let addr = "10.1.1.1:2377".to_owned();
        n.manager_status = Some(ManagerStatus { addr, ..Default::default() });
    });
    world.edit::<Cluster>("cluster", |c| {
        c.root_ca = Some(RootCa { certificate_pem: "root".into(), ..Default::default() });
        c.data_path_port = 4789;
    });
    let term = start_term(&world.store);
    let description = NodeDescription {
        hostname: "host-a".into(),
        data_path_addr: "10.1.1.2".into(),
        ..Default::default()
    };
    let request = request_from("a", SessionRequest { description: Some(description.clone()) });
    let mut messages = term.dispatcher.session(request).await.unwrap().into_inner();
    let first = messages.next().await.unwrap().unwrap();
    assert_eq!(first.managers.len(), 1);
    assert_eq!(first.managers[0].addr, "10.1.1.1:2377");
    assert_eq!((first.root_ca_pem.as_str(), first.data_path_port), ("root", 4789));
    assert_eq!(first.heartbeat_period.unwrap().seconds, 1);
    let node = world.get_node("a");
    assert_eq!(node.description, Some(description));
    let status = node.status.unwrap();
    assert_eq!((status.state(), status.addr.as_str()), (NodeState::NodeReady, "10.1.1.2"));
    world.edit::<Node>("m", |n| n.manager_status.as_mut().unwrap().addr = "10.1.1.9:2377".into());
    let next = messages.next().await.unwrap().unwrap();
    assert_eq!(next.managers[0].addr, "10.1.1.9:2377");
}

#[tokio::test(start_paused = true)]
async fn rejects_unknown_and_removed_nodes() {
    let world = World::new(&["a"]);
    world.edit::<Cluster>("cluster", |c| {
        c.removed_nodes.push(RemovedNode { node_id: "a".into(), ..Default::default() });
    });
    let term = start_term(&world.store);
    for request in [
        request_from("a", SessionRequest::default()),
        request_from("stranger", SessionRequest::default()),
        Request::new(SessionRequest::default()),
    ] {
        let status = term.dispatcher.session(request).await.err().unwrap();
        assert_eq!(status.code(), Code::PermissionDenied);
    }
}

#[tokio::test(start_paused = true)]
async fn removed_node_receives_removal_error() {
    let world = World::new(&["a"]);
    let term = start_term(&world.store);
    let mut agent = term.open("a").await;
    world.remove::<Node>("a");
    let last = agent.messages.next().await.unwrap().unwrap_err();
    assert_eq!(last.code(), Code::PermissionDenied);
    assert_eq!(last.message(), "node a was removed from the swarm");
    assert!(term.heartbeat(&agent).await.is_err());
}

#[tokio::test(start_paused = true)]
async fn reregistration_closes_old_session_without_writes() {
    let mut world = World::new(&["a"]);
    world.run_passes();
    let term = start_term(&world.store);
    let mut old = term.open("a").await;
    let version = world.store.view().version();
    let new = term.open("a").await;
    assert_eq!(world.store.view().version(), version);
    assert_eq!(term.heartbeat(&old).await.unwrap_err().message(), "session invalid");
    assert!(old.messages.next().await.unwrap().is_err());
    assert!(term.heartbeat(&new).await.is_ok());
    assert_ne!(new.first.session_id, old.first.session_id);
}

#[tokio::test(start_paused = true)]
async fn node_is_down_after_four_missed_heartbeats() {
    let world = World::new(&["a"]);
    let term = start_term(&world.store);
    let agent = term.open("a").await;
    for _ in 0..10 {
        sleep_secs(1.0).await;
        term.heartbeat(&agent).await.unwrap();
    }
    sleep_secs(3.9).await;
    assert_eq!(state(&world, "a"), NodeState::NodeReady);
    sleep_secs(0.4).await;
    assert_eq!(state(&world, "a"), NodeState::NodeDown);
    assert_eq!(world.get_node("a").status.unwrap().message, "heartbeat failure");
    assert!(term.heartbeat(&agent).await.is_err());
    term.open("a").await;
    assert_eq!(state(&world, "a"), NodeState::NodeReady);
}

#[tokio::test(start_paused = true)]
async fn session_opens_before_node_is_marked_ready() {
    let world = World::new(&["a"]);
    world.set_state("a", NodeState::NodeDown);
    let slot: Arc<OnceLock<Dispatcher>> = Arc::default();
    let had_session: Arc<Mutex<Vec<bool>>> = Arc::default();
    let (dispatcher, recorded, time) = (Arc::clone(&slot), Arc::clone(&had_session), clock());
    // Each write reads the clock first.
    let probe_clock = Clock::new(move || {
        let has_session = dispatcher.get().map(|d| d.shared.sessions.contains("a"));
        recorded.lock().extend(has_session);
        time.now()
    });
    let term = CancellationToken::new();
    let dispatcher = Dispatcher::with_managers(
        world.store.clone(),
        Managers::Standalone,
        probe_clock,
        term.clone(),
    );
    let _guard = term.drop_guard();
    slot.set(dispatcher.clone()).ok().unwrap();
    dispatcher.session(request_from("a", SessionRequest::default())).await.unwrap();
    assert_eq!(*had_session.lock(), [true]);
    assert_eq!(state(&world, "a"), NodeState::NodeReady);
    dispatcher.session(request_from("stranger", SessionRequest::default())).await.err().unwrap();
    assert!(
        !dispatcher.shared.sessions.contains("stranger"),
        "failed registration should not leave a session"
    );
}

#[tokio::test(start_paused = true)]
async fn heartbeat_restores_ready_state() {
    let mut world = World::new(&["a"]);
    world.run_passes();
    let term = start_term(&world.store);
    let agent = term.open("a").await;
    for initial in [NodeState::NodeDown, NodeState::NodeDisconnected] {
        world.set_state("a", initial);
        sleep_secs(1.0).await;
        term.heartbeat(&agent).await.unwrap();
        assert_eq!(state(&world, "a"), NodeState::NodeReady);
        let since = world.get_node("a").status.unwrap().since;
        assert!(since.is_some(), "transition time should be recorded");
        let version = world.store.view().version();
        term.heartbeat(&agent).await.unwrap();
        assert_eq!(
            world.store.view().version(),
            version,
            "heartbeat of a ready node should not commit"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn new_leader_grants_discovery_grace_period() {
    let world = World::new(&["a", "b"]);
    let _term = start_term(&world.store);
    sleep_secs(8.9).await;
    assert_eq!(state(&world, "a"), NodeState::NodeReady);
    sleep_secs(0.5).await;
    assert_eq!(state(&world, "a"), NodeState::NodeDown);
    world.node("late");
    sleep_secs(8.0).await;
    assert_eq!(
        state(&world, "late"),
        NodeState::NodeReady,
        "grace period should start when the node is added"
    );
}

#[tokio::test(start_paused = true)]
async fn restart_grace_applies_across_leader_change() {
    let world = World::new(&["a"]);
    let term = start_term(&world.store);
    let agent = term.open("a").await;
    drop(agent);
    sleep_secs(0.9).await;
    assert_eq!(state(&world, "a"), NodeState::NodeReady);
    sleep_secs(0.2).await;
    assert_eq!(state(&world, "a"), NodeState::NodeDisconnected);
    sleep_secs(13.7).await;
    assert_eq!(
        state(&world, "a"),
        NodeState::NodeDisconnected,
        "node should not be down during the restart grace period"
    );
    sleep_secs(0.6).await;
    assert_eq!(state(&world, "a"), NodeState::NodeDown);
    world.set_state("a", NodeState::NodeDisconnected);
    drop(term);
    let _next = start_term(&world.store);
    sleep_secs(14.8).await;
    assert_eq!(state(&world, "a"), NodeState::NodeDisconnected);
    sleep_secs(0.6).await;
    assert_eq!(state(&world, "a"), NodeState::NodeDown);
}

#[tokio::test(start_paused = true)]
async fn streams_close_when_term_is_over() {
    let world = World::new(&["a"]);
    let term = start_term(&world.store);
    let mut agent = term.open("a").await;
    let mut assignments = term.assignments(&agent).await;
    assignments.next().await.unwrap().unwrap();
    drop(term);
    assert!(agent.messages.next().await.unwrap().is_err());
    assert!(assignments.next().await.unwrap().is_err());
    assert!(assignments.next().await.is_none());
}

#[tokio::test(start_paused = true)]
async fn stuck_agent_does_not_block_shutdown() {
    let world = World::new(&["a", "m"]);
    let term = CancellationToken::new();
    let dispatcher =
        Dispatcher::with_managers(world.store.clone(), Managers::Standalone, clock(), term.clone());
    let running = tokio::spawn(dispatcher.clone().run());
    let leader = Term { dispatcher, _guard: term.clone().drop_guard() };
    let agent = leader.open("a").await;
    for i in 0..20 {
        world.label("a", "n", &i.to_string());
        sleep_secs(0.01).await;
    }
    assert_eq!(
        agent.session, agent.first.session_id,
        "agent should still be connected without reading"
    );
    term.cancel();
    let result = tokio::time::timeout(Duration::from_secs(1), running).await;
    result.expect("dispatcher should stop in time").unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn heartbeats_write_only_changed_certificates_and_skew() {
    let world = World::new(&["a"]);
    let term = start_term(&world.store);
    let request = request_from("a", SessionRequest::default());
    let mut messages = term.dispatcher.session(request).await.unwrap().into_inner();
    let session_id = messages.next().await.unwrap().unwrap().session_id;
    let beat = async |issuer: &str, ahead: i64| {
        // Writes are limited to one per second per session.
        tokio::time::advance(Duration::from_millis(1_100)).await;
        let now = term.dispatcher.shared.clock.now_nanos();
        let request = HeartbeatRequest {
            session_id: session_id.clone(),
            sent_at: Some(swarm_api::time::from_nanos(now + ahead * 1_000_000_000)),
            tls: Some(NodeTlsInfo { issuer: issuer.into(), ..NodeTlsInfo::default() }),
            tunnel_keys: vec![],
            ..HeartbeatRequest::default()
        };
        term.dispatcher.heartbeat(request_from("a", request)).await.unwrap();
        let node = world.get_node("a");
        (node.description.unwrap().tls.unwrap().issuer, node.status.unwrap().clock_skew_ms / 1_000)
    };
    assert_eq!(beat("old", 0).await, ("old".into(), 0));
    let version = world.store.view().version();
    assert_eq!(beat("old", 1).await, ("old".into(), 0));
    assert_eq!(world.store.view().version(), version, "unchanged heartbeat should not commit");
    assert_eq!(beat("new", 0).await, ("new".into(), 0));
    let (_, skew) = beat("new", 7_200).await;
    assert!((7_190..=7_200).contains(&skew), "{skew}");
    assert_eq!(beat("new", 0).await, ("new".into(), 0));
    // A node may report an impossible timestamp.
    let sent_at = Some(Timestamp { seconds: i64::MIN, nanos: 0 });
    let session_id = session_id.clone();
    let request = HeartbeatRequest { session_id, sent_at, ..HeartbeatRequest::default() };
    term.dispatcher.heartbeat(request_from("a", request)).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn heartbeat_updates_host_routes_and_mtu() {
    let world = World::new(&["a"]);
    let term = start_term(&world.store);
    let description = NodeDescription {
        hostname: "a".into(),
        host_routes: vec!["10.0.3.0/24".into(), "0.0.0.0/0".into()],
        data_path_mtu: 1500,
        ..NodeDescription::default()
    };
    let request = request_from("a", SessionRequest { description: Some(description.clone()) });
    let mut messages = term.dispatcher.session(request).await.unwrap().into_inner();
    let session_id = messages.next().await.unwrap().unwrap().session_id;
    let stored = || {
        let description = world.get_node("a").description.unwrap();
        (description.host_routes, description.data_path_mtu)
    };
    assert_eq!(stored(), (vec!["10.0.3.0/24".to_owned()], 1500));
    let beat = async |description| {
        tokio::time::advance(Duration::from_millis(1_100)).await;
        let session_id = session_id.clone();
        let request = HeartbeatRequest { session_id, description, ..HeartbeatRequest::default() };
        term.dispatcher.heartbeat(request_from("a", request)).await.unwrap();
    };
    let host_routes = ["10.0.3.0/24", "10.7.0.0/16"].map(str::to_owned).to_vec();
    beat(Some(NodeDescription { host_routes, data_path_mtu: 1400, ..description })).await;
    let changed = (vec!["10.0.3.0/24".to_owned(), "10.7.0.0/16".to_owned()], 1400);
    assert_eq!(stored(), changed);
    beat(None).await;
    assert_eq!(stored(), changed, "omitted description should keep the stored values");
}

#[tokio::test(start_paused = true)]
async fn singleton_lease_shortens_heartbeat_period() {
    let mut world = World::new(&["a", "b"]);
    world.service("db", 1, |s| s.task.as_mut().unwrap().singleton = true);
    world.converge();
    world.edit::<Cluster>("cluster", |c| {
        c.spec.as_mut().unwrap().heartbeat_period = Some(to_proto(Duration::from_secs(60)));
    });
    let term = start_term(&world.store);
    let holder = world.live("db").remove(0).node_id;
    for node in ["a", "b"] {
        let agent = term.open(node).await;
        let session_id = agent.session.clone();
        let request =
            request_from(node, HeartbeatRequest { session_id, ..HeartbeatRequest::default() });
        let response = term.dispatcher.heartbeat(request).await.unwrap().into_inner();
        let seconds = if node == holder { 5 } else { 60 };
        assert_eq!(response.period.unwrap().seconds, seconds, "{node}");
    }
}

/// Registers a node with `description` from the address `remote`.
async fn register(
    term: &Term,
    node: &str,
    remote: &str,
    description: NodeDescription,
) -> Result<ReceiverStream<Result<SessionMessage, Status>>, Status> {
    let mut request = request_from(node, SessionRequest { description: Some(description) });
    let remote_addr = Some(format!("{remote}:40000").parse().unwrap());
    request.extensions_mut().insert(TcpConnectInfo { local_addr: None, remote_addr });
    Ok(term.dispatcher.session(request).await?.into_inner())
}

fn described_as(hostname: &str, data_path_addr: &str) -> NodeDescription {
    let (hostname, data_path_addr) = (hostname.into(), data_path_addr.into());
    NodeDescription { hostname, data_path_addr, ..NodeDescription::default() }
}

#[tokio::test(start_paused = true)]
async fn rejects_address_of_another_live_node() {
    let world = World::new(&["w1", "w2"]);
    let term = start_term(&world.store);
    let _w1 = register(&term, "w1", "10.0.0.1", described_as("w1", "10.0.0.1")).await.unwrap();
    let status =
        register(&term, "w2", "10.0.0.2", described_as("w2", "10.0.0.1")).await.err().unwrap();
    assert!(status.message().contains("10.0.0.1 is already used by node w1 (w1)"), "{status:?}");
    assert_eq!(state(&world, "w2"), NodeState::NodeDown);
    assert_eq!(world.get_node("w2").status.unwrap().message, status.message());
    assert_eq!(world.get_node("w2").description.unwrap().data_path_addr, "");
    assert_eq!(state(&world, "w1"), NodeState::NodeReady);
    let _w2 = register(&term, "w2", "10.0.0.2", described_as("w2", "10.0.0.2")).await.unwrap();
    assert_eq!(state(&world, "w2"), NodeState::NodeReady, "a unique address should be accepted");
}

#[tokio::test(start_paused = true)]
async fn address_owner_evicts_false_claimant() {
    let world = World::new(&["w1", "w2"]);
    let term = start_term(&world.store);
    let _w2 = register(&term, "w2", "10.0.0.2", described_as("w2", "10.0.0.1")).await.unwrap();
    let _w1 = register(&term, "w1", "10.0.0.1", described_as("w1", "10.0.0.1")).await.unwrap();
    assert_eq!(state(&world, "w1"), NodeState::NodeReady);
    assert_eq!(state(&world, "w2"), NodeState::NodeDown);
    assert!(!term.dispatcher.shared.sessions.contains("w2"));
    let retry = register(&term, "w2", "10.0.0.2", described_as("w2", "10.0.0.1")).await;
    assert!(retry.err().unwrap().message().contains("is already used by node w1"));
}

#[tokio::test(start_paused = true)]
async fn rejoined_host_replaces_disconnected_node() {
    let world = World::new(&["old", "new"]);
    let term = start_term(&world.store);
    let old = register(&term, "old", "10.0.0.1", described_as("w1", "10.0.0.1")).await.unwrap();
    assert!(register(&term, "new", "10.0.0.1", described_as("w1", "10.0.0.1")).await.is_err());
    drop(old);
    sleep_secs(0.1).await;
    let _new = register(&term, "new", "10.0.0.1", described_as("w1", "10.0.0.1")).await.unwrap();
    assert_eq!(state(&world, "new"), NodeState::NodeReady);
    assert_eq!(state(&world, "old"), NodeState::NodeDown);
}

#[tokio::test(start_paused = true)]
async fn hostname_belongs_to_first_claimant() {
    let world = World::new(&["w1", "w2", "w3"]);
    let term = start_term(&world.store);
    let has_conflict = |id: &str| world.get_node(id).status.unwrap().hostname_conflict;
    let _w1 = register(&term, "w1", "10.0.0.1", described_as("w1", "")).await.unwrap();
    // A node with a duplicate hostname can still join.
    let _w2 = register(&term, "w2", "10.0.0.2", described_as("W1", "")).await.unwrap();
    assert_eq!((has_conflict("w1"), has_conflict("w2")), (false, true));
    assert_eq!(state(&world, "w2"), NodeState::NodeReady);
    let _again = register(&term, "w1", "10.0.0.1", described_as("w1", "")).await.unwrap();
    assert!(!has_conflict("w1"), "owner should keep the hostname after reregistering");
    let _other = register(&term, "w1", "10.0.0.1", described_as("other", "")).await.unwrap();
    assert!(!has_conflict("w2"), "hostname should pass on after the owner is renamed");
    let _w3 = register(&term, "w3", "10.0.0.3", described_as("w1", "")).await.unwrap();
    assert!(has_conflict("w3"));
}

/// Returns a description with a data path address that differs from the node's source address.
fn with_separate_data_path(hostname: &str, listen: &str, data_path_addr: &str) -> NodeDescription {
    NodeDescription {
        listen_addr: format!("{listen}:2377"),
        ..described_as(hostname, data_path_addr)
    }
}

#[tokio::test(start_paused = true)]
async fn address_is_reserved_during_host_restart() {
    let world = World::new(&["w1", "w2", "new"]);
    let term = start_term(&world.store);
    let original = || with_separate_data_path("w1", "10.0.0.1", "10.9.0.1");
    let other = || with_separate_data_path("w2", "10.0.0.2", "10.9.0.1");
    let w1 = register(&term, "w1", "10.0.0.1", original()).await.unwrap();
    drop(w1);
    sleep_secs(16.0).await;
    assert_eq!(state(&world, "w1"), NodeState::NodeDown);
    let status = register(&term, "w2", "10.0.0.2", other()).await.err().unwrap();
    assert!(status.message().contains("10.9.0.1 is already used by node w1"), "{status}");
    assert!(status.message().ends_with("remove that node if it is permanently down"), "{status}");
    // The same host may rejoin as a new node.
    let new = register(&term, "new", "10.0.0.1", original()).await.unwrap();
    assert_eq!(state(&world, "new"), NodeState::NodeReady);
    drop(new);
    sleep_secs(16.0 * 60.0).await;
    register(&term, "w2", "10.0.0.2", other()).await.unwrap();
    assert_eq!(state(&world, "w2"), NodeState::NodeReady, "reservation should have expired");
}

#[tokio::test(start_paused = true)]
async fn rejoined_host_reclaims_hostname() {
    let world = World::new(&["old", "clone", "new"]);
    let term = start_term(&world.store);
    let has_conflict = |id: &str| world.get_node(id).has_hostname_conflict();
    let old = register(&term, "old", "10.0.0.1", described_as("w1", "10.0.0.1")).await.unwrap();
    drop(old);
    sleep_secs(10.0).await;
    let _clone =
        register(&term, "clone", "10.0.0.2", described_as("w1", "10.0.0.2")).await.unwrap();
    assert_eq!((has_conflict("old"), has_conflict("clone")), (false, true));
    let _new = register(&term, "new", "10.0.0.1", described_as("w1", "10.0.0.1")).await.unwrap();
    assert_eq!(
        (has_conflict("old"), has_conflict("clone"), has_conflict("new")),
        (true, true, false)
    );
}

#[tokio::test(start_paused = true)]
async fn renamed_node_does_not_inherit_hostname() {
    let world = World::new(&["w1", "w2"]);
    world.edit::<Node>("w2", |node| node.join_hostname = "w2".into());
    world.edit::<Cluster>("cluster", |cluster| {
        let hostname = "gone".to_owned();
        cluster.removed_nodes.push(RemovedNode { hostname, ..RemovedNode::default() });
    });
    let term = start_term(&world.store);
    let has_conflict = || world.get_node("w2").has_hostname_conflict();
    let _w1 = register(&term, "w1", "10.0.0.1", described_as("w1", "")).await.unwrap();
    let _w2 = register(&term, "w2", "10.0.0.2", described_as("w1", "")).await.unwrap();
    let _other = register(&term, "w1", "10.0.0.1", described_as("other", "")).await.unwrap();
    assert!(has_conflict(), "released hostname should not pass to a renamed node");
    let _removed = register(&term, "w2", "10.0.0.2", described_as("gone", "")).await.unwrap();
    assert!(has_conflict(), "hostname of a removed node should not be claimable");
    let _original = register(&term, "w2", "10.0.0.2", described_as("w2", "")).await.unwrap();
    assert!(!has_conflict());
}

#[tokio::test(start_paused = true)]
async fn lookalike_hostnames_are_conflicts() {
    let world = World::new(&["w1", "w2"]);
    let term = start_term(&world.store);
    let _w1 = register(&term, "w1", "10.0.0.1", described_as("host-1", "")).await.unwrap();
    for lookalike in ["host-1 ", "host-1.", "host-1\u{2063}", "w1"] {
        let _w2 = register(&term, "w2", "10.0.0.2", described_as(lookalike, "")).await.unwrap();
        assert!(world.get_node("w2").has_hostname_conflict(), "{lookalike:?}");
    }
    let _w2 = register(&term, "w2", "10.0.0.2", described_as("host-2.example", "")).await.unwrap();
    assert!(!world.get_node("w2").has_hostname_conflict());
}

#[tokio::test(start_paused = true)]
async fn rejects_duplicate_key_unless_same_host() {
    let world = World::new(&["w1", "w2", "new"]);
    let term = start_term(&world.store);
    let tunnel_keys = vec![TunnelKey { public_key: vec![7; 32], epoch: 1 }];
    let keyed = |hostname, addr| {
        let tunnel_keys = tunnel_keys.clone();
        NodeDescription { tunnel_keys, ..described_as(hostname, addr) }
    };
    register(&term, "w1", "10.0.0.1", keyed("w1", "10.0.0.1")).await.unwrap();
    // The daemon restarted and has not loaded its keys yet.
    let w1 = register(&term, "w1", "10.0.0.1", described_as("w1", "10.0.0.1")).await.unwrap();
    let status = register(&term, "w2", "10.0.0.2", keyed("w2", "10.0.0.2")).await.err().unwrap();
    assert!(status.message().contains("is already used by node w1 (w1)"), "{status}");
    let mut w2 = register(&term, "w2", "10.0.0.2", described_as("w2", "10.0.0.2")).await.unwrap();
    let session_id = w2.next().await.unwrap().unwrap().session_id;
    let beat = HeartbeatRequest {
        session_id,
        tunnel_keys: tunnel_keys.clone(),
        ..HeartbeatRequest::default()
    };
    let status = term.dispatcher.heartbeat(request_from("w2", beat)).await.err().unwrap();
    assert!(status.message().contains("is already used by node w1 (w1)"), "{status}");
    drop(w1);
    sleep_secs(2.0).await;
    let _new = register(&term, "new", "10.0.0.1", keyed("w1", "10.0.0.1")).await.unwrap();
    assert_eq!(world.get_node("new").description.unwrap().tunnel_keys, tunnel_keys);
}
