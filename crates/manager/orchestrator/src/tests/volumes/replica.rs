//! Data stays with its replica: anonymous volumes and host directories, on a model of the nodes.

use proptest::prelude::*;
use swarm_api::volume::MAINTENANCE_LABEL;
use swarm_api::volume::replica_data::{BIND_MOUNTS_LABEL, SHARED};
use swarm_api::{CanaryConfig, CanaryState};

use super::*;
use crate::testing::events::{NODES, config_with_cases};
use crate::volume::effect::{Acceptance, Change};

mod nodes;

use nodes::{Nodes, Program};

const BIND: &str = "type=bind,src=/srv/db";

fn set_maintenance(world: &World, node: &str) {
    world.set_node_label(node, MAINTENANCE_LABEL, "true");
    world.set_availability(node, NodeAvailability::Drain);
}

/// Marks the node as down, with or without the notice of a host shutdown.
fn take_down(world: &World, node: &str, is_planned: bool) {
    world.edit::<Node>(node, |n| n.description.as_mut().unwrap().shutting_down = is_planned);
    world.set_node_state(node, NodeState::NodeDown);
}

/// Returns the names of the effects that prevent a change, which is not committed.
fn rejected(world: &mut World, change: impl FnOnce(&World)) -> Vec<String> {
    let before = world.store.view();
    change(world);
    let after = world.store.view();
    world.store = Store::from_view(&before);

    let unaccepted = Change::between(&before, &after).unaccepted(&Acceptance::default());
    unaccepted.iter().map(|item| item.name.to_string()).collect()
}

#[test]
fn change_that_leaves_a_directory_needs_an_acceptance() {
    const LEFT: [&str; 1] = ["left-behind:/srv/db"];
    let mut nodes = Nodes::new(Program::Stateless, |spec| add_mount(spec, BIND));
    let world = &mut nodes.world;
    let drain = |world: &World| world.set_availability("a", NodeAvailability::Drain);

    assert_eq!(rejected(world, drain), LEFT);
    assert_eq!(rejected(world, |w| w.update_service("db", |s| constrain(s, "node.id!=a"))), LEFT);
    assert_eq!(rejected(world, |w| set_maintenance(w, "a")), [""; 0]);
    assert_eq!(rejected(world, |w| w.set_availability("b", NodeAvailability::Drain)), [""; 0]);

    world.scale("db", 0);
    assert_eq!(rejected(world, drain), [""; 0]);
    drain(world);
    assert_eq!(rejected(world, |w| w.scale("db", 1)), LEFT);
}

#[test]
fn mount_over_an_anonymous_volume_with_data_needs_an_acceptance() {
    for (program, mount, expected) in [
        (Program::Database, "src=named,target=/data", &["unmounted:/data"][..]),
        (Program::Database, "type=tmpfs,target=/data", &["unmounted:/data"]),
        (Program::Database, "target=/data", &[]),
        (Program::Database, "src=named,target=/other", &[]),
        (Program::Stateless, "src=named,target=/data", &[]),
    ] {
        let mut nodes = Nodes::new(program, |_| {});
        let add = |spec: &mut ServiceSpec| {
            let container = task_template(spec).container.as_mut().unwrap();
            container.mounts.push(mount::parse_csv(mount).unwrap());
        };
        assert_eq!(
            rejected(&mut nodes.world, |w| w.update_service("db", add)),
            expected,
            "{mount}"
        );
    }
}

#[test]
fn stateless_service_overlaps_fails_over_and_leaves_nothing() {
    let mut nodes = Nodes::new(Program::Stateless, |_| {});
    nodes.update("app:2");
    nodes.settle();
    nodes.world.set_availability(&nodes.host(), NodeAvailability::Drain);
    nodes.settle();
    assert_eq!(nodes.steps_without_task, 0);

    let lost = nodes.host();
    take_down(&nodes.world, &lost, true);
    nodes.settle();
    assert_ne!(nodes.host(), lost);
    assert_eq!(nodes.volumes(), []);
}

