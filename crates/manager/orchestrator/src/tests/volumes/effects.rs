//! Model-based test of the promise that a volume gains no writer, and that no task starts on other
//! data than its predecessor's, unless the user has accepted that.
//!
//! The orchestrator and the decision about effects are real. As in [`super::model`], the model
//! supplies the disks. Here they also hold unmanaged volumes of several names, and each copy lists
//! its writes.

use std::collections::BTreeSet;

use proptest::prelude::*;
use swarm_api::container::mount::Sharing;
use swarm_api::object::Stored;
use swarm_api::{FailureAction, UpdateConfig};
use swarm_spec::volume::accept::{Danger, EffectName};
use swarm_spec::volume::claim;

use super::*;
use crate::slot::bound_copy::{is_live, mounted_names};
use crate::testing::events::{NODES, config_with_cases};
use crate::volume::effect::{Acceptance, Change};

/// Both services run the same program. The second one starts without replicas.
const SERVICES: [&str; 2] = ["db", "renamed"];
const MOUNTS: [Option<&str>; 6] = [
    Some("src=data"),
    Some("src=other"),
    Some("src=data{{.Task.SlotSuffix}}"),
    Some("src=data,volume-label=swarm.sharing=all"),
    Some("src=data,volume-label=swarm.sharing=per-node"),
    None,
];
/// Number of steps in which an update or a move ends, unless a node is down.
const STEPS_TO_SETTLE: usize = 10;

/// A request that passes through the decision. Arguments of type `usize` are indexes into
/// [`SERVICES`], [`MOUNTS`] or [`NODES`].
#[derive(Clone, Copy, Debug)]
enum Request {
    Scale(usize, u64),
    Mount(usize, usize),
    MountAndScale(usize, usize, u64),
    /// Changes the mount together with an image that fails, which causes an automatic rollback.
    BrokenUpdate(usize, usize),
    /// Pins `db` to a node, or to none.
    Pin(Option<usize>),
    Rollback(usize),
    Drain(usize),
}

/// The user's reaction to an effect.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Consent {
    Decline,
    Accept,
    /// Commits the request without a decision, to show that the model notices the consequences.
    Bypass,
}

#[derive(Clone, Copy, Debug)]
enum Event {
    Request(Request, Consent),
    Activate(usize),
    NodeDown(usize),
    NodeUp(usize),
    CrashTask(usize),
    Run(usize),
}

fn event() -> impl Strategy<Value = Event> {
    let service = || prop_oneof![4 => Just(0usize), 1 => Just(1)];
    let mount = || 0..MOUNTS.len();
    let node = || 0..NODES.len();

    let request = prop_oneof![
        3 => (service(), 0u64..4).prop_map(|(service, count)| Request::Scale(service, count)),
        2 => (service(), mount()).prop_map(|(service, mount)| Request::Mount(service, mount)),
        3 => (service(), mount(), 1u64..4).prop_map(|(s, m, n)| Request::MountAndScale(s, m, n)),
        1 => (service(), mount()).prop_map(|(s, mount)| Request::BrokenUpdate(s, mount)),
        2 => prop::option::of(node()).prop_map(Request::Pin),
        2 => service().prop_map(Request::Rollback),
        2 => node().prop_map(Request::Drain),
    ];
    let consent = prop_oneof![3 => Just(Consent::Decline), 1 => Just(Consent::Accept)];
    prop_oneof![
        8 => (request, consent).prop_map(|(request, consent)| Event::Request(request, consent)),
        2 => node().prop_map(Event::Activate),
        1 => node().prop_map(Event::NodeDown),
        2 => node().prop_map(Event::NodeUp),
        1 => (0usize..6).prop_map(Event::CrashTask),
        7 => (1..=STEPS_TO_SETTLE).prop_map(Event::Run),
    ]
}

/// A node and a volume name.
type Location = (String, String);

struct Model {
    world: World,
    /// The writes in each copy.
    disks: BTreeMap<Location, BTreeSet<u64>>,
    /// The node of each managed volume, as of the last step.
    owners: BTreeMap<String, String>,
    /// The latest write to each volume name, by service.
    latest: BTreeMap<(String, String), u64>,
    /// The volume that the first slot of each service had when the cluster was last idle.
    first_volumes: BTreeMap<String, String>,
    /// The effects that the user has accepted, until they have happened.
    accepted: BTreeSet<EffectName>,
    write_count: u64,
    violations: Vec<String>,
}

