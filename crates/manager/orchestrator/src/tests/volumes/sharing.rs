//! The ways to add replicas to a service with a volume, and what happens to its existing data.

use swarm_api::{FailureAction, UpdateConfig, UpdateOrder, UpdateState};

use super::*;

fn grow(world: &World, replicas: u64, mount: &str) {
    world.update_service("db", |spec| {
        spec.mode = Some(service_spec::Mode::Replicated(ReplicatedMode { replicas }));
        task_template(spec).container.as_mut().unwrap().mounts.clear();
        add_mount(spec, mount);
    });
}

/// Returns each running task as `SLOT on NODE with VOLUMES`, with the names of managed volumes.
fn placement(world: &World) -> Vec<String> {
    let mut lines = Vec::new();
    for task in world.active_tasks("db").iter().filter(|task| task.state() == TaskState::Running) {
        let volumes: Vec<&str> = task.volumes.iter().map(|volume| volume.name.as_str()).collect();
        lines.push(format!("{} on {} with {volumes:?}", task.slot, task.node_id));
    }
    lines.sort();
    lines
}

#[test]
fn first_replica_keeps_the_data_with_each_choice() {
    let shared = [r#"1 on a with ["data"]"#, r#"2 on a with ["data"]"#];
    let per_replica = [r#"1 on a with ["data"]"#, r#"2 on b with ["data-2"]"#];
    let per_node = ["1 on a with []", "2 on b with []"];

    for (mount, expected) in [
        ("src=data,volume-label=swarm.sharing=all", shared),
        ("src=data{{.Task.SlotSuffix}}", per_replica),
        ("src=data,volume-label=swarm.sharing=per-node", per_node),
    ] {
        for order in [UpdateOrder::StopFirst, UpdateOrder::StartFirst] {
            let config = UpdateConfig { order: order.into(), ..UpdateConfig::default() };
            let mut world = world_with_db(|spec| set_update_config(spec, config));

            grow(&world, 2, mount);
            world.advance_secs(120);

            assert_eq!(placement(&world), expected, "{mount} {order:?}");
        }
    }
}

#[test]
fn volume_of_a_node_never_gets_a_second_replica() {
    let mut world = world_with_db(|_| {});

    grow(&world, 4, "src=data,volume-label=swarm.sharing=per-node");
    world.advance_secs(120);

    assert_eq!(world.running_count("db"), 3);
}

#[test]
fn first_replica_returns_to_its_data_on_a_node_after_scaling_to_zero() {
    let mut world = world_with_db(|_| {});
    grow(&world, 0, "src=data,volume-label=swarm.sharing=per-node");
    world.advance_secs(120);

    // The scheduler alone would now choose an idle node.
    world.create_service("busy", 2, |spec| constrain(spec, "node.id==a"));
    world.converge();
    world.scale("db", 1);
    world.advance_secs(120);

    assert_eq!(placement(&world), ["1 on a with []"]);
}

#[test]
fn new_service_with_a_shared_volume_runs_on_one_node() {
    let mut world = World::new(&["a", "b"]);
    world.create_service("db", 2, |s| add_mount(s, "src=data,volume-label=swarm.sharing=all"));
    world.converge();

    assert_eq!(placement(&world), [r#"1 on a with ["data"]"#, r#"2 on a with ["data"]"#]);
}

#[test]
fn new_first_slot_takes_the_volume_over_from_another_slot() {
    let mut world = world_with_db(|_| {});
    let only_task = world.active_tasks("db").remove(0);
    world.edit::<Task>(&only_task.id, |task| task.slot = 3);

    grow(&world, 2, "src=data{{.Task.SlotSuffix}}");
    world.run_passes();
    assert!(world.active_tasks("db").iter().all(|task| task.id != only_task.id));

    world.advance_secs(120);
    assert_eq!(placement(&world)[0], r#"1 on a with ["data"]"#);
    assert_eq!(world.running_count("db"), 2);
}

#[test]
fn replicas_that_share_a_volume_can_get_their_own() {
    let mut world = world_with_db(|_| {});
    grow(&world, 2, "src=data,volume-label=swarm.sharing=all");
    world.advance_secs(120);

    grow(&world, 2, "src=data{{.Task.SlotSuffix}}");
    world.advance_secs(120);

    let placement = placement(&world);
    assert_eq!(placement[0], r#"1 on a with ["data"]"#);
    assert!(placement[1].ends_with(r#"["data-2"]"#), "{placement:?}");
}

#[test]
fn automatic_rollback_does_not_add_a_writer() {
    let failure_action = FailureAction::FailureRollback.into();
    let mut world = World::new(&["a", "b"]);
    world.create_service("db", 2, |spec| {
        with_volume(spec);
        set_update_config(spec, UpdateConfig { failure_action, ..UpdateConfig::default() });
    });
    world.converge();

    world.update_service("db", |spec| {
        spec.mode = Some(service_spec::Mode::Replicated(ReplicatedMode { replicas: 1 }));
        task_template(spec).container.as_mut().unwrap().image = "bad:2".into();
    });
    world.advance_secs(120);

    assert_eq!(world.update_state("db"), UpdateState::UpdatePaused);
    let message = world.get_service("db").update_status.unwrap().message;
    assert!(
        message.ends_with("run 'swarmctl service rollback --accept shared:data db'"),
        "{message}"
    );
}

#[test]
fn automatic_rollback_removes_a_volume_that_the_failed_update_has_added() {
    let failure_action = FailureAction::FailureRollback.into();
    let mut world = world_with_db(|spec| {
        set_update_config(spec, UpdateConfig { failure_action, ..UpdateConfig::default() });
    });

    world.update_service("db", |spec| {
        add_mount(spec, "src=logs");
        set_standby(spec, "manual");
        task_template(spec).container.as_mut().unwrap().image = "bad:2".into();
    });
    world.advance_secs(120);

    assert_eq!(world.update_state("db"), UpdateState::RollbackCompleted);
    world.assert_runs_on("db", "a");
}
