//! Model-based test of the promise that no task sees empty or older data unless the user agreed.
//!
//! The orchestrator is real. The model supplies the nodes' disks, on which a copy holds a single
//! number. Each running task checks that number and then replaces it with a new one.

use std::collections::BTreeSet;

use proptest::prelude::*;
use swarm_api::time::UnixTime;
use swarm_api::{RecentNodes, UpdateOrder};
use swarm_raft_store::View;

use super::*;
use crate::simulate::volume::{is_awaiting_volumes, report_operations};
use crate::testing::events::{NODES, config_with_cases};
use crate::volume::failover::standby_copy;
use crate::volume::recovery::{await_confirmation, await_inventories};

mod late_node;
mod standby;

/// Both services mount the volume `data`. The first is deployed with one replica.
const SERVICES: [&str; 2] = ["db", "web"];
/// Content of a new volume.
const EMPTY: u64 = 0;
/// Number of steps in which every operation ends and every task starts, unless a node is down.
const STEPS_TO_SETTLE: usize = 8;

/// Arguments of type `usize` are indexes into [`SERVICES`] or [`NODES`].
#[derive(Clone, Copy, Debug)]
enum Event {
    Deploy(usize),
    Scale(usize, u64),
    UpdateStartFirst(usize),
    Drain(usize),
    Activate(usize),
    NodeDown(usize),
    NodeUp(usize),
    /// Adds the last of the nodes, unless it has joined before.
    Join,
    Move(usize),
    Backup,
    Restore(usize),
    Abandon,
    /// Gives `db` a standby copy with this failover mode.
    Standby(&'static str),
    /// Fails over as with `--force`.
    Failover,
    /// Removes both services and the volume.
    Prune,
    SaveSnapshot,
    /// The nodes that are down reconnect only with a later `NodeUp`.
    RecoverSnapshot,
    /// Recovers the saved state without asking for consent, like `--force-new-cluster`.
    ForceRecovery,
    ConfirmRecovery,
    /// Runs steps until an operation is committed, and stops before its node activates the copy.
    RunUntilCommit,
    /// Runs this many steps, so that other events also arrive in the middle of an operation.
    Run(usize),
}

fn event() -> impl Strategy<Value = Event> {
    let service = || 0..SERVICES.len();
    let node = || 0..NODES.len();

    let deployment = prop_oneof![
        service().prop_map(Event::Deploy),
        (service(), 0u64..4).prop_map(|(service, replicas)| Event::Scale(service, replicas)),
        service().prop_map(Event::UpdateStartFirst),
    ];
    let node_change = prop_oneof![
        node().prop_map(Event::Drain),
        node().prop_map(Event::Activate),
        node().prop_map(Event::NodeDown),
        node().prop_map(Event::NodeUp),
    ];
    let data_change = prop_oneof![
        2 => node().prop_map(Event::Move),
        2 => Just(Event::Backup),
        3 => node().prop_map(Event::Restore),
        1 => Just(Event::Abandon),
        2 => prop::sample::select(vec!["manual", "auto"]).prop_map(Event::Standby),
        2 => Just(Event::Failover),
        1 => Just(Event::Prune),
        2 => Just(Event::SaveSnapshot),
        2 => Just(Event::RecoverSnapshot),
        1 => prop::sample::select(vec![Event::ForceRecovery, Event::ConfirmRecovery]),
        2 => Just(Event::RunUntilCommit),
    ];
    prop_oneof![
        2 => deployment,
        3 => node_change,
        4 => data_change,
        5 => (1..=STEPS_TO_SETTLE).prop_map(Event::Run),
    ]
}

/// One generation of a volume on a disk.
#[derive(Clone, Debug)]
struct DiskCopy {
    volume_id: String,
    generation: u64,
    content: u64,
}

impl DiskCopy {
    fn is(&self, volume_id: &str, generation: u64) -> bool {
        self.volume_id == volume_id && self.generation == generation
    }
}

/// The copies of `data` on a node. Retired copies are omitted, because no task can mount them.
#[derive(Debug, Default)]
struct Disk {
    active: Option<DiskCopy>,
    /// The results of moves, restores and standby refreshes.
    sealed: Vec<DiskCopy>,
    recent_nodes: RecentNodes,
}

struct Model {
    world: World,
    disks: BTreeMap<String, Disk>,
    /// The latest write, and the other contents that the user has asked for since.
    acceptable: BTreeSet<u64>,
    last_write: u64,
    /// For each write, the content that it replaced and its time.
    writes: BTreeMap<u64, (u64, UnixTime)>,
    backup: Option<u64>,
    snapshot: Option<View>,
    update_count: u64,
    /// Whether the last of the nodes has joined, even if a recovery has undone that.
    has_joined: bool,
}

impl Model {
    /// Returns a cluster in which `db` has written to its volume.
    fn new() -> Self {
        Self::with_nodes(&NODES)
    }

