//! A dispatcher that is restarted after panics.

use std::sync::atomic::{AtomicBool, Ordering};

use swarm_controller::{Statuses, Supervisor};

use super::*;

/// Returns a clock that panics once each time that `is_armed` is set.
fn panicking_clock(is_armed: Arc<AtomicBool>) -> Clock {
    let clock = clock();
    Clock::new(move || {
        assert!(!is_armed.swap(false, Ordering::Relaxed), "poisoned");
        clock.system_time()
    })
}

fn start_supervised(world: &World, dispatcher_clock: Clock, statuses: &Statuses) -> TestDispatcher {
    let stop = CancellationToken::new();
    let store = world.store.clone();
    let dispatcher =
        Dispatcher::with_managers(store, Managers::Standalone, dispatcher_clock, stop.clone());
    let leader =
        TestDispatcher { dispatcher: dispatcher.clone(), _guard: stop.clone().drop_guard() };

    let supervisor = Supervisor::new("dispatcher", statuses, clock());
    tokio::spawn(async move { supervisor.run(&stop, || dispatcher.clone().run()).await });
    leader
}

#[tokio::test(start_paused = true)]
async fn repeated_panics_are_reported_and_mark_no_node_down() {
    let mut world = World::unversioned(&["a"]);
    world.create_service("web", 1, |_| {});
    world.run_passes();
    let task = world.tasks("web").remove(0);
    let report = [(task.id.as_str(), TaskState::Running)];

    let is_armed = Arc::new(AtomicBool::new(false));
    let statuses = Statuses::default();
    let leader = start_supervised(&world, panicking_clock(Arc::clone(&is_armed)), &statuses);
    let mut agent = leader.open_session("a").await;

    for panics in 1..=6 {
        // Writing the report reads the clock.
        is_armed.store(true, Ordering::Relaxed);
        let error = leader.report_states(&agent, &report).await.unwrap_err();
        assert_eq!(error.code(), Code::Unavailable);

        sleep_secs(0.5).await;
        assert_eq!(statuses.list()[0].failing[0].count, panics);
        assert!(leader.heartbeat(&agent).await.is_err(), "the session should be closed");

        // Sessions and heartbeats are served during the longest backoff, and after the restart.
        agent = leader.open_session("a").await;
        for _ in 0..35 {
            sleep_secs(1.0).await;
            assert_eq!(node_state(&world, "a"), NodeState::NodeReady);
            leader.heartbeat(&agent).await.unwrap();
        }
    }

    leader.report_states(&agent, &report).await.unwrap();
    assert_eq!(world.tasks("web")[0].state(), TaskState::Running);
}

#[tokio::test(start_paused = true)]
async fn queued_report_fails_when_the_term_ends() {
    let mut world = World::unversioned(&["a"]);
    world.create_service("web", 1, |_| {});
    world.run_passes();
    let task = world.tasks("web").remove(0);
    let report = [(task.id.as_str(), TaskState::Running)];

    // As after a panic, the dispatcher is not running, so the report stays in the queue.
    let stop = CancellationToken::new();
    let store = world.store.clone();
    let dispatcher = Dispatcher::with_managers(store, Managers::Standalone, clock(), stop.clone());
    let leader = TestDispatcher { dispatcher, _guard: stop.clone().drop_guard() };
    let agent = leader.open_session("a").await;

    let end_term = async {
        sleep_secs(1.0).await;
        stop.cancel();
    };
    let send = tokio::time::timeout(Duration::from_secs(60), leader.report_states(&agent, &report));
    let (result, ()) = tokio::join!(send, end_term);

    assert_eq!(result.expect("the report should end").unwrap_err().code(), Code::Unavailable);
}
