//! Clones, reverted disks, and the events that resemble them.

use swarm_api::{Machine, Volume, VolumeCondition};
use swarm_orchestrator::testing::{task_template, with_volume};
use swarm_problem::node::NODE_CLONED;
use swarm_rpc::ErrorReason;
use tonic::transport::server::TcpConnectInfo;

use super::*;

/// A machine that claims to be node `a`.
#[derive(Clone, Copy)]
struct Host {
    advertised: &'static str,
    source: &'static str,
    boot_id: &'static str,
    stamp: u64,
}

const ORIGINAL: Host =
    Host { advertised: "10.0.0.1", source: "10.0.0.1", boot_id: "first", stamp: 10 };
const REBOOTED: Host = Host { boot_id: "second", ..ORIGINAL };
const COPY: Host = Host { advertised: "10.0.0.2", source: "10.0.0.2", ..REBOOTED };

async fn register(leader: &TestDispatcher, host: Host) -> Result<Agent, Status> {
    let description = NodeDescription {
        hostname: "a".into(),
        listen_addr: format!("{}:2377", host.advertised),
        ..NodeDescription::default()
    };
    let request = SessionRequest {
        description: Some(description),
        machine: Some(Machine { boot_id: host.boot_id.into(), disk_stamp: host.stamp }),
        ..SessionRequest::default()
    };
    let mut request = request_from("a", request);
    let remote_addr = Some(format!("{}:40000", host.source).parse().unwrap());
    request.extensions_mut().insert(TcpConnectInfo { local_addr: None, remote_addr });

    let mut messages = leader.dispatcher.session(request).await?.into_inner();
    let first_message = messages.next().await.unwrap()?;
    let session_id = first_message.session_id.clone();
    Ok(Agent { node_id: "a".into(), session_id, first_message, messages })
}

async fn report_stamp(leader: &TestDispatcher, agent: &Agent, disk_stamp: u64) {
    let session_id = agent.session_id.clone();
    let heartbeat = HeartbeatRequest { session_id, disk_stamp, ..HeartbeatRequest::default() };
    leader.dispatcher.heartbeat(request_from("a", heartbeat)).await.unwrap();
}

