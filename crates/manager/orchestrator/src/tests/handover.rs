//! Tests for task handover: the replacement is prepared before the old task stops, even if both
//! need the same resources.

use proptest::prelude::*;
use swarm_api::{FailureAction, IpamConfig, ResourceRequirements, Resources, UpdateOrder};

use super::updates::{active_images, one_by_one, world_with_service};
use super::*;
use crate::testing::events::config_with_cases;

fn reserve_memory(spec: &mut ServiceSpec, memory_bytes: i64) {
    let reservations = Some(Resources { memory_bytes, ..Default::default() });
    task_template(spec).resources =
        Some(ResourceRequirements { reservations, ..Default::default() });
}

fn set_memory(world: &World, memory_bytes: i64) {
    let nodes: Vec<String> = world.store.view().all::<Node>().map(|n| n.id.clone()).collect();
    for node in nodes {
        world.edit::<Node>(&node, |n| {
            let resources = Some(Resources { memory_bytes, ..Default::default() });
            n.description.as_mut().unwrap().resources = resources;
        });
    }
}

/// If any resource prevents two tasks from overlapping, the old task stops first and the update
/// status includes the reason.
#[test]
fn start_first_falls_back_to_stop_first_without_capacity() {
    type Case = (&'static str, fn(&mut ServiceSpec), &'static str);
    let cases: [Case; 5] = [
        (
            "max replicas",
            |s| task_template(s).placement.get_or_insert_default().max_replicas = 1,
            "max replicas per node limit exceed on 2 nodes",
        ),
        ("memory", |s| reserve_memory(s, 600), "insufficient resources on 2 nodes"),
        (
            "host port",
            |s| {
                publish_port(s, 80, 8080);
                s.endpoint.as_mut().unwrap().ports[0].mode = 1;
            },
            "host-mode port already in use on 2 nodes",
        ),
        (
            "constraint and max replicas",
            |s| {
                let placement = task_template(s).placement.get_or_insert_default();
                placement.constraints = vec!["node.id!=x".into()];
                placement.max_replicas = 1;
                reserve_memory(s, 600);
            },
            "insufficient resources on 2 nodes",
        ),
        (
            "one writer",
            |s| {
                with_cache_volume(s);
                let mount = &mut task_template(s).container.as_mut().unwrap().mounts[0];
                mount.volume_labels.insert("swarm.sharing".into(), "onewriter".into());
            },
            "single-writer volume already in use on 1 node",
        ),
    ];
    for (case, configure, reason) in cases {
        let mut world = World::new(&["a", "b"]);
        set_memory(&world, 1000);
        world.create_service("web", 2, |s| {
            set_update_config(
                s,
                UpdateConfig { order: UpdateOrder::StartFirst.into(), ..one_by_one() },
            );
            configure(s);
        });
        world.converge();
        assert_eq!(world.running_count("web"), 2, "{case}");
        world.set_image("web", "app:2");
        let mut min_running = 2;
        for _ in 0..60 {
            let plan = world.run_passes();
            world.run_agents();
            min_running = min_running.min(world.running_count("web"));
            world.now = plan.next_wakeup().unwrap_or(world.now).max(world.now);
        }
        assert_eq!(active_images(&world), ["app:2"; 2], "{case}");
        assert_eq!(min_running, 1, "{case}: tasks should be replaced one at a time");
        let status = world.get_service("web").update_status.unwrap();
        assert_eq!(status.message, format!("update completed (stop-first: {reason})"), "{case}");
    }
}

#[test]
fn change_to_start_first_does_not_overcommit_a_shared_reservation() {
    let mut world = World::new(&["a"]);
    set_memory(&world, 1000);
    world.create_service("web", 1, |spec| {
        reserve_memory(spec, 600);
        set_update_config(spec, one_by_one());
    });
    world.converge();
    world.set_image("web", "app:2");
    world.run_passes();

    let start_first = UpdateConfig { order: UpdateOrder::StartFirst.into(), ..one_by_one() };
    world.update_service("web", |spec| set_update_config(spec, start_first));
    world.run_passes();
    let next = world.active_tasks("web").into_iter().find(|t| t.spec_version > 1).unwrap();
    assert_eq!(next.desired_state(), TaskState::Ready);

    world.advance_secs(60);
    assert_eq!(active_images(&world), ["app:2"]);
}