#[test]
fn data_that_is_written_only_at_the_stop_is_kept() {
    let mut nodes = Nodes::new(Program::SavesAtStop, |_| {});
    nodes.world.set_availability("a", NodeAvailability::Drain);
    nodes.settle();

    let [volume] = &nodes.volumes()[..] else { panic!("{:#?}", nodes.volumes()) };
    assert_eq!(volume.node_id, nodes.host());
    assert_eq!(nodes.content(), 1, "the replica has what its first task saved");
}

#[test]
fn replica_leaves_a_lost_node_only_for_another_one_and_its_copy_is_kept() {
    let mut nodes = Nodes::new(Program::Database, |_| {});
    nodes.has_lost_node = true;
    ["b", "c"].iter().for_each(|node| nodes.world.set_availability(node, NodeAvailability::Pause));
    take_down(&nodes.world, "a", false);
    nodes.settle();
    assert_eq!(nodes.volumes()[0].retained, []);

    nodes.world.set_availability("b", NodeAvailability::Active);
    nodes.settle();
    assert_eq!(nodes.host(), "b");
    let retained = &nodes.volumes()[0].retained[0];
    assert_eq!((retained.node_id.as_str(), retained.is_kept), ("a", true));
}

#[test]
fn repeated_losses_keep_a_bounded_number_of_copies() {
    let mut nodes = Nodes::new(Program::Database, |_| {});
    nodes.has_lost_node = true;
    for _ in 0..6 {
        let host = nodes.host();
        take_down(&nodes.world, &host, false);
        nodes.settle();
        nodes.world.set_node_state(&host, NodeState::NodeReady);
    }
    assert_eq!(nodes.volumes()[0].retained.iter().filter(|copy| copy.is_kept).count(), 3);
}

#[test]
fn image_with_own_files_gets_a_new_volume_and_a_rollback_the_old_one() {
    let mut nodes = Nodes::new(Program::Database, |_| {});
    let original = nodes.volumes().remove(0);
    nodes.world.update_service(&nodes.id, |spec| {
        spec.update = Some(UpdateConfig { monitor: seconds(3600), ..Default::default() });
    });
    nodes.update("files:1");
    nodes.settle();
    assert_eq!(nodes.volumes().len(), 2);

    nodes.update("app:1");
    nodes.settle();
    assert_eq!(nodes.mounted_name(), original.name());

    nodes.world.now += 3600 * SECOND;
    nodes.settle();
    assert_eq!(nodes.volumes().len(), 1);
    let view = nodes.world.store.view();
    let replaced = view.pending_delete::<Volume>().next().unwrap();
    assert!(replaced.id != original.id && !replaced.retained[0].expired, "{replaced:#?}");
}

#[test]
fn volume_outlives_a_stack_but_not_a_separate_service() {
    let mut nodes = Nodes::new(Program::Database, |_| {});
    let name = nodes.mounted_name();
    assert!(nodes.volumes()[0].anonymous.as_ref().unwrap().program.is_some());
    nodes.redeploy("shop");
    nodes.settle();
    assert_eq!(nodes.mounted_name(), name);

    nodes.expect_empty();
    nodes.redeploy("");
    nodes.settle();
    nodes.world.remove::<Service>(&nodes.id);
    nodes.settle();
    let names: Vec<String> = nodes.volumes().iter().map(|v| v.name().to_owned()).collect();
    assert_eq!(names, [name]);
}

#[test]
fn canary_release_does_not_replace_the_volume_of_a_replica() {
    for replicas in [1, 2] {
        let mut nodes = Nodes::new(Program::SavesAtStop, |_| {});
        nodes.world.scale("db", replicas);
        nodes.settle();
        nodes.update("app:2");
        nodes.settle();
        let volumes = nodes.volumes();

        nodes.world.update_service("db", |spec| spec.canary = Some(CanaryConfig::standard()));
        nodes.update("app:3");
        nodes.world.edit::<Service>("db", |service| {
            let spec_version = service.spec_version;
            service.canary = Some(CanaryState { spec_version, ..CanaryState::default() });
        });
        nodes.settle();
        assert_eq!(nodes.world.tasks("db").iter().any(|task| task.canary), replicas > 1);

        nodes.world.edit::<Service>("db", |s| s.canary.iter_mut().for_each(|c| c.promote = true));
        nodes.settle();
        let tasks = nodes.world.active_tasks("db");
        assert!(
            !volumes.is_empty() && tasks.iter().all(|t| t.container().unwrap().image == "app:3")
        );
        assert!(volumes.iter().all(|v| tasks.iter().any(|task| task.volumes == [v.binding()])));
    }
}