    fn with_nodes(nodes: &[&str]) -> Self {
        let mut model = Self {
            world: World::new(nodes),
            has_joined: nodes.len() == NODES.len(),
            disks: NODES.iter().map(|node| ((*node).to_owned(), Disk::default())).collect(),
            acceptable: BTreeSet::from([EMPTY]),
            last_write: EMPTY,
            writes: BTreeMap::new(),
            backup: None,
            snapshot: None,
            update_count: 0,
        };
        model.apply_and_settle(Event::Deploy(0));
        assert_ne!(model.last_write, EMPTY);
        model
    }

    fn volume(&self) -> Option<Volume> {
        self.world.store.view().by_name::<Volume>("data").cloned()
    }

    fn has_service(&self, index: usize) -> bool {
        self.world.store.view().by_name::<Service>(SERVICES[index]).is_some()
    }

    fn is_member(&self, node: &str) -> bool {
        self.world.store.view().get::<Node>(swarm_api::id::Id::new(node)).is_some()
    }

    fn is_up(&self, node: &str) -> bool {
        let view = self.world.store.view();
        view.get::<Node>(swarm_api::id::Id::new(node)).is_some_and(|node| !node.is_down())
    }

    fn apply_and_settle(&mut self, event: Event) {
        self.apply(event);
        self.apply(Event::Run(STEPS_TO_SETTLE));
    }

    /// Applies the event, unless the control API would reject it.
    fn apply(&mut self, event: Event) {
        // Replicas without a managed volume have separate local ones, as in Docker.
        let is_managed = self.volume().is_some();

        match event {
            Event::Deploy(index) if !self.has_service(index) && (index == 0 || is_managed) => {
                self.world.create_service(SERVICES[index], index as u64 + 1, with_volume);
            }
            Event::Scale(index, replicas) if self.has_service(index) && is_managed => {
                self.world.scale(SERVICES[index], replicas);
            }
            Event::UpdateStartFirst(index) if self.has_service(index) => self.update(index),
            Event::Standby(failover) if self.has_service(0) => {
                self.world.update_service(SERVICES[0], |spec| set_standby(spec, failover));
            }
            Event::Join => self.join(),
            Event::Drain(node)
            | Event::Activate(node)
            | Event::NodeDown(node)
            | Event::NodeUp(node)
            | Event::Move(node)
            | Event::Restore(node)
                if !self.is_member(NODES[node]) => {}
            Event::Drain(node) => self.world.set_availability(NODES[node], NodeAvailability::Drain),
            Event::Activate(node) => {
                self.world.set_availability(NODES[node], NodeAvailability::Active);
            }
            Event::NodeDown(node) => self.world.set_node_state(NODES[node], NodeState::NodeDown),
            // No node of the model has registered, but only the last one can be unknown to a snapshot.
            Event::NodeUp(node)
                if node == NODES.len() - 1 && self.world.get_node(NODES[node]).is_unconfirmed() => {
            }
            Event::NodeUp(node) => self.world.set_node_state(NODES[node], NodeState::NodeReady),
            Event::SaveSnapshot if is_managed => self.snapshot = Some(self.world.store.view()),
            Event::RecoverSnapshot if self.snapshot.is_some() => {
                self.recover();
                self.accept_unwitnessed_join();
            }
            Event::ForceRecovery if self.snapshot.is_some() => {
                self.recover();
                let manager_id = swarm_api::id::Id::new(NODES[0]);
                let store = &self.world.store;
                block_on(store.transact(self.world.now, |tx| await_confirmation(tx, manager_id)))
                    .unwrap();
            }
            Event::ConfirmRecovery => self.confirm_recovery(),
            Event::RunUntilCommit => self.run_until_commit(),
            Event::Run(steps) => (0..steps).for_each(|_| self.step()),
            _ => {
                if let Some(volume) = self.volume().filter(|volume| volume.operation.is_none()) {
                    self.apply_to_idle_volume(event, &volume);
                }
            }
        }
    }

