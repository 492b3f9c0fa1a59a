//! Property tests that apply random events to a small cluster and check invariants after each
//! event.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, SystemTime};

use proptest::prelude::*;
use swarm_controller::clock::Clock;

use super::*;
use crate::orchestrate::orchestrate_full;
use crate::orchestrate::settled::is_settled;
use crate::pass::Pass;
use crate::pass::cache::PassCache;
use crate::pass::wake::WakeupTime;
use crate::runner::Runner;
use crate::testing::events::{Event, NODES, apply_event, config_with_cases, event};

/// Counts the tasks with desired state `Running` in each slot. Only start-first replacement allows
/// two.
fn running_per_slot(world: &World) -> BTreeMap<u64, usize> {
    let mut slots = BTreeMap::new();
    for task in world.tasks("web") {
        if task.desired_state() == TaskState::Running && !task.is_terminal() {
            *slots.entry(task.slot).or_default() += 1;
        }
    }
    slots
}

fn check_invariants(world: &World, max_per_slot: usize) {
    for (slot, count) in running_per_slot(world) {
        assert!(count <= max_per_slot, "slot {slot} has {count} live tasks");
    }
    let mut addresses: Vec<String> = world
        .tasks("web")
        .into_iter()
        .filter(|t| !t.is_terminal())
        .flat_map(|t| t.networks.into_iter().map(|n| n.address))
        .collect();
    let view = world.store.view();
    let containers = view.all::<Node>().flat_map(|node| &node.container_attachments);
    addresses.extend(containers.map(|attachment| attachment.address.clone()));
    let count = addresses.len();
    addresses.sort();
    addresses.dedup();
    assert_eq!(addresses.len(), count, "address was allocated twice");
}

/// Checks that desired states never decrease and terminal tasks remain terminal.
fn check_progress(world: &World, last_states: &mut BTreeMap<String, (TaskState, bool)>) {
    for task in world.tasks("web") {
        let current = (task.desired_state(), task.is_terminal());
        let before = last_states.insert(task.id.clone(), current).unwrap_or(current);
        assert!(before.0 <= current.0 && before.1 <= current.1, "{before:?}, then {current:?}");
    }
}

/// Checks that full orchestration of a settled service is a no-op.
fn check_settled(world: &World) {
    let view = world.store.view();
    let cache = PassCache::new(&view);
    for service in view.all::<Service>() {
        let mut ids = swarm_api::id::random_id;
        let mut pass = Pass::new(&cache, world.now, &mut ids);
        if is_settled(&pass, service) {
            assert_eq!(orchestrate_full(&mut pass, service.id()), WakeupTime::default());
            assert!(pass.tasks.is_empty() && pass.services.is_empty(), "{:?}", pass.tasks);
        }
    }
}

proptest! {
    #![proptest_config(config_with_cases(48))]
    #[test]
    fn random_events_preserve_invariants_and_converge(
        start_first in any::<bool>(), events in prop::collection::vec(event(), 1..60),
    ) {
        let mut world = World::new(&NODES);
        world.create_network("app", |_| {});
        world.create_service("web", 3, |s| {
            on_network(s, "app");
            // Without a volume, a drain would start the new task first.
            if !start_first {
                with_volume(s);
            }
            let order = i32::from(start_first);
            let config = UpdateConfig { order, parallelism: 1, ..Default::default() };
            set_update_config(s, UpdateConfig { failure_action: 1, ..config });
        });
        let max_per_slot = if start_first { 2 } else { 1 };
        let mut last_states = BTreeMap::new();
        for event in &events {
            apply_event(&mut world, event);
            check_invariants(&world, max_per_slot);
            check_progress(&world, &mut last_states);
            check_settled(&world);
        }
        NODES.iter().for_each(|n| {
            world.set_node_state(n, NodeState::NodeReady);
            world.set_availability(n, NodeAvailability::Active);
        });
        world.advance_secs(1000);
        let mut spec = world.get_service("web").spec.unwrap();
        let image = task_template(&mut spec).container.as_ref().unwrap().image.clone();
        let Some(service_spec::Mode::Replicated(mode)) = spec.mode else { unreachable!() };
        prop_assert_eq!(world.running_count("web") as u64, mode.replicas);
        prop_assert!(running_per_slot(&world).values().all(|n| *n == 1));
        prop_assert!(updates::active_images(&world).iter().all(|actual| *actual == image),
            "update did not complete");
        prop_assert!(world.run_pass().is_empty());
    }
    #[test]
    fn incremental_passes_match_full_pass(
        events in prop::collection::vec(event(), 1..60),
    ) {
        let mut world = World::new(&NODES);
        world.create_network("app", |_| {});
        world.create_service("web", 3, |s| on_network(s, "app"));
        world.create_service("agent", 0, as_global);
        world.create_service("big", 3, |s| {
            on_network(s, "app");
            task_template(s).placement.get_or_insert_default().max_replicas = 1;
        });
        let now = Arc::new(AtomicI64::new(world.now.as_nanos()));
        let clock_time = Arc::clone(&now);
        let clock = Clock::new(move || {
            let now = clock_time.load(Ordering::Relaxed).unsigned_abs();
            SystemTime::UNIX_EPOCH + Duration::from_nanos(now)
        });
        let mut commits = world.store.subscribe();
        let mut runner = Runner::new(world.store.clone(), clock);
        let mut cache = PassCache::default();
        for event in events.iter().filter(|e| !matches!(e, Event::RunPass)) {
            apply_event(&mut world, event);
            now.store(world.now.as_nanos(), Ordering::Relaxed);
            check_settled(&world);
            let mut passes = 0;
            while runner.collect_work(&mut commits) {
                block_on(runner.run_pass()).unwrap();
                passes += 1;
                prop_assert!(passes < 20, "passes did not converge");
            }
            cache.update(&world.store.view());
            let rebuilt = PassCache::new(&world.store.view());
            prop_assert_eq!(&*cache.scheduler_view(), &*rebuilt.scheduler_view());
            prop_assert_eq!(cache.addresses(), rebuilt.addresses());
            let remaining =
                compute_plan(&world.store.view(), world.now, &mut swarm_api::id::random_id);
            prop_assert!(remaining.is_empty(), "after {:?}: {:#?}", event, remaining);
        }
    }
}