#[test]
fn global_service_keeps_a_volume_on_each_node() {
    let mut nodes = Nodes::new(Program::Database, as_global);
    nodes.update("app:2");
    nodes.settle();
    for availability in [NodeAvailability::Drain, NodeAvailability::Active] {
        nodes.world.set_availability("b", availability);
        nodes.settle();
    }

    let mut hosts: Vec<String> = nodes.volumes().into_iter().map(|v| v.node_id).collect();
    hosts.sort();
    assert_eq!(hosts, NODES);
    assert_eq!(nodes.world.running_count(&nodes.id), NODES.len());
}

#[test]
fn tasks_of_an_older_cluster_keep_running_and_get_their_volumes_when_it_is_finalized() {
    let world = World::new(&NODES);
    world.edit::<Cluster>("cluster", |cluster| cluster.cluster_version = "0.1".into());
    let mut nodes = Nodes::in_world(world, Program::Database, |spec| add_mount(spec, BIND));
    nodes.expect_empty();
    nodes.crash();
    nodes.settle();
    let tasks = nodes.world.active_tasks(&nodes.id);
    assert_eq!(nodes.volumes(), []);
    let effects = rejected(&mut nodes.world, |world| world.set_image("db", "app:2"));
    assert_eq!(effects, ["left-behind:/data", "left-behind:/srv/db"]);

    nodes.world.edit::<Cluster>("cluster", |cluster| cluster.cluster_version = "0.2".into());
    nodes.world.run_passes();
    assert_eq!(nodes.world.active_tasks(&nodes.id)[0].id, tasks[0].id);

    // The history has a task with older data, which the update must not return to.
    let name = nodes.mounted_name();
    nodes.update("app:2");
    nodes.settle();
    assert_eq!(nodes.mounted_name(), name);
    assert_eq!(nodes.volumes().len(), 1);
}

#[test]
fn single_replica_waits_for_the_node_of_its_directory() {
    let mut nodes = Nodes::new(Program::Stateless, |spec| add_mount(spec, BIND));
    nodes.update("app:2");
    nodes.settle();
    assert_eq!(nodes.host(), "a");
    assert!(nodes.steps_without_task > 0, "the tasks must not overlap");

    take_down(&nodes.world, "a", false);
    nodes.redeploy("shop");
    nodes.settle();
    let message = nodes.world.pending_message(&nodes.id);
    assert!(message.starts_with("directory /srv/db is on node a: "), "{message}");

    nodes.world.set_node_state("a", NodeState::NodeReady);
    nodes.settle();
    set_maintenance(&nodes.world, "a");
    nodes.settle();
    assert_eq!(nodes.world.running_count(&nodes.id), 0);
}

#[test]
fn accepted_drain_gives_the_replica_the_directory_of_its_new_node() {
    let mut nodes = Nodes::new(Program::Stateless, |spec| add_mount(spec, BIND));
    nodes.world.set_availability("a", NodeAvailability::Drain);
    nodes.settle();
    let host = nodes.host();

    nodes.world.set_availability("a", NodeAvailability::Active);
    nodes.update("app:2");
    nodes.settle();
    assert!(host != "a" && nodes.host() == host);
    assert_eq!(nodes.world.get_node("a").host_directories, []);
}

#[test]
fn other_host_paths_hold_nothing_in_place() {
    let changes: [fn(&mut ServiceSpec); 3] = [
        |spec| add_mount(spec, "type=bind,src=/nfs/db"),
        |spec| add_mount(spec, "type=bind,src=/srv/db,readonly"),
        |spec| {
            add_mount(spec, BIND);
            let labels = &mut spec.annotations.as_mut().unwrap().labels;
            labels.insert(BIND_MOUNTS_LABEL.into(), SHARED.into());
        },
    ];
    for change in changes {
        let mut nodes = Nodes::new(Program::Stateless, change);
        take_down(&nodes.world, "a", false);
        nodes.settle();
        assert_ne!(nodes.host(), "a");
    }
}