    fn apply_to_idle_volume(&mut self, event: Event, volume: &Volume) {
        let has_data = volume.condition() == VolumeCondition::Present && !volume.is_in_doubt();
        match event {
            Event::Move(node) if has_data && NODES[node] != volume.node_id => {
                self.world.start_operation("data", Kind::Move, NODES[node]);
            }
            Event::Backup if has_data => {
                self.world.start_operation("data", Kind::Backup, &volume.node_id);
            }
            Event::Restore(node) if self.backup.is_some() => {
                self.world.start_operation("data", Kind::Restore, NODES[node]);
            }
            Event::Abandon => {
                self.world.abandon("data");
                self.acceptable.insert(EMPTY);
            }
            Event::Failover => {
                if let Ok(standby) = standby_copy(&self.world.store.view(), volume) {
                    self.world.start_operation("data", Kind::Failover, &standby.node_id);
                }
            }
            Event::Prune => self.prune(),
            _ => {}
        }
    }

    fn update(&mut self, index: usize) {
        self.update_count += 1;
        let image = format!("app:v{}", self.update_count);
        self.world.update_service(SERVICES[index], |spec| {
            let order = UpdateOrder::StartFirst.into();
            set_update_config(spec, UpdateConfig { order, parallelism: 1, ..Default::default() });
            task_template(spec).container.as_mut().unwrap().image.clone_from(&image);
        });
    }

    fn prune(&mut self) {
        for (index, name) in SERVICES.iter().enumerate() {
            if self.has_service(index) {
                self.world.remove::<Service>(name);
            }
        }
        self.apply(Event::Run(2));

        let now = self.world.now;
        self.world.edit_volume("data", |volume| {
            volume.retire_all_copies(now);
            volume.pending_delete = true;
        });
        self.acceptable.insert(EMPTY);
        // A user who recovers a snapshot with the removed volume asks for its data.
        self.snapshot = None;
    }

    /// Recovers the snapshot as a manager does.
    fn recover(&mut self) {
        let Some(snapshot) = self.snapshot.clone() else { return };
        let were_up = NODES.map(|node| self.is_up(node));
        self.world.store = Store::from_view(&snapshot);

        // A user who has just abandoned the data loses nothing if earlier data returns.
        if self.acceptable.contains(&EMPTY) {
            self.acceptable.extend(EMPTY..=self.last_write);
        }

        self.world.now += SECOND;
        let now = self.world.now;
        self.world.edit_volume("data", |volume| {
            volume.end_operation(VolumePhase::Canceled, "recovered", now);
            volume.last_generation = now.as_nanos().unsigned_abs() / 1000;
            if volume.recovered_generation == 0 {
                volume.recovered_generation = volume.generation;
            }
        });
        let index = snapshot.version();
        block_on(self.world.store.transact(now, |tx| await_inventories(tx, index))).unwrap();

        for task in snapshot.all::<Task>().filter(|t| t.should_run() && !t.volumes.is_empty()) {
            self.world.edit::<Task>(&task.id, |task| {
                task.desired_state = TaskState::Shutdown.into();
                task.eviction_reason = "recovered".into();
            });
        }
        for (node, was_up) in were_up.into_iter().enumerate() {
            self.apply(if was_up { Event::NodeUp(node) } else { Event::NodeDown(node) });
        }
    }

    /// Lets the managers and the nodes that are up react to each other once.
    fn step(&mut self) {
        self.advance_operation();
        self.stop_tasks();
        self.reconcile_disks();
        self.run_tasks();
    }

