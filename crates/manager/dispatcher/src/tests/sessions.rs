//! Session registration, messages, termination and liveness.

use std::sync::OnceLock;

use prost_types::Timestamp;
use swarm_api::id::Id;
use swarm_api::time::UnixTime;
use swarm_api::time::to_proto;
use swarm_api::{Cluster, ManagerStatus, NodeTlsInfo, RemovedNode, RootCa};

use super::*;

mod conflicts;

#[tokio::test(start_paused = true)]
async fn registration_returns_cluster_information() {
    let world = World::unversioned(&["a", "m"]);
    world.set_node_state("a", NodeState::NodeUnknown);
    world.edit::<Node>("m", |n| {
        let addr = "10.1.1.1:2377".to_owned();
        n.manager_status = Some(ManagerStatus { addr, ..Default::default() });
    });
    world.edit::<Cluster>("cluster", |c| {
        c.root_ca = Some(RootCa { certificate_pem: "root".into(), ..Default::default() });
        c.data_path_port = 4789;
    });
    let leader = start_dispatcher(&world.store);
    let description = NodeDescription {
        hostname: "host-a".into(),
        data_path_addr: "10.1.1.2".into(),
        ..Default::default()
    };
    let request = request_from(
        "a",
        SessionRequest { description: Some(description.clone()), ..SessionRequest::default() },
    );
    let mut messages = leader.dispatcher.session(request).await.unwrap().into_inner();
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
async fn idle_streams_retain_no_view() {
    let world = World::unversioned(&["a"]);
    let leader = start_dispatcher(&world.store);
    let mut agent = leader.open_session("a").await;
    let mut assignments = leader.assignments(&agent).await;
    assignments.next().await.unwrap().unwrap();

    world.set_node_label("a", "zone", "1");
    agent.messages.next().await.unwrap().unwrap();
    sleep_secs(0.1).await;
    let old_view = world.store.view();

    // This change wakes neither stream.
    world.create(swarm_api::Config { id: "unrelated".into(), ..Default::default() });
    sleep_secs(0.1).await;
    assert_eq!(old_view.strong_count(), 1);
}

#[tokio::test(start_paused = true)]
async fn registration_waits_for_a_permit_and_releases_it() {
    let world = World::unversioned(&["a"]);
    let leader = start_dispatcher(&world.store);
    let shared = &leader.dispatcher.shared;
    let limit = u32::try_from(MAX_CONCURRENT_REGISTRATIONS).unwrap();
    let permits = shared.registrations.acquire_many(limit).await.unwrap();
    let mut registration = Box::pin(leader.open_session("a"));
    assert!(tokio::time::timeout(Duration::from_secs(1), &mut registration).await.is_err());
    assert!(!shared.sessions.contains(Id::new("a")));
    drop(permits);
    let _agent = registration.await;
    assert_eq!(shared.registrations.available_permits(), MAX_CONCURRENT_REGISTRATIONS);
}

#[tokio::test(start_paused = true)]
async fn rejects_unknown_and_removed_nodes() {
    let world = World::unversioned(&["a"]);
    world.edit::<Cluster>("cluster", |c| {
        c.removed_nodes.push(RemovedNode { node_id: "a".into(), ..Default::default() });
    });
    let leader = start_dispatcher(&world.store);
    for request in [
        request_from("a", SessionRequest::default()),
        request_from("stranger", SessionRequest::default()),
        Request::new(SessionRequest::default()),
    ] {
        let status = leader.dispatcher.session(request).await.err().unwrap();
        assert_eq!(status.code(), Code::PermissionDenied);
    }
}

#[tokio::test(start_paused = true)]
async fn removed_node_receives_removal_error() {
    let world = World::unversioned(&["a"]);
    let leader = start_dispatcher(&world.store);
    let mut agent = leader.open_session("a").await;
    world.remove::<Node>("a");
    let last = agent.messages.next().await.unwrap().unwrap_err();
    assert_eq!(last.code(), Code::PermissionDenied);
    assert_eq!(last.message(), "node a was removed from the swarm");
    assert!(leader.heartbeat(&agent).await.is_err());
}

#[tokio::test(start_paused = true)]
async fn reregistration_closes_old_session_without_writes() {
    let mut world = World::unversioned(&["a"]);
    world.run_passes();
    let leader = start_dispatcher(&world.store);
    let mut old = leader.open_session("a").await;
    let version = world.store.view().version();
    let new = leader.open_session("a").await;
    assert_eq!(world.store.view().version(), version);
    assert_eq!(leader.heartbeat(&old).await.unwrap_err().message(), "session invalid");
    assert!(old.messages.next().await.unwrap().is_err());
    assert!(leader.heartbeat(&new).await.is_ok());
    assert_ne!(new.first_message.session_id, old.first_message.session_id);
}

#[tokio::test(start_paused = true)]
async fn node_is_down_after_four_missed_heartbeats() {
    let world = World::unversioned(&["a"]);
    let leader = start_dispatcher(&world.store);
    let agent = leader.open_session("a").await;
    for _ in 0..10 {
        sleep_secs(1.0).await;
        leader.heartbeat(&agent).await.unwrap();
    }
    sleep_secs(3.9).await;
    assert_eq!(node_state(&world, "a"), NodeState::NodeReady);
    sleep_secs(0.4).await;
    assert_eq!(node_state(&world, "a"), NodeState::NodeDown);
    assert_eq!(world.get_node("a").status.unwrap().message, "heartbeat failure");
    assert!(leader.heartbeat(&agent).await.is_err());
    leader.open_session("a").await;
    assert_eq!(node_state(&world, "a"), NodeState::NodeReady);
}

#[tokio::test(start_paused = true)]
async fn session_opens_before_node_is_marked_ready() {
    let world = World::unversioned(&["a"]);
    world.set_node_state("a", NodeState::NodeDown);
    let dispatcher_cell: Arc<OnceLock<Dispatcher>> = Arc::default();
    let had_session: Arc<Mutex<Vec<bool>>> = Arc::default();
    let (dispatcher, recorded, time) =
        (Arc::clone(&dispatcher_cell), Arc::clone(&had_session), clock());
    // Each store write reads the clock first, so this clock records whether the session exists at
    // the time of the write.
    let probe_clock = Clock::new(move || {
        let has_session = dispatcher.get().map(|d| d.shared.sessions.contains(Id::new("a")));
        recorded.lock().extend(has_session);
        time.system_time()
    });
    let leadership_lost = CancellationToken::new();
    let dispatcher = Dispatcher::with_managers(
        world.store.clone(),
        Managers::Standalone,
        probe_clock,
        leadership_lost.clone(),
    );
    let _guard = leadership_lost.drop_guard();
    dispatcher_cell.set(dispatcher.clone()).ok().unwrap();
    dispatcher.session(request_from("a", SessionRequest::default())).await.unwrap();
    assert_eq!(*had_session.lock(), [true]);
    assert_eq!(node_state(&world, "a"), NodeState::NodeReady);
    dispatcher.session(request_from("stranger", SessionRequest::default())).await.err().unwrap();
    assert!(
        !dispatcher.shared.sessions.contains(Id::new("stranger")),
        "failed registration should not leave a session"
    );
}

#[tokio::test(start_paused = true)]
async fn only_the_first_session_of_a_daemon_records_its_start() {
    let world = World::unversioned(&["a"]);
    let leader = start_dispatcher(&world.store);
    let started_at = || world.get_node("a").status.unwrap().daemon_started_at;

    let _agent = leader.open_session("a").await;
    assert_eq!(started_at(), None);

    let request = request_from("a", SessionRequest { is_first: true, ..SessionRequest::default() });
    let _session = leader.dispatcher.session(request).await.unwrap();
    assert!(started_at().is_some());
}

#[tokio::test(start_paused = true)]
async fn heartbeat_restores_ready_state() {
    let mut world = World::unversioned(&["a"]);
    world.run_passes();
    let leader = start_dispatcher(&world.store);
    let agent = leader.open_session("a").await;
    for initial in [NodeState::NodeDown, NodeState::NodeDisconnected] {
        world.set_node_state("a", initial);
        sleep_secs(1.0).await;
        leader.heartbeat(&agent).await.unwrap();
        assert_eq!(node_state(&world, "a"), NodeState::NodeReady);
        let since = world.get_node("a").status.unwrap().since;
        assert!(since.is_some(), "transition time should be recorded");
        let version = world.store.view().version();
        leader.heartbeat(&agent).await.unwrap();
        assert_eq!(
            world.store.view().version(),
            version,
            "heartbeat of a ready node should not commit"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn new_leader_grants_discovery_grace_period() {
    let world = World::unversioned(&["a", "b"]);
    let _term = start_dispatcher(&world.store);

    // All nodes are missing, which adds the time for a handover.
    sleep_secs(12.9).await;
    assert_eq!(node_state(&world, "a"), NodeState::NodeReady);
    sleep_secs(0.5).await;
    assert_eq!(node_state(&world, "a"), NodeState::NodeDown);

    // A node that is missing alone does not get that time.
    sleep_secs(swarm_orchestrator::EVICTION_PAUSE.as_secs_f64() * 2.0).await;
    world.add_node("late");
    sleep_secs(8.0).await;
    assert_eq!(
        node_state(&world, "late"),
        NodeState::NodeReady,
        "grace period should start when the node is added"
    );
    sleep_secs(2.5).await;
    assert_eq!(node_state(&world, "late"), NodeState::NodeDown);
}

#[tokio::test(start_paused = true)]
async fn restart_grace_applies_across_leader_change() {
    let world = World::unversioned(&["a"]);
    let leader = start_dispatcher(&world.store);
    let agent = leader.open_session("a").await;
    drop(agent);
    sleep_secs(0.9).await;
    assert_eq!(node_state(&world, "a"), NodeState::NodeReady);
    sleep_secs(0.2).await;
    assert_eq!(node_state(&world, "a"), NodeState::NodeDisconnected);
    sleep_secs(13.7).await;
    assert_eq!(
        node_state(&world, "a"),
        NodeState::NodeDisconnected,
        "node should not be down during the restart grace period"
    );
    sleep_secs(0.6).await;
    assert_eq!(node_state(&world, "a"), NodeState::NodeDown);
    world.set_node_state("a", NodeState::NodeDisconnected);
    drop(leader);
    let _next = start_dispatcher(&world.store);
    sleep_secs(14.8).await;
    assert_eq!(node_state(&world, "a"), NodeState::NodeDisconnected);
    sleep_secs(0.6).await;
    assert_eq!(node_state(&world, "a"), NodeState::NodeDown);
}

#[tokio::test(start_paused = true)]
async fn streams_close_when_leadership_is_lost() {
    let world = World::unversioned(&["a"]);
    let leader = start_dispatcher(&world.store);
    let mut agent = leader.open_session("a").await;
    let mut assignments = leader.assignments(&agent).await;
    assignments.next().await.unwrap().unwrap();
    drop(leader);
    assert!(agent.messages.next().await.unwrap().is_err());
    assert!(assignments.next().await.unwrap().is_err());
    assert!(assignments.next().await.is_none());
}

#[tokio::test(start_paused = true)]
async fn stuck_agent_does_not_block_shutdown() {
    let world = World::unversioned(&["a", "m"]);
    let leadership_lost = CancellationToken::new();
    let dispatcher = Dispatcher::with_managers(
        world.store.clone(),
        Managers::Standalone,
        clock(),
        leadership_lost.clone(),
    );
    let running = tokio::spawn(dispatcher.clone().run());
    let leader = TestDispatcher { dispatcher, _guard: leadership_lost.clone().drop_guard() };
    let agent = leader.open_session("a").await;
    for i in 0..20 {
        world.set_node_label("a", "n", &i.to_string());
        sleep_secs(0.01).await;
    }
    assert_eq!(
        agent.session_id, agent.first_message.session_id,
        "agent should still be connected without reading"
    );
    leadership_lost.cancel();
    let result = tokio::time::timeout(Duration::from_secs(1), running).await;
    result.expect("dispatcher should stop in time").unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn only_heartbeats_of_voters_outvote_the_clock_of_the_leader() {
    let world = World::unversioned(&["m1", "m2", "m3", "w1", "w2"]);
    let leader = start_dispatcher(&world.store);
    let voters = ["m1", "m2", "m3"].map(|id| world.get_node(id).id);
    let voters = voters.map(swarm_api::id::IdBuf::new);
    let time = leader.dispatcher.shared.clock.now() - Duration::from_secs(70 * 24 * 3600);

    let mut streams = Vec::new();
    for id in ["w1", "w2", "m2", "m3"] {
        assert!(leader.dispatcher.voters_with_better_clock(&voters).is_empty(), "before {id}");

        let request = request_from(id, SessionRequest::default());
        let mut messages = leader.dispatcher.session(request).await.unwrap().into_inner();
        let session_id = messages.next().await.unwrap().unwrap().session_id;
        streams.push(messages);

        let sent_at = Some(time.into());
        let request = HeartbeatRequest { session_id, sent_at, ..HeartbeatRequest::default() };
        leader.dispatcher.heartbeat(request_from(id, request)).await.unwrap();
    }
    assert_eq!(leader.dispatcher.voters_with_better_clock(&voters), &voters[1..]);
}

#[tokio::test(start_paused = true)]
async fn heartbeats_write_only_changed_certificates_and_skew() {
    let world = World::unversioned(&["a"]);
    let leader = start_dispatcher(&world.store);
    let request = request_from("a", SessionRequest::default());
    let mut messages = leader.dispatcher.session(request).await.unwrap().into_inner();
    let session_id = messages.next().await.unwrap().unwrap().session_id;
    let send_heartbeat = async |issuer: &str, skew_secs: i64| {
        // Writes are limited to one per second per session.
        tokio::time::advance(Duration::from_millis(1_100)).await;
        let now = leader.dispatcher.shared.clock.now();
        let request = HeartbeatRequest {
            session_id: session_id.clone(),
            sent_at: Some(UnixTime::from_nanos(now.as_nanos() + skew_secs * 1_000_000_000).into()),
            tls: Some(NodeTlsInfo { issuer: issuer.into(), ..NodeTlsInfo::default() }),
            tunnel_keys: vec![],
            ..HeartbeatRequest::default()
        };
        leader.dispatcher.heartbeat(request_from("a", request)).await.unwrap();
        let node = world.get_node("a");
        (node.description.unwrap().tls.unwrap().issuer, node.status.unwrap().clock_skew_ms / 1_000)
    };
    assert_eq!(send_heartbeat("old", 0).await, ("old".into(), 0));
    let version = world.store.view().version();
    assert_eq!(send_heartbeat("old", 1).await, ("old".into(), 0));
    assert_eq!(world.store.view().version(), version, "unchanged heartbeat should not commit");
    assert_eq!(send_heartbeat("new", 0).await, ("new".into(), 0));
    let (_, skew) = send_heartbeat("new", 7_200).await;
    assert!((7_190..=7_200).contains(&skew), "{skew}");
    assert_eq!(send_heartbeat("new", 0).await, ("new".into(), 0));
    // A node may report an impossible timestamp.
    let sent_at = Some(Timestamp { seconds: i64::MIN, nanos: 0 });
    let session_id = session_id.clone();
    let request = HeartbeatRequest { session_id, sent_at, ..HeartbeatRequest::default() };
    leader.dispatcher.heartbeat(request_from("a", request)).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn heartbeat_updates_host_routes_and_mtu() {
    let world = World::unversioned(&["a"]);
    let leader = start_dispatcher(&world.store);
    let description = NodeDescription {
        hostname: "a".into(),
        host_routes: vec!["10.0.3.0/24".into(), "0.0.0.0/0".into()],
        data_path_mtu: 1500,
        ..NodeDescription::default()
    };
    let request = request_from(
        "a",
        SessionRequest { description: Some(description.clone()), ..SessionRequest::default() },
    );
    let mut messages = leader.dispatcher.session(request).await.unwrap().into_inner();
    let session_id = messages.next().await.unwrap().unwrap().session_id;
    let stored = || {
        let description = world.get_node("a").description.unwrap();
        (description.host_routes, description.data_path_mtu)
    };
    assert_eq!(stored(), (vec!["10.0.3.0/24".to_owned()], 1500));
    let send_heartbeat = async |description| {
        tokio::time::advance(Duration::from_millis(1_100)).await;
        let session_id = session_id.clone();
        let request = HeartbeatRequest { session_id, description, ..HeartbeatRequest::default() };
        leader.dispatcher.heartbeat(request_from("a", request)).await.unwrap();
    };
    let host_routes = ["10.0.3.0/24", "10.7.0.0/16"].map(str::to_owned).to_vec();
    send_heartbeat(Some(NodeDescription { host_routes, data_path_mtu: 1400, ..description })).await;
    let changed = (vec!["10.0.3.0/24".to_owned(), "10.7.0.0/16".to_owned()], 1400);
    assert_eq!(stored(), changed);
    send_heartbeat(None).await;
    assert_eq!(stored(), changed, "omitted description should keep the stored values");
}

#[tokio::test(start_paused = true)]
async fn singleton_lease_shortens_heartbeat_period() {
    let mut world = World::unversioned(&["a", "b"]);
    world.create_service("db", 1, |s| s.task.as_mut().unwrap().singleton = true);
    world.converge();
    world.edit::<Cluster>("cluster", |c| {
        c.spec.as_mut().unwrap().heartbeat_period = Some(to_proto(Duration::from_secs(60)));
    });
    let leader = start_dispatcher(&world.store);
    let lease_holder = world.active_tasks("db").remove(0).node_id;
    for node in ["a", "b"] {
        let agent = leader.open_session(node).await;
        let session_id = agent.session_id.clone();
        let request =
            request_from(node, HeartbeatRequest { session_id, ..HeartbeatRequest::default() });
        let response = leader.dispatcher.heartbeat(request).await.unwrap().into_inner();
        let seconds = if node == lease_holder { 5 } else { 60 };
        assert_eq!(response.period.unwrap().seconds, seconds, "{node}");
    }
}

#[tokio::test(start_paused = true)]
async fn upgraded_node_is_not_down_before_the_restart_deadline() {
    let world = World::unversioned(&["a", "b"]);
    let upgrade = swarm_api::ClusterUpgrade {
        installs: vec![swarm_api::NodeInstall { node_id: "a".into(), ..Default::default() }],
        restart_deadline: Some((world.now + Duration::from_secs(100)).into()),
        ..Default::default()
    };
    world.edit::<Cluster>("cluster", |cluster| cluster.upgrade = Some(upgrade.clone()));

    let leader = start_dispatcher(&world.store);
    drop(leader.open_session("a").await);
    drop(leader.open_session("b").await);
    sleep_secs(95.0).await;
    assert_eq!(node_state(&world, "a"), NodeState::NodeDisconnected);
    assert_eq!(node_state(&world, "b"), NodeState::NodeDown);

    sleep_secs(10.0).await;
    assert_eq!(node_state(&world, "a"), NodeState::NodeDown);
}