/// Arguments of type `usize` are indexes into [`NODES`].
#[derive(Clone, Copy, Debug)]
enum Event {
    Update,
    Crash,
    Scale(u64),
    Redeploy,
    Drain(usize),
    Maintenance(usize),
    Activate(usize),
    Reboot(usize),
    Lose(usize),
    NodeUp(usize),
    Run(usize),
}

fn event() -> impl Strategy<Value = Event> {
    let node = || 0..NODES.len();
    let node_change = prop_oneof![
        2 => node().prop_map(Event::Drain),
        1 => node().prop_map(Event::Maintenance),
        2 => node().prop_map(Event::Activate),
        1 => node().prop_map(Event::Reboot),
        1 => node().prop_map(Event::Lose),
        2 => node().prop_map(Event::NodeUp),
    ];
    prop_oneof![
        2 => Just(Event::Update),
        1 => Just(Event::Crash),
        1 => (0u64..4).prop_map(Event::Scale),
        1 => Just(Event::Redeploy),
        5 => node_change,
        6 => (1usize..6).prop_map(Event::Run),
    ]
}

fn apply(nodes: &mut Nodes, index: usize, event: Event) {
    let world = &nodes.world;
    match event {
        Event::Update => nodes.update(&format!("app:v{index}")),
        Event::Crash => nodes.crash(),
        Event::Scale(replicas) => world.scale(&nodes.id, replicas),
        Event::Redeploy => nodes.redeploy("shop"),
        Event::Drain(node) => world.set_availability(NODES[node], NodeAvailability::Drain),
        Event::Maintenance(node) => set_maintenance(world, NODES[node]),
        Event::Activate(node) => world.set_availability(NODES[node], NodeAvailability::Active),
        Event::Reboot(node) => take_down(world, NODES[node], true),
        Event::Lose(node) => {
            take_down(world, NODES[node], false);
            nodes.has_lost_node = true;
        }
        Event::NodeUp(node) => {
            world.edit::<Node>(NODES[node], |n| {
                n.description.as_mut().unwrap().shutting_down = false
            });
            world.set_node_state(NODES[node], NodeState::NodeReady);
        }
        Event::Run(steps) => (0..steps).for_each(|_| nodes.step()),
    }
}

proptest! {
    #![proptest_config(config_with_cases(32))]

    /// [`Nodes`] checks the data at each start of a task.
    #[test]
    fn replica_always_starts_on_its_latest_data(events in prop::collection::vec(event(), 1..25)) {
        let mut nodes = Nodes::new(Program::Database, |_| {});
        for (index, event) in events.into_iter().enumerate() {
            apply(&mut nodes, index, event);
        }

        for node in 0..NODES.len() {
            apply(&mut nodes, 0, Event::NodeUp(node));
            apply(&mut nodes, 0, Event::Activate(node));
        }
        nodes.world.scale(&nodes.id, 1);
        nodes.world.now += 600 * SECOND;
        nodes.settle();
        prop_assert_eq!(nodes.world.running_count(&nodes.id), 1);
        prop_assert!(nodes.volumes().len() <= 3, "{:#?}", nodes.volumes());
    }

    #[test]
    fn replica_leaves_its_directory_only_as_accepted(
        events in prop::collection::vec(event(), 1..25),
    ) {
        let mut nodes = Nodes::new(Program::Stateless, |spec| add_mount(spec, BIND));
        for (index, event) in events.into_iter().enumerate() {
            let before = nodes.world.store.view();
            let id = nodes.id.clone();
            apply(&mut nodes, index, event);

            let after = nodes.world.store.view();
            if !Change::between(&before, &after).unaccepted(&Acceptance::default()).is_empty() {
                nodes.world.store = Store::from_view(&before);
                nodes.id = id;
            }
            if nodes.world.get_service(&nodes.id).replicas() > Some(1) {
                break;
            }

            let view = nodes.world.store.view();
            let mut tasks = view.all::<Task>();
            prop_assert!(tasks.all(|task| task.node_id.is_empty() || task.node_id == "a"));
        }
    }
}
