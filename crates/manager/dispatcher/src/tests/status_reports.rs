//! Acceptance and rejection of task status reports.

use prost::Message;
use swarm_api::id::Id;
use swarm_api::time::UnixTime;
use swarm_api::{ContainerStatus, PortConfig};
use swarm_orchestrator::testing::on_network;
use swarm_rpc::{GetUsageRequest, TaskUsage, UsageSample};

use super::*;

fn get_task(world: &World, id: &str) -> Task {
    world.store.view().get::<Task>(Id::new(id)).cloned().unwrap()
}

/// Creates two nodes with one task each.
fn world_with_two_tasks() -> World {
    let mut world = World::unversioned(&["a", "b"]);
    world.create_service("web", 2, |_| {});
    world.run_passes();
    world
}

#[tokio::test(start_paused = true)]
async fn states_advance_monotonically_with_leader_timestamps() {
    let world = world_with_two_tasks();
    let leader = start_dispatcher(&world.store);
    let agent = leader.open_session("a").await;
    sleep_secs(2.0).await;
    leader.heartbeat(&agent).await.unwrap();
    leader.report_states(&agent, &[("t0001", TaskState::Running)]).await.unwrap();
    let running = get_task(&world, "t0001");
    assert_eq!(running.state(), TaskState::Running);
    let timestamp = UnixTime::from(running.status.unwrap().timestamp.unwrap()).as_nanos();
    assert!((timestamp - 1_002_000_000_000).abs() < 100_000_000, "{timestamp}");
    assert_eq!(
        running.running_since.as_ref().map(UnixTime::from),
        Some(UnixTime::from_nanos(timestamp))
    );
    assert_eq!(running.start_after, None, "task should have no start delay");
    let version = world.store.view().version();
    leader.report_states(&agent, &[("t0001", TaskState::Starting)]).await.unwrap();
    leader.report_states(&agent, &[("t0001", TaskState::Running)]).await.unwrap();
    leader.report_states(&agent, &[("gone", TaskState::Running)]).await.unwrap();
    assert_eq!(world.store.view().version(), version, "stale reports should not commit");
    leader.report_states(&agent, &[("t0001", TaskState::Failed)]).await.unwrap();
    leader.report_states(&agent, &[("t0001", TaskState::Rejected)]).await.unwrap();
    assert_eq!(
        get_task(&world, "t0001").state(),
        TaskState::Failed,
        "terminal state should be final"
    );
}

#[tokio::test(start_paused = true)]
async fn rejects_status_for_foreign_tasks() {
    let world = world_with_two_tasks();
    let leader = start_dispatcher(&world.store);
    let agent = leader.open_session("b").await;
    let reports = [("t0001", TaskState::Running), ("t0002", TaskState::Running)];
    let rejected = leader.report_states(&agent, &reports).await.unwrap();
    assert_eq!(rejected.len(), 1);
    assert_eq!(rejected[0].reason, "task t0001 is not assigned to node b");
    assert_eq!(get_task(&world, "t0001").state(), TaskState::Assigned);
    assert_eq!(
        get_task(&world, "t0002").state(),
        TaskState::Running,
        "status of the node's own task should be accepted"
    );
}

#[tokio::test(start_paused = true)]
async fn truncates_oversized_status_fields() {
    let mut world = World::unversioned(&["a"]);
    world.create_service("web", 2, |_| {});
    world.run_passes();
    let leader = start_dispatcher(&world.store);
    let agent = leader.open_session("a").await;
    let (err, message) = ("x".repeat(3 << 20), "y".repeat(3 << 20));
    let container = Some(ContainerStatus { hostname: "z".repeat(1 << 20), ..Default::default() });
    let host_ports = vec![PortConfig::default(); 10_000];
    let oversized = TaskStatus {
        state: TaskState::Failed.into(),
        err,
        message,
        container,
        host_ports,
        connected_networks: vec!["n".into(); 10_000],
        ..TaskStatus::default()
    };
    let update = |id: &str, status| TaskStatusUpdate { task_id: id.into(), status: Some(status) };
    let valid = TaskStatus { state: TaskState::Running.into(), ..TaskStatus::default() };
    let updates = vec![update("t0001", oversized), update("t0002", valid)];
    assert!(leader.send_updates(&agent, updates).await.unwrap().is_empty());
    assert_eq!(get_task(&world, "t0001").state(), TaskState::Failed);
    assert!(get_task(&world, "t0001").status.unwrap().encoded_len() < 4096);
    assert_eq!(get_task(&world, "t0002").state(), TaskState::Running);
}