impl Model {
    /// Returns a cluster in which `db` has written to the volume `data`.
    fn new() -> Self {
        let world = World::new(&NODES);
        for (name, replicas) in SERVICES.into_iter().zip([1, 0]) {
            world.create_service(name, replicas, |spec| {
                set_mount(spec, 0);
                let failure_action = FailureAction::FailureRollback.into();
                set_update_config(spec, UpdateConfig { failure_action, ..UpdateConfig::default() });
            });
        }

        let mut model = Self {
            world,
            disks: BTreeMap::new(),
            owners: BTreeMap::new(),
            latest: BTreeMap::new(),
            first_volumes: BTreeMap::new(),
            accepted: BTreeSet::new(),
            write_count: 0,
            violations: Vec::new(),
        };
        model.apply(Event::Run(3));
        assert_ne!(model.write_count, 0);
        model
    }

    fn apply(&mut self, event: Event) {
        match event {
            Event::Request(request, consent) => self.submit(request, consent),
            Event::Activate(node) => {
                self.world.set_availability(NODES[node], NodeAvailability::Active);
            }
            Event::NodeDown(node) => self.world.set_node_state(NODES[node], NodeState::NodeDown),
            Event::NodeUp(node) => self.world.set_node_state(NODES[node], NodeState::NodeReady),
            Event::CrashTask(index) => {
                if let Some(task) = self.running_tasks().get(index) {
                    self.world.report_state(&task.id, TaskState::Failed);
                }
            }
            Event::Run(steps) => (0..steps).for_each(|_| self.step()),
        }
    }

    /// Commits the request as the write path does.
    fn submit(&mut self, request: Request, consent: Consent) {
        let before = self.world.store.view();
        self.write(request);

        let after = self.world.store.view();
        let is_rollback = matches!(request, Request::Rollback(_));
        let acceptance = Acceptance { is_rollback, ..Acceptance::default() };
        let unaccepted = Change::between(&before, &after).unaccepted(&acceptance);

        match consent {
            Consent::Decline if !unaccepted.is_empty() => {
                self.world.store = Store::from_view(&before);
            }
            Consent::Accept => self.accepted.extend(unaccepted.into_iter().map(|item| item.name)),
            Consent::Decline | Consent::Bypass => {}
        }

        // The label is the user's choice to share the volume.
        let view = self.world.store.view();
        if view.all::<Service>().flat_map(claim::first_slot_claims).any(|claim| claim.is_shared()) {
            self.accepted.insert(EffectName::new(Danger::Shared, "data"));
        }
    }

    fn write(&self, request: Request) {
        let world = &self.world;
        match request {
            Request::Scale(service, replicas) => world.scale(SERVICES[service], replicas),
            Request::Mount(service, mount) => {
                world.update_service(SERVICES[service], |spec| set_mount(spec, mount));
            }
            Request::MountAndScale(service, mount, replicas) => {
                world.update_service(SERVICES[service], |spec| {
                    set_mount(spec, mount);
                    assert!(spec.set_replicas(replicas));
                });
            }
            Request::BrokenUpdate(service, mount) => {
                world.update_service(SERVICES[service], |spec| {
                    set_mount(spec, mount);
                    task_template(spec).container.as_mut().unwrap().image = "app:bad".into();
                });
            }
            Request::Pin(node) => world.update_service(SERVICES[0], |spec| {
                let pinned = node.map(|node| format!("node.id=={}", NODES[node]));
                constrain(spec, pinned.as_deref().unwrap_or("node.id!=none"));
            }),
            Request::Rollback(service) => {
                if let Some(previous) = world.get_service(SERVICES[service]).previous_spec {
                    world.update_service(SERVICES[service], |spec| spec.clone_from(&previous));
                }
            }
            Request::Drain(node) => world.set_availability(NODES[node], NodeAvailability::Drain),
        }
    }

    /// Lets the managers and the nodes that are up react to each other once.
    fn step(&mut self) {
        self.world.now += 4 * SECOND;
        self.world.run_passes();
        self.follow_moves();
        self.world.run_agents();
        self.create_volumes();
        self.report_inventories();

        self.check_writers();
        for task in self.running_tasks() {
            self.read_and_write(&task);
        }
        if self.is_idle() {
            self.check_first_volumes();
            self.forget_acceptances();
        }
    }