/// A failure before the new task starts must not affect the running task.
#[test]
fn old_task_stops_only_after_replacement_is_ready() {
    type Case = (&'static str, fn(&mut ServiceSpec));
    let cases: [Case; 5] = [
        ("plain", |_| {}),
        ("volume", with_volume),
        ("singleton", |s| task_template(s).singleton = true),
        ("host port", |s| {
            publish_port(s, 80, 8080);
            s.endpoint.as_mut().unwrap().ports[0].mode = 1;
        }),
        ("global", as_global),
    ];
    for (case, change) in cases {
        let mut world = World::new(&["a"]);
        world.create_service("web", 1, |s| {
            change(s);
            set_update_config(s, one_by_one());
        });
        world.converge();
        world.set_image("web", "missing:1");
        world.run_passes();
        let next = world.active_tasks("web").into_iter().find(|t| t.spec_version > 1).unwrap();
        assert_eq!((next.state(), next.desired_state()), (TaskState::Assigned, TaskState::Ready));
        assert_eq!(world.running_count("web"), 1, "{case}");
        world.report_state(&next.id, TaskState::Rejected);
        world.advance_secs(600);
        assert_eq!(world.running_count("web"), 1, "{case}");
        assert_eq!(active_images(&world), ["app:1"], "{case}");
        assert_eq!(world.update_state("web"), UpdateState::UpdatePaused);
        world.set_image("web", "app:2");
        world.advance_secs(60);
        assert_eq!(active_images(&world), ["app:2"], "{case}");
        assert_eq!(world.running_count("web"), 1, "{case}");
    }
}

#[test]
fn continue_on_failure_retries_after_the_restart_delay() {
    let action = FailureAction::FailureContinue.into();
    let mut world = world_with_service(2, UpdateConfig { failure_action: action, ..one_by_one() });
    world.update_service("web", |spec| {
        set_restart_policy(spec, RestartPolicy { delay: seconds(5), ..RestartPolicy::default() });
        task_template(spec).container.as_mut().unwrap().image = "missing:1".into();
    });
    for _ in 0..40 {
        world.run_passes();
        let is_new = |t: &Task| t.spec_version > 1 && t.state() == TaskState::Assigned;
        for task in world.active_tasks("web").iter().filter(|t| is_new(t)) {
            world.report_state(&task.id, TaskState::Rejected);
        }
        world.now += SECOND;
    }
    assert_eq!(world.running_count("web"), 2);
    let attempts: u32 = world.tasks("web").iter().map(|t| t.restart_count).max().unwrap();
    assert!((3..15).contains(&attempts), "{attempts} attempts in 40 s");
}

#[test]
fn unschedulable_slot_keeps_old_task_without_blocking() {
    let mut world = World::new(&["a", "b"]);
    world.create_service("web", 2, |s| {
        set_update_config(s, one_by_one());
        task_template(s).placement.get_or_insert_default().max_replicas = 1;
    });
    world.converge();
    world.update_service("web", |s| {
        task_template(s).placement.get_or_insert_default().constraints = vec!["node.id==b".into()];
        task_template(s).container.as_mut().unwrap().image = "app:2".into();
    });
    world.advance_secs(60);
    assert_eq!(active_images(&world).iter().filter(|i| *i == "app:1").count(), 1);
    assert_eq!(world.running_count("web"), 2);
    assert_eq!(world.update_state("web"), UpdateState::Updating, "update should wait for a node");
    world.add_node("c");
    world.update_service("web", |s| task_template(s).placement = None);
    world.advance_secs(60);
    assert_eq!(active_images(&world), ["app:2"; 2]);
}

#[test]
fn swapping_host_ports_does_not_deadlock() {
    let mut world = World::new(&["a"]);
    let host_port = |port: u32| {
        move |s: &mut ServiceSpec| {
            s.endpoint = None;
            publish_port(s, 80, port);
            s.endpoint.as_mut().unwrap().ports[0].mode = 1;
        }
    };
    world.create_service("blue", 1, host_port(1));
    world.create_service("green", 1, host_port(2));
    world.converge();
    world.update_service("blue", host_port(2));
    world.update_service("green", host_port(1));
    world.advance_secs(60);
    for (name, port) in [("blue", 2), ("green", 1)] {
        let task = world.active_tasks(name).remove(0);
        assert_eq!(task.state(), TaskState::Running, "{name}");
        assert_eq!(task.endpoint.unwrap().ports[0].published, port);
    }
}

#[test]
fn replacement_reuses_address_in_full_network() {
    let mut world = World::new(&["a"]);
    world.create_network("small", |spec| {
        let subnet = "10.9.0.0/29".to_owned();
        spec.ipam = vec![IpamConfig { subnet, ..Default::default() }];
    });
    // The gateway, node and virtual IP use the other three addresses.
    world.create_service("web", 3, |s| {
        on_network(s, "small");
        set_update_config(s, one_by_one());
    });
    world.converge();
    assert_eq!(world.running_count("web"), 3);
    world.set_image("web", "app:2");
    world.advance_secs(60);
    assert_eq!(active_images(&world), ["app:2"; 3]);
}

/// Rejects tasks with a missing image, as an agent would.
fn reject_missing_images(world: &World) {
    let is_missing = |t: &Task| {
        let image = &t.spec.as_ref().unwrap().container.as_ref().unwrap().image;
        t.state() == TaskState::Assigned && image.starts_with("missing")
    };
    for task in world.active_tasks("web").iter().filter(|t| is_missing(t)) {
        world.report_state(&task.id, TaskState::Rejected);
    }
}

proptest! {
    #![proptest_config(config_with_cases(64))]
    #[test]
    fn successive_updates_keep_availability_and_converge(
        start_first in any::<bool>(), uses_host_port in any::<bool>(), max_replicas in 0u64..3,
        reserved in 0i64..3,
        steps in prop::collection::vec((any::<bool>(), 1usize..6), 1..8),
    ) {
        let mut world = World::new(&["a", "b", "c"]);
        set_memory(&world, 1000);
        world.create_service("web", 3, |s| {
            reserve_memory(s, reserved * 300);
            task_template(s).placement.get_or_insert_default().max_replicas = max_replicas;
            if uses_host_port {
                publish_port(s, 80, 8080);
                s.endpoint.as_mut().unwrap().ports[0].mode = 1;
            }
            set_update_config(s, UpdateConfig { order: start_first.into(), ..one_by_one() });
        });
        world.converge();
        prop_assert_eq!(world.running_count("web"), 3);
        for (number, (exists, ticks)) in steps.iter().enumerate() {
            let name = if *exists { "app" } else { "missing" };
            world.set_image("web", &format!("{name}:{number}"));
            for _ in 0..*ticks {
                world.run_passes();
                reject_missing_images(&world);
                world.run_agents();
                prop_assert!(world.running_count("web") >= 2, "{:#?}", world.tasks("web"));
                world.now += SECOND;
            }
        }
        world.set_image("web", "app:last");
        world.advance_secs(600);
        prop_assert_eq!(active_images(&world), ["app:last"; 3]);
        prop_assert_eq!(world.running_count("web"), 3);
        prop_assert_eq!(world.update_state("web"), UpdateState::UpdateCompleted);
    }
}

#[test]
fn pending_tasks_honor_parallelism_once_scheduled() {
    let mut world = world_with_service(
        4,
        UpdateConfig { order: UpdateOrder::StartFirst.into(), ..one_by_one() },
    );
    world.update_service("web", |s| {
        let placement = task_template(s).placement.get_or_insert_default();
        placement.constraints = vec!["node.labels.new==yes".into()];
    });
    world.advance_secs(60);
    assert_eq!(world.running_count("web"), 4, "old tasks should keep running");
    world.set_node_label("a", "new", "yes");
    let is_starting =
        |t: &&Task| t.desired_state() == TaskState::Running && t.state() < TaskState::Running;
    let mut max_starting = 0;
    for _ in 0..60 {
        let plan = world.run_passes();
        max_starting =
            max_starting.max(world.active_tasks("web").iter().filter(is_starting).count());
        world.run_agents();
        world.now = plan.next_wakeup().unwrap_or(world.now).max(world.now);
    }
    assert_eq!(max_starting, 1);
    assert_eq!(world.running_count("web"), 4);
    assert!(
        world.active_tasks("web").iter().all(|t| t.node_id == "a"),
        "all tasks should be replaced"
    );
}

#[test]
fn start_first_task_is_replaced_after_node_loss() {
    for event in ["drain", "down"] {
        let mut world = World::new(&["a", "b", "c"]);
        let start_first = UpdateOrder::StartFirst.into();
        world.create_service("web", 2, |s| {
            set_update_config(s, UpdateConfig { order: start_first, ..one_by_one() })
        });
        world.converge();
        world.set_image("web", "app:2");
        world.run_passes();
        let tasks = world.active_tasks("web");
        let new = tasks.iter().find(|t| t.spec_version > 1).expect("update should have started");
        assert_eq!(new.desired_state(), TaskState::Running);
        match event {
            "drain" => world.set_availability(&new.node_id, NodeAvailability::Drain),
            _ => world.set_node_state(&new.node_id, NodeState::NodeDown),
        }
        world.advance_secs(120);
        assert_eq!(active_images(&world), ["app:2", "app:2"], "{event}");
        assert_eq!(world.update_state("web"), UpdateState::UpdateCompleted, "{event}");
    }
}