#[tokio::test(start_paused = true)]
async fn ignores_usage_of_foreign_tasks() {
    let world = world_with_two_tasks();
    let leader = start_dispatcher(&world.store);
    let agent = leader.open_session("b").await;
    let usage = |id: &str| TaskUsage { task_id: id.into(), ..TaskUsage::default() };
    let request = HeartbeatRequest {
        session_id: agent.session_id.clone(),
        usage: Some(UsageSample::default()),
        tasks: vec![usage("t0001"), usage("t0002"), usage("unknown")],
        ..HeartbeatRequest::default()
    };
    leader.dispatcher.heartbeat(request_from("b", request)).await.unwrap();
    let request = GetUsageRequest { include_tasks: true };
    let reported = leader.dispatcher.usage().query(&request).tasks;
    assert_eq!(reported.iter().map(|task| task.id.as_str()).collect::<Vec<_>>(), ["t0002"]);
}

#[tokio::test(start_paused = true)]
async fn batches_concurrent_reports_into_one_commit() {
    let world = world_with_two_tasks();
    let leader = start_dispatcher(&world.store);
    let (a, b) = (leader.open_session("a").await, leader.open_session("b").await);
    let version = world.store.view().version();
    let (first, second) = tokio::join!(
        leader.report_states(&a, &[("t0001", TaskState::Accepted), ("t0001", TaskState::Running)]),
        leader.report_states(&b, &[("t0002", TaskState::Running)]),
    );
    first.unwrap();
    second.unwrap();
    assert_eq!(world.store.view().version(), version + 1);
    assert_eq!(get_task(&world, "t0001").state(), TaskState::Running);
}

#[tokio::test(start_paused = true)]
async fn idle_leader_commits_report_without_a_timer() {
    let world = world_with_two_tasks();
    let leader = start_dispatcher(&world.store);
    let agent = leader.open_session("a").await;
    let start = tokio::time::Instant::now();
    leader.report_states(&agent, &[("t0001", TaskState::Preparing)]).await.unwrap();
    assert!(start.elapsed().is_zero());
    leader.report_states(&agent, &[("t0001", TaskState::Running)]).await.unwrap();
    assert!(!start.elapsed().is_zero(), "the next report should wait for others");
}

#[tokio::test(start_paused = true)]
async fn splits_large_report_across_commits() {
    let mut world = World::unversioned(&["a"]);
    let text = "x".repeat(16 << 10);
    world.create_service("web", 300, |s| {
        let container = swarm_orchestrator::testing::task_template(s).container.as_mut().unwrap();
        container.labels.insert("long".into(), text.clone());
    });
    world.run_passes();
    let leader = start_dispatcher(&world.store);
    let agent = leader.open_session("a").await;
    let ids: Vec<String> = world.tasks("web").into_iter().map(|t| t.id).collect();
    let reports: Vec<(&str, TaskState)> =
        ids.iter().map(|id| (id.as_str(), TaskState::Running)).collect();
    let version = world.store.view().version();
    leader.report_states(&agent, &reports).await.unwrap();
    assert_eq!(world.running_count("web"), 300);
    assert!(world.store.view().version() > version + 1, "report should need multiple commits");
}