    /// Gives each volume that has changed its node the data from the previous one.
    fn follow_moves(&mut self) {
        for volume in self.world.store.view().all::<Volume>() {
            let name = volume.name().to_owned();
            if let Some(source) = self.owners.insert(name.clone(), volume.node_id.clone())
                && source != volume.node_id
            {
                let writes = self.disks.remove(&(source, name.clone())).unwrap_or_default();
                self.disks.insert((volume.node_id.clone(), name), writes);
            }
        }
    }

    fn create_volumes(&mut self) {
        let view = self.world.store.view();
        let is_prepared = |task: &&Task| {
            (TaskState::Ready..=TaskState::Running).contains(&task.state())
                && view.node_of(task).is_some_and(|node| !node.is_down())
        };
        for task in view.all::<Task>().filter(is_prepared) {
            if let Some(location) = self.location(task) {
                self.disks.entry(location).or_default();
            }
        }
    }

    fn report_inventories(&self) {
        let view = self.world.store.view();
        for node in view.all::<Node>().filter(|node| !node.is_down()) {
            let mut volumes = Vec::new();
            for (_, name) in self.disks.keys().filter(|(node_id, _)| *node_id == node.id) {
                let mut local = LocalVolume { name: name.clone(), ..LocalVolume::default() };
                if let Some(volume) = view.by_name::<Volume>(name).filter(|v| v.node_id == node.id)
                {
                    local.volume_id.clone_from(&volume.id);
                    local.generation = volume.generation;
                    if volume.condition() != VolumeCondition::Present {
                        self.world.edit_volume(name, |v| v.set_condition(VolumeCondition::Present));
                    }
                }
                volumes.push(local);
            }

            if volumes != node.volumes {
                self.world.edit::<Node>(&node.id, |node| node.volumes.clone_from(&volumes));
            }
        }
    }

    /// Returns the running tasks on the nodes that are up.
    fn running_tasks(&self) -> Vec<Task> {
        let view = self.world.store.view();
        let running = view.all::<Task>().filter(|task| task.state() == TaskState::Running);
        running.filter(|task| view.node_of(task).is_some_and(|n| !n.is_down())).cloned().collect()
    }

    fn location(&self, task: &Task) -> Option<Location> {
        let service = self.world.get_service(&task.service_id);
        let name = mounted_names(&service, task).next()?;
        Some((task.node_id.clone(), name))
    }

    fn has_accepted(&self, dangers: &[Danger], name: &str) -> bool {
        dangers.iter().any(|&danger| self.accepted.contains(&EffectName::new(danger, name)))
    }

    fn check_writers(&mut self) {
        let mut in_use = BTreeSet::new();
        for task in self.running_tasks() {
            let Some(location) = self.location(&task) else { continue };
            let choices = [Danger::Shared, Danger::Diverging, Danger::SecondWriter];
            if !self.has_accepted(&choices, &location.1) && !in_use.insert(location.clone()) {
                self.violations.push(format!("{location:?} has a second writer"));
            }
        }
    }

    fn read_and_write(&mut self, task: &Task) {
        let Some(location) = self.location(task) else { return };
        let key = (task.service_id.clone(), location.1.clone());
        let name = &location.1;

        let mount = &task.container().unwrap().mounts[0];
        let has_own_volume = Sharing::of(mount) == Some(Sharing::PerNode)
            || (task.volumes.is_empty() && self.has_accepted(&[Danger::Diverging], name));
        let losses = [Danger::OtherCopy, Danger::Empty, Danger::LeftBehind, Danger::Unmounted];
        let may_differ = has_own_volume || self.has_accepted(&losses, name);

        let writes = self.disks.entry(location.clone()).or_default();
        if !may_differ && self.latest.get(&key).is_some_and(|write| !writes.contains(write)) {
            self.violations.push(format!("{} lacks a write in {location:?}", task.slot_name()));
        }

        // The copies that the user has asked to be separate promise nothing about each other.
        self.write_count += 1;
        writes.insert(self.write_count);
        if has_own_volume && self.world.get_service(&task.service_id).replicas() != Some(1) {
            self.latest.remove(&key);
        } else {
            self.latest.insert(key, self.write_count);
        }
    }