    fn run_until_commit(&mut self) {
        for _ in 0..STEPS_TO_SETTLE {
            if self.advance_operation() {
                return;
            }
            self.stop_tasks();
            self.reconcile_disks();
            self.run_tasks();
        }
    }

    /// Runs the first half of a step. Returns whether it has committed a new generation.
    fn advance_operation(&mut self) -> bool {
        let before = self.volume();
        self.world.now += 10 * SECOND;
        self.world.run_passes();
        self.stop_tasks();
        self.reconcile_disks();
        self.run_standby_refresh();
        self.run_operation();
        self.world.run_passes();

        let Some(before) = before else { return false };
        let Some(operation) = &before.operation else { return false };
        let Some(volume) = self.volume() else { return false };
        if !operation.kind().creates_generation() || volume.generation != operation.generation {
            return false;
        }

        if operation.kind() == Kind::Failover {
            self.accept_failover(&before, &volume);
        }

        // The user is now promised the backup's data, even if its node fails before activating it.
        if operation.kind() == Kind::Restore {
            let disk = &self.disks[&volume.node_id];
            let mut copies = disk.sealed.iter().chain(&disk.active);
            let restored = copies.find(|copy| copy.is(&volume.id, volume.generation)).unwrap();
            self.acceptable = BTreeSet::from([restored.content]);
        }
        true
    }

    fn reconcile_disks(&mut self) {
        for node in NODES {
            if self.is_up(node) {
                self.retire_outdated_copy(node);
                self.provide_current_copy(node);
                self.delete_expired_copies(node);
                self.record_recent_nodes(node);
                self.add_forgotten_nodes(node);
                self.report_inventory(node);
            }
        }
    }

    /// Returns the tasks that are assigned to nodes that are up, and have not ended.
    fn reachable_tasks(&self) -> Vec<Task> {
        let mut tasks: Vec<Task> = self.world.store.view().all::<Task>().cloned().collect();
        tasks.retain(|task| task.occupies_node() && self.is_up(&task.node_id));
        tasks
    }

    fn stop_tasks(&self) {
        for task in self.reachable_tasks().iter().filter(|task| !task.should_run()) {
            self.world.report_state(&task.id, TaskState::Shutdown);
        }
    }

    /// Starts the tasks whose copy exists. Every running task then reads and writes.
    fn run_tasks(&mut self) {
        for task in self.reachable_tasks() {
            let active = self.disks[&task.node_id].active.clone();
            let is_waiting = task.volumes.iter().any(|binding| {
                let is_bound = |copy: &DiskCopy| copy.is(&binding.volume_id, binding.generation);
                !active.as_ref().is_some_and(is_bound)
            });
            if is_waiting {
                self.prepare(&task);
                continue;
            }

            if task.state() != task.desired_state() {
                self.world.report_state(&task.id, task.desired_state());
            }
            if task.desired_state() == TaskState::Running {
                self.read_and_write(&task);
            }
        }
    }

    /// Reports that a replacement lacks only its staged copy, which lets the operation continue.
    fn prepare(&self, task: &Task) {
        let is_awaiting = is_awaiting_volumes(&self.world.store.view(), task);
        if is_awaiting && task.state() == TaskState::Assigned {
            self.world.report_state(&task.id, TaskState::Preparing);
            self.world.edit::<Task>(&task.id, |task| {
                task.status.as_mut().unwrap().awaiting_volumes = true;
            });
        }
    }

    fn read_and_write(&mut self, task: &Task) {
        let content = self.disks[&task.node_id].active.as_ref().map_or(EMPTY, |copy| copy.content);
        assert!(
            self.acceptable.contains(&content) && !task.volumes.is_empty(),
            "task {} on {} with {:?} sees {content} instead of {:?}\n{:?}\n{:?}",
            task.slot_name(),
            task.node_id,
            task.volumes,
            self.acceptable,
            self.disks,
            self.volume(),
        );

        self.last_write += 1;
        self.writes.insert(self.last_write, (content, self.world.now));
        self.acceptable = BTreeSet::from([self.last_write]);
        let disk = self.disks.get_mut(&task.node_id).unwrap();
        disk.active.as_mut().unwrap().content = self.last_write;
    }