#[tokio::test(start_paused = true)]
async fn flood_of_one_node_does_not_delay_the_reports_of_another() {
    let mut world = World::unversioned(&["a", "b"]);
    world.create_service("web", 2, |s| {
        let container = swarm_orchestrator::testing::task_template(s).container.as_mut().unwrap();
        container.labels.insert("long".into(), "x".repeat(64 << 10));
    });
    world.run_passes();
    let leader = start_dispatcher(&world.store);
    let flooder = leader.open_session("a").await;
    let victim = leader.open_session("b").await;

    // Each update differs from the one before it, and so would rewrite the large task.
    let report = |number: usize| {
        let update = |index| {
            let message = format!("{number} {index}");
            let status =
                TaskStatus { state: TaskState::Running.into(), message, ..TaskStatus::default() };
            TaskStatusUpdate { task_id: "t0001".into(), status: Some(status) }
        };
        leader.send_updates(&flooder, (0..300).map(update).collect())
    };
    let flood = futures::future::join_all((0..300).map(report));

    let version = world.store.view().version();
    let commits_before_reply = async {
        leader.report_states(&victim, &[("t0002", TaskState::Running)]).await.unwrap();
        world.store.view().version() - version
    };
    let (_, commits) = tokio::join!(flood, commits_before_reply);
    assert!(commits <= 2, "the report waited for {commits} commits");
}

#[tokio::test(start_paused = true)]
async fn rejects_report_from_stale_session() {
    let world = world_with_two_tasks();
    let leader = start_dispatcher(&world.store);
    let old = leader.open_session("a").await;
    let _new = leader.open_session("a").await;
    let status = leader.report_states(&old, &[("t0001", TaskState::Running)]).await.unwrap_err();
    assert_eq!(status.message(), "session invalid");
}

#[tokio::test(start_paused = true)]
async fn node_reports_address_once_and_only_in_per_node_network() {
    let mut world = World::unversioned(&["a"]);
    world.create_network("app", |_| {});
    world.create_network("lan", |s| (s.driver, s.config_from) = ("macvlan".into(), "base".into()));
    world.create_service("web", 1, |spec| {
        on_network(spec, "app");
        on_network(spec, "lan");
    });
    world.run_passes();
    let allocated = get_task(&world, "t0001").networks[0].address.clone();
    let leader = start_dispatcher(&world.store);
    let agent = leader.open_session("a").await;
    for (reported, expected) in
        [("127.0.0.1", ""), ("x", ""), ("192.0.2.9", "192.0.2.9"), ("192.0.2.8", "192.0.2.9")]
    {
        let status = TaskStatus {
            state: TaskState::Running.into(),
            allocated_addresses: ["app", "lan"].map(|id| (id.into(), reported.into())).into(),
            ..TaskStatus::default()
        };
        let update = TaskStatusUpdate { task_id: "t0001".into(), status: Some(status) };
        leader.send_updates(&agent, vec![update]).await.unwrap();
        let networks = get_task(&world, "t0001").networks;
        assert_eq!([&*networks[0].address, &*networks[1].address], [&*allocated, expected]);
    }
}

#[tokio::test(start_paused = true)]
async fn node_cannot_grow_a_task_by_repeating_its_network() {
    let mut world = World::unversioned(&["a"]);
    world.create_network("app", |_| {});
    world.create_service("web", 1, |spec| on_network(spec, "app"));
    world.run_passes();
    let leader = start_dispatcher(&world.store);
    let agent = leader.open_session("a").await;

    let status = TaskStatus {
        state: TaskState::Running.into(),
        connected_networks: vec!["app".into(); 10_000],
        ..TaskStatus::default()
    };
    let update = TaskStatusUpdate { task_id: "t0001".into(), status: Some(status) };
    leader.send_updates(&agent, vec![update]).await.unwrap();

    let stored = get_task(&world, "t0001").status.unwrap().connected_networks;
    assert_eq!(stored.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn limits_the_rate_of_reports_that_advance_no_task() {
    let world = world_with_two_tasks();
    let leader = start_dispatcher(&world.store);
    let agent = leader.open_session("a").await;
    let report = async |state: TaskState| {
        let start = tokio::time::Instant::now();
        leader.heartbeat(&agent).await.unwrap();
        leader.report_states(&agent, &[("t0001", state)]).await.unwrap();
        start.elapsed()
    };

    let mut total = Duration::ZERO;
    for _ in 0..REPEATED_STATUS_RATE.burst + 200 {
        total += report(TaskState::Running).await;
    }

    assert!(total >= REPEATED_STATUS_RATE.interval * 190, "{total:?}");
    assert!(report(TaskState::Failed).await < REPEATED_STATUS_RATE.interval / 2);
}