    /// Returns whether every service has exactly its replicas, all of which run the current spec.
    fn is_idle(&self) -> bool {
        let view = self.world.store.view();
        let has_converged = |service: &Service| {
            let active = view.tasks_by_service(service.id()).filter(|task| !task.is_terminal());
            let tasks: Vec<&Task> = active.collect();
            Some(tasks.len() as u64) == service.replicas()
                && tasks.iter().all(|task| {
                    is_live(task)
                        && task.state() == TaskState::Running
                        && task.container() == service.container()
                })
        };
        view.all::<Service>().all(has_converged)
            && view.all::<Volume>().all(|volume| volume.operation.is_none())
            && view.all::<Node>().all(|node| !node.is_down())
    }

    /// Checks that each service that runs still has the volume of its first slot.
    fn check_first_volumes(&mut self) {
        for service in SERVICES.map(|name| self.world.get_service(name)) {
            let tasks = self.world.active_tasks(&service.id);
            if tasks.is_empty() {
                continue;
            }

            let names: BTreeSet<String> =
                tasks.iter().flat_map(|task| mounted_names(&service, task)).collect();
            if let Some(name) = self.first_volumes.remove(&service.id)
                && !names.contains(&name)
                && !self.has_accepted(&[Danger::Unmounted], &name)
            {
                self.violations.push(format!("{} has lost the volume {name}", service.id));
            }

            // A volume that an update adds is established when the update has completed.
            let mount = service.container().unwrap().mounts.first();
            let first = mount.and_then(|mount| claim::volume_name(&service, mount, 1));
            if let Some(name) = first.filter(|name| names.contains(name))
                && service.update_state() != UpdateState::Updating
            {
                self.first_volumes.insert(service.id.clone(), name);
            }
        }
    }

    /// Ends all acceptances once a single task has everything that any task has written. They must
    /// not excuse what a later change does.
    fn forget_acceptances(&mut self) {
        let [task] = &self.running_tasks()[..] else { return };
        let service = self.world.get_service(&task.service_id);
        let claims = claim::first_slot_claims(&service);
        if task.volumes.is_empty() || claims.iter().any(|claim| claim.is_shared()) {
            return;
        }

        let current = self.location(task).map(|(_, name)| (service.id.clone(), name));
        self.latest.retain(|key, _| Some(key) == current.as_ref());
        self.first_volumes.retain(|id, _| *id == service.id);
        self.accepted.clear();
    }
}

fn set_mount(spec: &mut ServiceSpec, index: usize) {
    task_template(spec).container.as_mut().unwrap().mounts.clear();
    if let Some(options) = MOUNTS[index] {
        add_mount(spec, options);
    }
}

fn violations(events: &[Event]) -> Vec<String> {
    let mut model = Model::new();
    for &event in events {
        model.apply(event);
    }
    model.apply(Event::Run(STEPS_TO_SETTLE));
    model.violations
}

proptest! {
    #![proptest_config(config_with_cases(32))]
    #[test]
    fn data_and_writers_change_only_as_accepted(events in prop::collection::vec(event(), 1..30)) {
        prop_assert_eq!(violations(&events), Vec::<String>::new());
    }
}

/// Shows that the property holds because of the decision, and that the model can detect each loss.
#[test]
fn each_loss_happens_without_the_decision() {
    let per_node = Event::Request(Request::MountAndScale(0, 4, 1), Consent::Decline);
    let settle = Event::Run(STEPS_TO_SETTLE);
    let moved_away =
        [per_node, settle, Event::Request(Request::Drain(0), Consent::Decline), settle];

    for (prelude, request, expected) in [
        (&[][..], Request::Scale(0, 2), "has a second writer"),
        (&[], Request::Scale(1, 1), "has a second writer"),
        (&[], Request::Mount(0, 1), "has lost the volume data"),
        (&moved_away, Request::Mount(0, 0), "lacks a write"),
    ] {
        let run = |consent| violations(&[prelude, &[Event::Request(request, consent)]].concat());

        let found = run(Consent::Bypass);
        assert!(found.iter().any(|text| text.contains(expected)), "{request:?}: {found:?}");
        assert_eq!(run(Consent::Decline), [""; 0], "{request:?}");
        assert_eq!(run(Consent::Accept), [""; 0], "{request:?}");
    }
}
