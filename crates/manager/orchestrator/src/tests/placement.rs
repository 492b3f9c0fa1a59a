//! Tests for scheduling and eviction.

use swarm_api::id::Id;
use swarm_api::{GenericResource, ResourceRequirements, Resources, Volume, VolumeCondition};

use super::*;
use crate::simulate::volume::is_awaiting_volumes;

pub(super) fn reserve_memory(spec: &mut ServiceSpec, memory_bytes: i64) {
    let reservations = Some(Resources { memory_bytes, ..Default::default() });
    task_template(spec).resources =
        Some(ResourceRequirements { reservations, ..Default::default() });
}

pub(super) fn set_memory(world: &World, node: &str, memory_bytes: i64) {
    world.edit::<Node>(node, |n| {
        n.description.as_mut().unwrap().resources =
            Some(Resources { memory_bytes, ..Default::default() });
    });
}

#[test]
fn unschedulable_task_reports_reason_until_node_fits() {
    let mut world = World::new(&["a", "b"]);
    set_memory(&world, "a", 10);
    set_memory(&world, "b", 10);
    world.create_service("web", 1, |s| reserve_memory(s, 100));
    let plan = world.run_pass();
    assert!(plan.waiting_services.contains(Id::new("web")));
    let task = world.tasks("web").remove(0);
    assert_eq!(task.state(), TaskState::Pending);
    assert_eq!(
        task.status.unwrap().message,
        "no suitable node (insufficient resources on 2 nodes)"
    );
    assert!(world.run_pass().is_empty(), "unchanged reason should not be rewritten");
    set_memory(&world, "b", 100);
    world.run_passes();
    assert_eq!(world.tasks("web")[0].node_id, "b");
}

#[test]
fn global_task_waits_for_resources_on_its_node() {
    let mut world = World::new(&["a", "b"]);
    set_memory(&world, "a", 10);
    set_memory(&world, "b", 200);
    world.create_service("agent", 0, |s| {
        as_global(s);
        reserve_memory(s, 100);
    });
    world.converge();
    let status = |world: &World, node: &str| {
        let task = world.active_tasks("agent").into_iter().find(|t| t.node_id == node).unwrap();
        (task.state(), task.status.unwrap().message)
    };
    let message = "no suitable node (insufficient resources on 1 node)".to_owned();
    assert_eq!(status(&world, "a"), (TaskState::Pending, message));
    set_memory(&world, "a", 100);
    world.run_passes();
    let confirmed = "scheduler confirmed task can run on preassigned node".to_owned();
    assert_eq!(status(&world, "a"), (TaskState::Assigned, confirmed));
}

#[test]
fn task_with_unmanaged_volume_returns_to_previous_node() {
    // Each case: whether there is a volume, the event, and whether the replacement uses the same
    // node.
    for (has_volume, event, same_node) in [
        (true, "fails", true),
        (true, "is updated", true),
        (false, "is updated", false),
        (true, "is drained", false),
        (true, "is lost", false),
    ] {
        let mut world = World::new(&["a", "b"]);
        ["a", "b"].iter().for_each(|node| set_memory(&world, node, 100));
        world.create_service("db", 1, |s| {
            // A node cannot fit two of these tasks.
            reserve_memory(s, 60);
            if has_volume {
                with_cache_volume(s);
            }
        });
        world.converge();
        let first_node = world.active_tasks("db").remove(0).node_id;
        // Make the other node the less loaded one.
        world.create_service("web", 3, |s| {
            task_template(s).placement.get_or_insert_default().constraints =
                vec![format!("node.id=={first_node}")];
        });
        world.converge();
        match event {
            "fails" => world.report_state(&world.active_tasks("db")[0].id, TaskState::Failed),
            "is updated" => world.set_image("db", "app:2"),
            "is drained" => world.set_availability(&first_node, NodeAvailability::Drain),
            _ => world.set_node_state(&first_node, NodeState::NodeDown),
        }
        world.advance_secs(60);
        let live = world.active_tasks("db");
        assert_eq!((live.len(), live[0].state()), (1, TaskState::Running), "{event}");
        assert_eq!(live[0].node_id == first_node, same_node, "{event}, volume: {has_volume}");
    }
}

