//! Tests for the orchestrator loop, with paused time.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, SystemTime};

use swarm_api::id::Id;
use swarm_api::time::UnixTime;
use swarm_api::volume::RETENTION_PERIOD;
use swarm_controller::Statuses;
use swarm_controller::clock::Clock;
use tokio_util::sync::CancellationToken;

use super::*;
use crate::orchestrate::clock_skew::ObservedTime;
use crate::{PassCache, compute_scoped_plan, run_with_clock};

/// Returns a clock that follows Tokio's time.
fn clock() -> Clock {
    let start = tokio::time::Instant::now();
    Clock::new(move || SystemTime::UNIX_EPOCH + Duration::from_secs(1000) + start.elapsed())
}

async fn wait_until(store: &Store, condition: impl Fn(&Store) -> bool) {
    for _ in 0..10_000 {
        if condition(store) {
            return;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    panic!("timed out waiting for condition");
}

#[tokio::test(start_paused = true)]
async fn assigns_task_in_commit_after_service_creation() {
    let world = World::new(&["a"]);
    let cancel = CancellationToken::new();
    let _guard = cancel.clone().drop_guard();
    let runner = tokio::spawn(run_with_clock(
        world.store.clone(),
        clock(),
        Statuses::default(),
        cancel.clone(),
    ));
    wait_until(&world.store, |s| {
        !s.view().get::<Node>(Id::new("a")).unwrap().attachments.is_empty()
    })
    .await;
    let version = world.store.view().version();
    let mut events = world.store.subscribe();
    let service = Service {
        id: "web".into(),
        spec: Some(ServiceSpec { task: Some(TaskSpec::default()), ..Default::default() }),
        ..Default::default()
    };
    let result = world.store.transact(UnixTime::EPOCH, |tx| tx.create(service.clone()));
    result.await.unwrap();
    events.next().await.unwrap();
    let second = events.next().await.unwrap();
    assert_eq!(second.version, version + 2);
    let task = second.changes.iter().find_map(|c| c.object::<Task>().cloned()).unwrap();
    assert_eq!(task.state(), TaskState::Assigned);
    cancel.cancel();
    runner.await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn restart_timer_fires_without_commits() {
    let world = World::new(&["a"]);
    world.create_service("web", 1, |_| {});
    let cancel = CancellationToken::new();
    let _guard = cancel.clone().drop_guard();
    tokio::spawn(run_with_clock(world.store.clone(), clock(), Statuses::default(), cancel.clone()));
    wait_until(&world.store, |s| s.view().count::<Task>() == 1).await;
    let first = world.tasks("web").remove(0);
    let start = tokio::time::Instant::now();
    let result = world.store.transact(UnixTime::EPOCH, |tx| {
        let mut task = tx.view().get::<Task>(first.id()).cloned().unwrap();
        task.status.as_mut().unwrap().set_state(TaskState::Failed);
        tx.update(task)
    });
    result.await.unwrap();
    let is_restarted = |s: &Store| {
        let view = s.view();
        view.all::<Task>().any(|t| t.id != first.id && t.desired_state() == TaskState::Running)
    };
    wait_until(&world.store, is_restarted).await;
    assert!((5000..5100).contains(&start.elapsed().as_millis()), "{:?}", start.elapsed());
}

/// Runs the orchestrator with a clock that is `offset_secs` ahead of the world's. Returns the
/// seconds until it lets another task than `old` run.
async fn seconds_until_replaced(world: &World, old: &Task, offset_secs: i64) -> u64 {
    let start = tokio::time::Instant::now();
    let base = UnixTime::from_nanos(world.now.as_nanos() + offset_secs * 1_000_000_000);
    let clock = Clock::new(move || (base + start.elapsed()).into());
    let cancel = CancellationToken::new();
    let _guard = cancel.clone().drop_guard();
    tokio::spawn(run_with_clock(world.store.clone(), clock, Statuses::default(), cancel));

    let is_replacement = |t: &Task| t.id != old.id && t.desired_state() == TaskState::Running;
    wait_until(&world.store, |store| store.view().all::<Task>().any(is_replacement)).await;
    start.elapsed().as_secs()
}

#[tokio::test(start_paused = true)]
async fn new_leader_waits_for_a_whole_lease_whatever_its_clock_shows() {
    for offset_secs in [3600, 10, -600] {
        let mut world = World::new(&["a", "b"]);
        world.create_service("db", 1, |spec| task_template(spec).singleton = true);
        world.converge();
        let old = world.active_tasks("db").remove(0);
        world.set_node_state(&old.node_id, NodeState::NodeDown);

        assert_eq!(seconds_until_replaced(&world, &old, offset_secs).await, 17, "{offset_secs}");
    }
}

#[tokio::test(start_paused = true)]
async fn backward_step_does_not_extend_the_wait_for_an_unkillable_task() {
    // After the smaller step, the clock passes the start of the wait again.
    for offset_secs in [-3600, -30] {
        let mut world = World::new(&["a"]);
        world.create_service("web", 1, |_| {});
        world.converge();
        let old = world.active_tasks("web").remove(0);

        // The old task was started before the time to which the clock returns, and never stops.
        world.now += 7200 * SECOND;
        world.set_image("web", "app:2");
        world.run_passes();
        let next = world.active_tasks("web").pop().unwrap();
        world.report_state(&next.id, TaskState::Ready);
        world.run_passes();

        assert_eq!(seconds_until_replaced(&world, &old, offset_secs).await, 70);
    }
}

#[test]
fn copy_that_is_retired_while_the_clock_is_behind_keeps_its_retention() {
    let world = World::new(&["a"]);
    let retained = vec![swarm_api::RetainedCopy::new("a".into(), 1, world.now)];
    world.create(swarm_api::Volume {
        id: "data".into(),
        annotations: annotations("data"),
        generation: 2,
        retained,
        ..Default::default()
    });

    let accepted = world.now + 2 * RETENTION_PERIOD;
    let result = world.store.transact(world.now, |tx| {
        let mut cache = PassCache::new(tx.view());
        let steady = world.now..world.now;
        cache.observed_time = Some(ObservedTime { steady, accepted, clock: Clock::system() });
        compute_scoped_plan(&cache, world.now, &mut String::new, &Scope::full()).apply(tx)
    });
    block_on(result).unwrap();

    let view = world.store.view();
    let copy = &view.get::<swarm_api::Volume>(Id::new("data")).unwrap().retained[0];
    assert_eq!(copy.expires_at, Some((accepted + RETENTION_PERIOD).into()));
}

#[tokio::test(start_paused = true)]
async fn idle_loop_neither_writes_nor_spins() {
    let world = World::new(&["a"]);
    world.create_service("web", 2, |_| {});
    let reads = Arc::new(AtomicI64::new(0));
    let counter = Arc::clone(&reads);
    let clock = Clock::new(move || {
        counter.fetch_add(1, Ordering::Relaxed);
        SystemTime::UNIX_EPOCH
    });
    let cancel = CancellationToken::new();
    let _guard = cancel.clone().drop_guard();
    tokio::spawn(run_with_clock(world.store.clone(), clock, Statuses::default(), cancel.clone()));
    wait_until(&world.store, |s| s.view().count::<Task>() == 2).await;
    let version = world.store.view().version();
    let before = reads.load(Ordering::Relaxed);
    tokio::time::sleep(Duration::from_secs(3600)).await;
    assert_eq!(world.store.view().version(), version);
    assert!(reads.load(Ordering::Relaxed) - before <= 10);
}

#[tokio::test(start_paused = true)]
async fn pending_task_is_retried_after_no_op_pass() {
    let world = World::new(&["a"]);
    let config = |text: &str| swarm_api::IpamConfig { subnet: text.into(), ..Default::default() };
    world.create_network("tiny", |spec| spec.ipam.push(config("192.168.9.0/29")));
    world.create_service("web", 5, |spec| on_network(spec, "tiny"));
    let cancel = CancellationToken::new();
    let _guard = cancel.clone().drop_guard();
    tokio::spawn(run_with_clock(world.store.clone(), clock(), Statuses::default(), cancel.clone()));
    let count = |s: &Store, state| {
        let view = s.view();
        view.all::<Task>().filter(|t| t.state() == state).count()
    };
    wait_until(&world.store, |s| count(s, TaskState::Pending) == 2).await;
    let start_task = world.store.transact(UnixTime::EPOCH, |tx| {
        let assigned = tx.view().all::<Task>().find(|t| t.state() == TaskState::Assigned);
        let mut task = assigned.cloned().unwrap();
        task.status.as_mut().unwrap().set_state(TaskState::Running);
        tx.update(task)
    });
    start_task.await.unwrap();
    // Let a pass run without writing any changes.
    tokio::time::sleep(Duration::from_secs(1)).await;
    let expand = world.store.transact(UnixTime::EPOCH, |tx| {
        let mut network = tx.view().get::<Network>(Id::new("tiny")).cloned().unwrap();
        network.spec.as_mut().unwrap().ipam.push(config("10.77.0.0/24"));
        tx.update(network)
    });
    expand.await.unwrap();
    wait_until(&world.store, |s| count(s, TaskState::Pending) == 0).await;
}

#[tokio::test(start_paused = true)]
async fn large_service_is_created_over_multiple_passes() {
    let world = World::new(&["a", "b"]);
    world.create_service("web", 11_000, |_| {});
    let cancel = CancellationToken::new();
    let _guard = cancel.clone().drop_guard();
    tokio::spawn(run_with_clock(world.store.clone(), clock(), Statuses::default(), cancel.clone()));
    wait_until(&world.store, |s| s.view().count::<Task>() == 11_000).await;
    let view = world.store.view();
    let slots: BTreeSet<u64> = view.all::<Task>().map(|t| t.slot).collect();
    assert_eq!(slots, (1..=11_000).collect());
    assert!(view.all::<Task>().all(|t| t.state() == TaskState::Assigned));
}
