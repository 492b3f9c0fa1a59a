//! The node of a volume is a hard constraint for its tasks.

use swarm_api::ReplicatedJobMode;

use super::*;

type Case = (&'static str, fn(&mut World));

#[test]
fn first_placement_creates_and_binds_the_volume() {
    let mut world = World::new(&["a", "b"]);
    world.create_service("app", 1, |s| add_mount(s, "src=data,ro"));
    world.create_service("db", 1, |s| add_mount(s, "src=data,volume-label=team=x"));
    world.converge();
    let volume = world.volume("data");
    assert_eq!((volume.generation, volume.condition()), (1, VolumeCondition::New));
    assert_eq!(volume.labels().unwrap()["team"], "x");
    assert_eq!(volume.bound_services, ["db", "app"]);
    ["app", "db"].iter().for_each(|service| world.assert_runs_on(service, &volume.node_id));
}

#[test]
fn other_mounts_are_not_managed() {
    for (replicas, options) in [
        (2, "src=data"),
        (1, "src=data,ro"),
        (1, "src=data,volume-label=swarm.on-node-loss=recreate"),
        (1, "src=nfs"),
    ] {
        let mut world = World::new(&["a", "b"]);
        world.report_volume(
            "b",
            LocalVolume { name: "nfs".into(), external: true, ..Default::default() },
        );
        world.create_service("db", replicas, |s| add_mount(s, options));
        world.converge();
        world.set_node_state(&world.running_nodes("db")[0], NodeState::NodeDown);
        world.advance_secs(60);
        assert_eq!(world.running_nodes("db").len() as u64, replicas, "{options}");
        assert_eq!(world.store.view().count::<Volume>(), 0, "{options}");
    }
}

#[test]
fn task_returns_to_its_volume() {
    let cases: [Case; 4] = [
        ("crash loop", |world| {
            for _ in 0..8 {
                world.report_state(&world.active_tasks("db")[0].id, TaskState::Failed);
                world.now += SECOND;
                world.run_passes();
                world.now = world.run_passes().next_wakeup().unwrap();
                world.converge();
            }
        }),
        ("update", |world| world.set_image("db", "app:2")),
        ("node restart", |world| {
            world.set_node_state("a", NodeState::NodeDown);
            world.advance_secs(3 * 24 * 3600);
            world.set_node_state("a", NodeState::NodeReady);
        }),
        ("redeployment", |world| {
            world.remove::<Service>("db");
            world.converge();
            assert!(world.tasks("db").is_empty());
            world.create_service("db", 1, with_volume);
        }),
    ];
    for (name, event) in cases {
        println!("{name}");
        let mut world = world_with_db(|_| {});
        world.create_service("load", 3, |s| constrain(s, "node.id==a"));
        world.converge();
        event(&mut world);
        world.advance_secs(600);
        world.assert_runs_on("db", "a");
    }
}

#[test]
fn task_is_pending_while_its_volume_is_unavailable() {
    let options = "run 'swarmctl volume abandon data' to start empty, because no backup is known";
    let cases: [Case; 4] = [
        (
            "volume data is on node a, which is down: wait for the node, or make sure that the \
             host is turned off and run 'swarmctl volume abandon --node-is-off data' to start \
             empty, because no backup is known",
            |world| world.set_node_state("a", NodeState::NodeDown),
        ),
        ("volume data is on node a, which was removed: OPTIONS", |world| world.remove::<Node>("a")),
        ("volume data is missing from node a: OPTIONS", |world| {
            world.edit_volume("data", |volume| volume.set_condition(VolumeCondition::Missing));
            world.report_state(&world.active_tasks("db")[0].id, TaskState::Failed);
        }),
        (
            "volume data is on node a: no suitable node (1 node not available for new tasks); wait \
             for the node, or run 'swarmctl volume move data NODE'",
            |world| {
                world.set_availability("a", NodeAvailability::Pause);
                world.report_state(&world.active_tasks("db")[0].id, TaskState::Failed);
            },
        ),
    ];
    for (message, event) in cases {
        let mut world = world_with_db(|_| {});
        event(&mut world);
        world.advance_secs(600);
        assert_eq!(world.pending_message("db"), message.replace("OPTIONS", options));
        world.abandon("data");
        world.converge();
        world.assert_runs_on("db", &world.volume("data").node_id);
        assert_eq!(world.volume("data").generation, 2);
    }
}

#[test]
fn job_waits_for_the_volume_of_an_earlier_service() {
    let mut world = world_with_db(|_| {});
    world.remove::<Service>("db");
    world.converge();
    world.set_node_state("a", NodeState::NodeDown);
    world.create_service("migrate", 1, |s| {
        with_volume(s);
        let mode = ReplicatedJobMode { max_concurrent: 1, total_completions: 1 };
        s.mode = Some(service_spec::Mode::ReplicatedJob(mode));
    });
    world.converge();
    assert!(world.tasks("migrate")[0].node_id.is_empty());
    world.set_node_state("a", NodeState::NodeReady);
    world.converge();
    assert_eq!(world.tasks("migrate")[0].volumes, [world.volume("data").binding()]);
}

#[test]
fn scaling_down_keeps_the_lowest_slots_with_their_volumes() {
    let mut world = World::new(&["a", "b", "c"]);
    world.create_service("db", 3, |s| add_mount(s, "src=data-{{.Task.Slot}}"));
    world.converge();
    world.set_node_state(&world.volume("data-1").node_id, NodeState::NodeDown);
    world.converge();
    world.scale("db", 2);
    world.converge();
    // The task on the node that is down keeps its place.
    let owners = ["data-1", "data-2"].map(|name| world.volume(name).node_id);
    assert_eq!(world.running_nodes("db"), owners);
    assert!(world.pending_message("db").starts_with("volume data-1 is on node"));
}

#[test]
fn services_pinned_to_disjoint_nodes_keep_separate_volumes() {
    let mut world = world_with_db(|s| constrain(s, "node.id==a"));
    world.create_service("other", 1, |s| {
        with_volume(s);
        constrain(s, "node.id==b");
    });
    world.converge();
    let separate = world.active_tasks("other");
    assert_eq!((separate[0].node_id.as_str(), separate[0].volumes.len()), ("b", 0));
    world.remove::<Service>("db");
    world.converge();
    assert_eq!(world.active_tasks("other"), separate);
    assert_eq!(world.volume("data").node_id, "a");
}

#[test]
fn sizes_and_progress_do_not_trigger_passes() {
    let world = world_with_db(|_| {});
    let local = |size_bytes| LocalVolume { name: "x".into(), size_bytes, ..Default::default() };
    world.report_volume("a", local(1));
    world.start_operation("data", Kind::Move, "b");
    let mut commits = world.store.subscribe();
    let mut next_scope = || {
        let mut scope = Scope::default();
        block_on(commits.next())
            .unwrap()
            .changes
            .iter()
            .for_each(|change| scope.add_change(change));
        scope
    };
    world.report_volume("a", local(2));
    assert!(next_scope().is_empty());
    world.edit_volume("data", |volume| {
        volume.size_bytes = 5;
        volume.operation.as_mut().unwrap().progress.get_or_insert_default().done_bytes = 3;
    });
    assert!(next_scope().is_empty());
    world.report_stage("data", VolumeStage::AwaitingStop);
    assert!(next_scope().volumes.contains(world.volume("data").id()));
    world.report_volume("b", local(1));
    assert_eq!(next_scope(), Scope { retry_waiting: true, ..Scope::default() });
}

#[test]
fn reader_with_a_higher_priority_is_bound_to_the_new_volume() {
    let mut world = World::new(&["a", "b"]);
    world.create_service("app", 1, |s| {
        add_mount(s, "src=data,ro");
        s.priority = 5;
    });
    world.create_service("db", 1, with_volume);
    world.converge();
    world.assert_runs_on("app", &world.volume("data").node_id);
}