#[test]
fn unmanaged_one_writer_volume_allows_one_task_per_node() {
    let mut world = World::new(&["a", "b"]);
    world.create_service("db", 3, |s| {
        with_cache_volume(s);
        let mount = &mut task_template(s).container.as_mut().unwrap().mounts[0];
        mount.volume_labels.insert("swarm.sharing".into(), "onewriter".into());
    });
    world.converge();
    assert_eq!(world.running_count("db"), 2);
    let waiting = world.active_tasks("db").into_iter().find(|t| t.node_id.is_empty()).unwrap();
    let message = "no suitable node (single-writer volume already in use on 2 nodes)";
    assert_eq!(waiting.status.unwrap().message, message);
    world.set_image("db", "app:2");
    world.advance_secs(60);
    assert_eq!(world.running_count("db"), 2);
}

#[test]
fn evicts_tasks_that_violate_constraints() {
    let mut world = World::new(&["a", "b"]);
    world.set_node_label("a", "disk", "ssd");
    world.create_service("web", 1, |s| {
        task_template(s).placement.get_or_insert_default().constraints =
            vec!["node.labels.disk==ssd".into()];
    });
    world.converge();
    world.set_node_label("a", "disk", "hdd");
    world.set_node_label("b", "disk", "ssd");
    world.run_passes();
    let old = world.tasks("web").remove(0);
    assert_eq!(old.state(), TaskState::Rejected);
    assert_eq!(old.status.unwrap().message, "assigned node no longer meets constraints");
    world.converge();
    assert_eq!(world.active_tasks("web")[0].node_id, "b");
    assert_eq!(world.running_count("web"), 1, "eviction should not incur a restart delay");
}

#[test]
fn does_not_enforce_constraints_on_paused_node() {
    let mut world = World::new(&["a"]);
    world.create_service("web", 1, |s| {
        task_template(s).placement.get_or_insert_default().constraints =
            vec!["node.labels.disk!=hdd".into()];
    });
    world.converge();
    world.set_availability("a", NodeAvailability::Pause);
    world.set_node_label("a", "disk", "hdd");
    world.converge();
    assert_eq!(world.running_count("web"), 1);
    world.set_availability("a", NodeAvailability::Active);
    world.converge();
    assert_eq!(world.running_count("web"), 0);
}

#[test]
fn node_with_reduced_memory_keeps_oldest_tasks() {
    let mut world = World::new(&["a"]);
    set_memory(&world, "a", 100);
    world.create_service("web", 2, |s| reserve_memory(s, 50));
    world.converge();
    set_memory(&world, "a", 60);
    world.converge();
    let running = |t: &Task| t.state() == TaskState::Running;
    assert_eq!(world.tasks("web").iter().filter(|t| running(t)).count(), 1);
    assert!(world.tasks("web").iter().any(|t| t.state() == TaskState::Pending));
}

#[test]
fn update_replaces_pending_tasks() {
    let mut world = World::new(&["a"]);
    set_memory(&world, "a", 10);
    world.create_service("web", 2, |s| reserve_memory(s, 100));
    world.run_passes();
    world.update_service("web", |s| reserve_memory(s, 5));
    world.advance_secs(120);
    assert_eq!(world.running_count("web"), 2);
    assert!(world.tasks("web").iter().all(|t| t.state() != TaskState::Pending));
}

#[test]
fn preempts_lower_priority_tasks_only_if_enabled() {
    let mut world = World::new(&["a"]);
    set_memory(&world, "a", 100);
    world.create_service("low", 2, |s| reserve_memory(s, 50));
    world.converge();
    world.create_service("high", 1, |s| {
        reserve_memory(s, 50);
        s.priority = 5;
    });
    world.advance_secs(60);
    assert_eq!((world.running_count("low"), world.running_count("high")), (2, 0));
    world.edit::<Cluster>("cluster", |c| c.spec.as_mut().unwrap().preemption = true);
    world.run_passes();
    let message = world.tasks("high")[0].status.clone().unwrap().message;
    assert_eq!(message, "waiting for tasks to stop on a");
    world.advance_secs(60);
    assert_eq!((world.running_count("low"), world.running_count("high")), (1, 1));
    let displaced: Vec<Task> =
        world.tasks("low").into_iter().filter(|t| !t.eviction_reason.is_empty()).collect();
    assert_eq!(displaced.len(), 1, "only one task should be preempted");
    assert_eq!(displaced[0].eviction_reason, "displaced by high.1, priority 5");
    // The preempted task runs again when resources become available.
    set_memory(&world, "a", 200);
    world.advance_secs(60);
    assert_eq!(world.running_count("low"), 2);
}