    fn retire_outdated_copy(&mut self, node: &str) {
        let view = self.world.store.view();
        let disk = self.disks.get_mut(node).unwrap();
        let Some(copy) = disk.active.clone() else { return };
        let id = swarm_api::id::Id::new(&copy.volume_id);
        let Some(volume) = view.get_including_deleted::<Volume>(id) else { return };

        let is_owner = volume.node_id == node;
        let mut retained = volume.retained.iter().filter(|retained| retained.node_id == node);
        let is_retained = retained.any(|retained| retained.generation == copy.generation);
        let is_current = is_owner && copy.generation == volume.generation;
        if !is_current && (is_retained || (is_owner && copy.generation < volume.generation)) {
            disk.active = None;
        }
    }

    /// Activates or creates the current copy if it belongs on the node, and reports its condition.
    fn provide_current_copy(&mut self, node: &str) {
        let Some(volume) = self.volume().filter(|volume| volume.node_id == node) else { return };
        let is_current = |copy: &DiskCopy| copy.is(&volume.id, volume.generation);
        let disk = self.disks.get_mut(node).unwrap();

        if disk.active.is_none() {
            if let Some(index) = disk.sealed.iter().position(is_current) {
                disk.active = Some(disk.sealed.remove(index));
            } else if let Some(source) = &volume.promoted_from {
                let is_source = |copy: &DiskCopy| copy.is(&volume.id, source.generation);
                let found = disk.sealed.iter().position(is_source).map(|i| disk.sealed.remove(i));
                disk.active = found.map(|copy| DiskCopy { generation: volume.generation, ..copy });
            } else if volume.condition() == VolumeCondition::New {
                let (volume_id, generation) = (volume.id.clone(), volume.generation);
                disk.active = Some(DiskCopy { volume_id, generation, content: EMPTY });
            }
        }

        let exists = disk.active.as_ref().is_some_and(is_current);
        let condition = if exists { VolumeCondition::Present } else { VolumeCondition::Missing };
        if volume.condition() != condition {
            self.world.edit_volume("data", |volume| volume.set_condition(condition));
        }
    }

    fn delete_expired_copies(&mut self, node: &str) {
        let Some(volume) = self.volume() else { return };
        let disk = self.disks.get_mut(node).unwrap();
        for expired in volume.retained.iter().filter(|copy| copy.expired && copy.node_id == node) {
            disk.sealed.retain(|copy| !copy.is(&volume.id, expired.generation));
        }
    }

    fn report_inventory(&self, node: &str) {
        let mut volumes = Vec::new();
        if let Some(copy) = &self.disks[node].active {
            volumes.push(LocalVolume {
                name: "data".into(),
                driver: "local".into(),
                volume_id: copy.volume_id.clone(),
                generation: copy.generation,
                ..LocalVolume::default()
            });
        }

        let mut sealed_copies = Vec::new();
        for DiskCopy { volume_id, generation, .. } in self.disks[node].sealed.iter().cloned() {
            sealed_copies.push(CopyRef { node_id: node.into(), volume_id, generation });
        }

        let stored = self.world.get_node(node);
        let mut reported = Node { volumes, sealed_copies, ..stored.clone() };
        reported.confirm_inventory(|_| true);
        if reported != stored {
            self.world.edit::<Node>(node, |node| node.clone_from(&reported));
        }
    }

    /// Advances the volume's operation by one stage, and copies the data in the last one.
    fn run_operation(&mut self) {
        if !block_on(self.world.store.transact(self.world.now, report_operations)).unwrap() {
            return;
        }
        let Some(volume) = self.volume() else { return };
        let Some(operation) = &volume.operation else { return };
        if operation.stage() != VolumeStage::Finished {
            return;
        }
        if operation.kind() == Kind::Failover {
            return self.verify_standby(&volume);
        }

        let source = self.disks.get(&volume.node_id).and_then(|disk| disk.active.as_ref());
        let source = source.filter(|copy| copy.is(&volume.id, volume.generation));
        let content = match operation.kind() {
            Kind::Restore => self.backup,
            _ => source.map(|copy| copy.content),
        };

        match (content, operation.kind()) {
            (None, _) => self.world.report_stage("data", VolumeStage::Failed),
            (Some(content), Kind::Backup) => self.backup = Some(content),
            (Some(content), _) => {
                let volume_id = volume.id.clone();
                let copy = DiskCopy { volume_id, generation: operation.generation, content };
                self.disks.get_mut(&operation.node_id).unwrap().sealed.push(copy);
            }
        }
    }

