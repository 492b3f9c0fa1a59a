//! Tests for the orchestrator loop with passes that panic, with paused time.

use std::time::{Duration, SystemTime};

use swarm_api::id::Id;
use swarm_api::time::UnixTime;
use swarm_controller::clock::Clock;
use swarm_controller::{Failure, Statuses};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::*;
use crate::runner::{Planner, plan_with_random_ids, run_with_planner};
use crate::{OrchestratorError, PassCache};

/// Longer than the maximum backoff and the time after which a restarted orchestrator has recovered.
const RECOVERY: Duration = Duration::from_secs(100);

struct Orchestrator {
    statuses: Statuses,
    task: AbortOnDropHandle<Result<(), OrchestratorError>>,
}

impl Orchestrator {
    fn start(world: &World, planner: Planner) -> Self {
        let start = Instant::now();
        let clock = Clock::new(move || SystemTime::UNIX_EPOCH + 1000 * SECOND + start.elapsed());
        let statuses = Statuses::default();
        let cancel = CancellationToken::new();

        let run = run_with_planner(world.store.clone(), clock, statuses.clone(), cancel, planner);
        Self { statuses, task: AbortOnDropHandle::new(tokio::spawn(run)) }
    }

    fn failures(&self) -> Vec<Failure> {
        assert!(!self.task.is_finished());
        self.statuses.list().remove(0).failing
    }
}

/// Returns whether the service `bad` exists and has its initial spec.
fn is_poisoned(cache: &PassCache) -> bool {
    cache.view().get::<Service>(Id::new("bad")).is_some_and(|service| service.spec_version == 1)
}

/// Panics in the passes that reconcile the poisoned service, and damages the cache as a panic in
/// the scheduler would.
fn panic_for_poisoned_service(cache: &PassCache, now: UnixTime, scope: &Scope) -> Plan {
    let plan = plan_with_random_ids(cache, now, scope);
    if is_poisoned(cache) && plan.wakeup_times.contains_key(Id::<Service>::new("bad")) {
        drop(cache.take_scheduler_view());
        panic!("poisoned");
    }
    plan
}

/// Panics in every pass while the poisoned service exists.
fn panic_for_any_scope(cache: &PassCache, now: UnixTime, scope: &Scope) -> Plan {
    assert!(!is_poisoned(cache), "poisoned");
    plan_with_random_ids(cache, now, scope)
}

fn assigned_tasks(world: &World, service: &str) -> usize {
    world.tasks(service).iter().filter(|task| task.state() == TaskState::Assigned).count()
}

#[tokio::test(start_paused = true)]
async fn poisoned_service_is_skipped_and_reported_until_it_is_updated() {
    let world = World::new(&["a"]);
    world.create_service("bad", 1, |_| {});
    world.create_service("web", 2, |_| {});
    let orchestrator = Orchestrator::start(&world, panic_for_poisoned_service);

    sleep(SECOND / 2).await;
    assert_eq!(assigned_tasks(&world, "web"), 2);
    assert!(world.tasks("bad").is_empty());

    // A new node causes a pass over all services, which must not shorten the backoff.
    world.add_node("b");
    world.create_service("later", 1, |_| {});
    sleep(10 * SECOND).await;
    assert_eq!(assigned_tasks(&world, "later"), 1);

    // The trials ran after 0, 1, 3 and 7 seconds.
    let [failure] = orchestrator.failures().try_into().unwrap();
    assert_eq!(failure.key, "service/bad");
    assert_eq!(failure.cause, "panicked: poisoned");
    assert_eq!(failure.count, 4);

    world.set_image("bad", "app:2");
    sleep(RECOVERY).await;
    assert_eq!(assigned_tasks(&world, "bad"), 1);
    assert_eq!(orchestrator.failures(), []);
}

#[tokio::test(start_paused = true)]
async fn tasks_of_poisoned_service_are_evicted_only_after_it_recovers() {
    let mut world = World::new(&["a"]);
    world.set_node_label("a", "disk", "ssd");
    world.create_service("bad", 1, |spec| {
        let placement = task_template(spec).placement.get_or_insert_default();
        placement.constraints = vec!["node.labels.disk==ssd".into()];
    });
    world.converge();
    let _orchestrator = Orchestrator::start(&world, panic_for_poisoned_service);
    sleep(SECOND / 2).await;

    world.set_node_label("a", "disk", "hdd");
    sleep(10 * SECOND).await;
    assert_eq!(world.running_count("bad"), 1);

    world.set_image("bad", "app:2");
    sleep(RECOVERY).await;
    assert_eq!(world.running_count("bad"), 0);
}

#[tokio::test(start_paused = true)]
async fn poisoned_service_is_no_longer_reported_after_its_removal() {
    let world = World::new(&["a"]);
    world.create_service("bad", 1, |_| {});
    let orchestrator = Orchestrator::start(&world, panic_for_poisoned_service);

    sleep(SECOND / 2).await;
    assert_eq!(orchestrator.failures().len(), 1);

    world.remove::<Service>("bad");
    sleep(RECOVERY).await;
    assert_eq!(orchestrator.failures(), []);
}

#[tokio::test(start_paused = true)]
async fn panic_that_no_object_explains_restarts_the_orchestrator_with_backoff() {
    let world = World::new(&["a"]);
    world.create_service("bad", 1, |_| {});
    world.create_service("web", 1, |_| {});
    let orchestrator = Orchestrator::start(&world, panic_for_any_scope);

    // The orchestrator started after 0, 1, 3, 7, 15 and 31 seconds.
    sleep(40 * SECOND).await;
    let [failure] = orchestrator.failures().try_into().unwrap();
    assert_eq!(failure.key, "");
    assert_eq!(failure.cause, "panicked: poisoned");
    assert_eq!(failure.count, 6);

    world.remove::<Service>("bad");
    sleep(RECOVERY).await;
    assert_eq!(assigned_tasks(&world, "web"), 1);
    assert_eq!(orchestrator.failures(), []);
}