#[test]
fn stateful_task_yields_to_a_higher_priority() {
    for is_running in [false, true] {
        let mut world = World::new(&["a"]);
        set_memory(&world, "a", 100);
        world.create_service("db", 1, |s| {
            reserve_memory(s, 100);
            with_volume(s);
        });
        if is_running {
            world.edit::<Cluster>("cluster", |c| c.spec.as_mut().unwrap().preemption = true);
            world.converge();
        }
        world.create_service("high", 1, |s| {
            reserve_memory(s, 100);
            s.priority = 5;
        });
        world.advance_secs(60);
        assert_eq!((world.running_count("db"), world.running_count("high")), (0, 1));
        assert_eq!(world.tasks("db").len(), 1 + usize::from(is_running));
    }
}

#[test]
fn assigns_and_revokes_named_generic_resources() {
    let mut world = World::new(&["a"]);
    let gpus = |names: &[&str]| {
        let names = names.iter().map(|name| (*name).to_owned()).collect();
        vec![GenericResource { kind: "gpu".into(), names, count: 0 }]
    };
    let set_gpus = |world: &World, names: &[&str]| {
        let resources = Some(Resources { generic: gpus(names), ..Default::default() });
        world.edit::<Node>("a", |n| n.description.as_mut().unwrap().resources = resources.clone());
    };
    set_gpus(&world, &["A", "B"]);
    world.create_service("train", 2, |s| {
        reserve_memory(s, 0);
        let reserved = task_template(s).resources.as_mut().unwrap().reservations.as_mut().unwrap();
        reserved.generic = vec![GenericResource { kind: "gpu".into(), names: vec![], count: 1 }];
    });
    world.converge();
    let assigned_gpus = |world: &World| {
        let mut names: Vec<String> = world
            .active_tasks("train")
            .iter()
            .flat_map(|t| t.assigned_generic_resources[0].names.clone())
            .collect();
        names.sort();
        names
    };
    assert_eq!(assigned_gpus(&world), ["A", "B"]);
    set_gpus(&world, &["B", "C"]);
    world.converge();
    assert_eq!(assigned_gpus(&world), ["B", "C"]);
}

#[test]
fn task_finds_the_only_node_that_accepts_it() {
    for (history_limit, has_volume) in [(5, false), (1, false), (5, true)] {
        let mut world = World::new(&["a", "b", "c"]);
        world.edit::<Cluster>("cluster", |cluster| {
            cluster.spec.as_mut().unwrap().task_history_limit = history_limit;
        });
        world.create_service("busy", 3, |s| {
            task_template(s).placement.get_or_insert_default().constraints =
                vec!["node.id==c".into()];
        });
        world.converge();
        world.create_service("media", 1, |s| {
            if has_volume {
                with_volume(s);
            }
        });

        for _ in 0..30 {
            world.run_passes();
            if let Some(volume) = world.store.view().by_name::<Volume>("data") {
                world.edit::<Volume>(&volume.id, |v| v.set_condition(VolumeCondition::Present));
            }
            let view = world.store.view();
            for task in world.active_tasks("media") {
                let is_prepared = task.occupies_node() && !is_awaiting_volumes(&view, &task);
                if is_prepared && task.node_id != "c" {
                    world.report_state(&task.id, TaskState::Rejected);
                }
            }
            world.run_agents();
            world.now += 2 * SECOND;
        }

        let task = world.active_tasks("media").remove(0);
        let case = format!("history {history_limit}, volume: {has_volume}");
        assert_eq!((task.node_id.as_str(), task.state()), ("c", TaskState::Running), "{case}");
        assert_eq!(task.restart_count, 2, "each node should be tried once: {case}");
    }
}