    /// Returns whether a task writes to the volume.
    fn is_serving(&mut self) -> bool {
        let before = self.last_write;
        self.step();
        self.last_write > before
    }

    fn owner(&self) -> usize {
        let owner = self.volume().unwrap().node_id;
        NODES.iter().position(|node| *node == owner).unwrap()
    }
}

proptest! {
    #![proptest_config(config_with_cases(48))]
    #[test]
    fn no_task_sees_empty_or_older_data(events in prop::collection::vec(event(), 1..60)) {
        let mut model = Model::new();
        for event in events {
            model.apply(event);
        }
        model.apply(Event::Run(STEPS_TO_SETTLE));
    }
}

/// Also shows that the property does not hold merely because nothing runs.
#[test]
fn tasks_keep_their_data_when_shared_scaled_updated_and_drained() {
    let mut model = Model::new();
    let first_owner = model.owner();
    let events =
        [Event::Deploy(1), Event::Scale(0, 3), Event::Scale(0, 1), Event::UpdateStartFirst(0)];
    for event in events.into_iter().chain([Event::Drain(first_owner)]) {
        model.apply_and_settle(event);
        assert!(model.is_serving(), "{event:?}");
    }

    assert_ne!(model.owner(), first_owner);
    assert_eq!(model.world.running_nodes("web"), [NODES[model.owner()]; 2]);
}

#[test]
fn snapshot_from_before_a_restore_waits_for_a_decision() {
    let mut model = Model::new();
    let lost = model.owner();
    let spare = (lost + 1) % NODES.len();
    for event in [Event::Backup, Event::SaveSnapshot, Event::NodeDown(lost), Event::Restore(spare)]
    {
        model.apply_and_settle(event);
    }
    assert!(model.is_serving());

    // The node with the older copy is back, and the one with the newer copy is not.
    for event in [Event::NodeDown(spare), Event::NodeUp(lost), Event::RecoverSnapshot] {
        model.apply(event);
    }
    model.apply(Event::Run(STEPS_TO_SETTLE));
    let message = model.world.pending_message("db");
    assert!(message.contains(&format!("node {} has not reconnected", NODES[spare])), "{message}");

    model.apply_and_settle(Event::NodeUp(spare));
    assert!(!model.is_serving());
    let message = model.world.pending_message("db");
    assert!(message.contains("reports a copy that may be newer"), "{message}");

    model.apply_and_settle(Event::Restore(spare));
    assert!(model.is_serving());
    assert_eq!(model.volume().unwrap().conflicts, []);
}

#[test]
fn restore_that_was_not_activated_before_a_recovery_waits_for_a_decision() {
    for offset in [0, 1] {
        let mut model = Model::new();
        let destination = (model.owner() + offset) % NODES.len();
        model.apply_and_settle(Event::Backup);
        for event in [Event::SaveSnapshot, Event::Restore(destination), Event::RunUntilCommit] {
            model.apply(event);
        }

        model.apply_and_settle(Event::RecoverSnapshot);
        assert!(!model.is_serving());
        assert_eq!(model.volume().unwrap().conflicts[0].node_id, NODES[destination]);
        assert_eq!(model.disks[NODES[destination]].sealed.len(), 1);
    }
}

#[test]
fn tasks_resume_after_a_recovery_once_every_node_has_reported_or_is_removed() {
    for is_removed in [false, true] {
        let mut model = Model::new();
        let absent = (model.owner() + 1) % NODES.len();
        for event in [Event::SaveSnapshot, Event::NodeDown(absent), Event::RecoverSnapshot] {
            model.apply_and_settle(event);
        }
        assert!(!model.is_serving());

        if is_removed {
            model.world.remove::<Node>(NODES[absent]);
        } else {
            model.apply(Event::NodeUp(absent));
        }
        model.apply(Event::Run(STEPS_TO_SETTLE));
        assert!(model.is_serving());
    }
}