fn assert_clone(result: Result<Agent, Status>) {
    let status = result.err().expect("the clone should be rejected");
    assert_eq!(ErrorReason::from_status(&status), ErrorReason::NodeCloned, "{status:?}");
    for part in ["10.0.0.1", "10.0.0.2", "swarmctl cluster leave"] {
        assert!(status.message().contains(part), "{status:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn running_node_keeps_its_session() {
    let with_memory = Host { source: COPY.source, ..ORIGINAL };
    for clone in [COPY, with_memory] {
        let world = World::unversioned(&["a"]);
        let leader = start_dispatcher(&world.store);
        let original = register(&leader, ORIGINAL).await.unwrap();

        let heartbeats = async {
            for _ in 0..5 {
                sleep_secs(1.0).await;
                leader.heartbeat(&original).await.unwrap();
            }
        };
        let (result, ()) = tokio::join!(register(&leader, clone), heartbeats);
        assert_clone(result);

        let problems = leader.dispatcher.node_problems(&world.store.view()).problems;
        assert!(problems.iter().any(|problem| problem.code == NODE_CLONED.code));
    }
}

#[tokio::test(start_paused = true)]
async fn delayed_request_is_neither_a_revert_nor_evidence_of_a_clone() {
    let world = World::unversioned(&["a"]);
    let leader = start_dispatcher(&world.store);
    let agent = register(&leader, ORIGINAL).await.unwrap();
    report_stamp(&leader, &agent, 11).await;

    let heartbeats = async {
        for _ in 0..3 {
            sleep_secs(1.0).await;
            report_stamp(&leader, &agent, 11).await;
        }
    };
    let (delayed, ()) = tokio::join!(register(&leader, ORIGINAL), heartbeats);
    assert_eq!(delayed.err().unwrap().code(), Code::Unavailable);

    let rerouted = Host { source: COPY.source, stamp: 11, ..ORIGINAL };
    register(&leader, rerouted).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn new_leader_rejects_older_copy_of_absent_node() {
    let world = World::unversioned(&["a"]);
    let leader = start_dispatcher(&world.store);
    let original = register(&leader, ORIGINAL).await.unwrap();
    report_stamp(&leader, &original, 11).await;
    drop(leader);

    let leader = start_dispatcher(&world.store);
    sleep_secs(60.0).await;
    assert_clone(register(&leader, COPY).await);
}

#[tokio::test(start_paused = true)]
async fn accepts_restart_reboot_and_new_path() {
    let renumbered = Host { boot_id: ORIGINAL.boot_id, ..COPY };
    let rerouted = Host { source: COPY.source, ..ORIGINAL };
    for host in [ORIGINAL, REBOOTED, renumbered, rerouted] {
        let world = World::unversioned(&["a"]);
        let leader = start_dispatcher(&world.store);
        let _previous = register(&leader, ORIGINAL).await.unwrap();
        sleep_secs(2.0).await;

        let since = world.get_node("a").status.unwrap().since;
        let _next = register(&leader, host).await.unwrap();
        assert_eq!(world.get_node("a").status.unwrap().since, since, "should never be down");
    }
}

#[tokio::test(start_paused = true)]
async fn moved_node_waits_for_its_lease_if_the_next_leader_is_ahead() {
    let mut world = World::unversioned(&["a"]);
    world.create_service("db", 1, |spec| task_template(spec).singleton = true);
    world.converge();
    register(&start_dispatcher(&world.store), ORIGINAL).await.unwrap();

    // The previous leader marks the node down, by a clock that is behind that of the next one.
    world.now = world.now - std::time::Duration::from_secs(600);
    world.set_node_state("a", NodeState::NodeDown);
    let leader = start_dispatcher(&world.store);

    sleep_secs(16.0).await;
    assert_eq!(register(&leader, COPY).await.err().unwrap().code(), Code::Unavailable);
    sleep_secs(2.0).await;
    register(&leader, COPY).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn moved_node_waits_for_its_lease() {
    let mut world = World::unversioned(&["a"]);
    world.create_service("db", 1, |spec| task_template(spec).singleton = true);
    world.converge();
    let leader = start_dispatcher(&world.store);
    let _silent = register(&leader, ORIGINAL).await.unwrap();

    sleep_secs(15.0).await;
    assert_eq!(register(&leader, COPY).await.err().unwrap().code(), Code::Unavailable);
    sleep_secs(7.0).await;
    register(&leader, COPY).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn reverted_disk_takes_volumes_out_of_use() {
    for (stamp, is_reverted) in [(12, false), (11, true), (0, true)] {
        let mut world = World::unversioned(&["a"]);
        world.create_service("db", 1, with_volume);
        world.converge();
        let volume = |world: &World| world.store.view().all::<Volume>().next().cloned().unwrap();
        world.edit::<Volume>(&volume(&world).id, |v| v.set_condition(VolumeCondition::Present));

        let leader = start_dispatcher(&world.store);
        let original = register(&leader, ORIGINAL).await.unwrap();
        report_stamp(&leader, &original, 11).await;
        let version = world.store.view().version();
        report_stamp(&leader, &original, 12).await;
        assert_eq!(world.store.view().version(), version, "only the first increase is stored");

        register(&leader, Host { stamp, ..REBOOTED }).await.unwrap();
        assert_eq!(volume(&world).is_reverted(), is_reverted);
        assert_eq!(world.active_tasks("db").is_empty(), is_reverted);
    }
}

#[tokio::test(start_paused = true)]
async fn registrations_of_one_node_do_not_delay_another() {
    let world = World::unversioned(&["a", "b"]);
    let leader = start_dispatcher(&world.store);
    let _original = register(&leader, ORIGINAL).await.unwrap();

    // Each of these waits for a heartbeat of the original.
    let flood = futures::future::join_all((0..500).map(|_| register(&leader, COPY)));
    let other = async {
        sleep_secs(0.1).await;
        let request = request_from("b", SessionRequest::default());
        tokio::time::timeout(Duration::from_secs(1), leader.dispatcher.session(request)).await
    };
    tokio::select! {
        _ = flood => panic!("the flood should outlast the other registration"),
        result = other => assert!(matches!(result, Ok(Ok(_)))),
    }
}
