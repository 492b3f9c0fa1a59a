//! Model of the nodes that run a service whose image declares a volume. The orchestrator is real.
//!
//! A copy holds one number, which each write increments. Whenever a database starts, the model checks
//! that it has the last write of its replica, and that no other task has the copy.

use std::collections::BTreeSet;

use swarm_api::{ObservedVolume, TaskData, UpdateOrder, stack};

use super::*;
use crate::simulate::volume::{is_awaiting_volumes, report_operations};
use crate::slot::mounts;

/// Number of steps in which every update and move ends.
const STEPS_TO_SETTLE: usize = 20;

/// The service's use of its volume.
#[derive(Clone, Copy, PartialEq)]
pub enum Program {
    Stateless,
    Database,
    /// Writes only when it is stopped, like Redis.
    SavesAtStop,
}

/// The node, name and generation of a copy.
type CopyKey = (String, String, u64);

pub struct Nodes {
    pub world: World,
    /// ID of the latest deployment of the service `db`.
    pub id: String,
    /// Whether a replica may have left its data on a lost node.
    pub has_lost_node: bool,
    /// Number of times since the first start that no task was running.
    pub steps_without_task: usize,
    program: Program,
    copies: BTreeMap<CopyKey, u64>,
    /// The copies that are marked as managed, so that the removal of a container keeps them.
    stamped: BTreeSet<CopyKey>,
    /// The copy that each started task has mounted, by task ID.
    containers: BTreeMap<String, CopyKey>,
    /// The last write by replica and digest of the image's files.
    last_writes: BTreeMap<(String, String), u64>,
}

impl Nodes {
    /// Returns a cluster in which the service runs on node `a`, with start-first updates.
    pub fn new(program: Program, change: impl Fn(&mut ServiceSpec) + Sync) -> Self {
        Self::in_world(World::new(&NODES), program, change)
    }

    pub fn in_world(
        world: World,
        program: Program,
        change: impl Fn(&mut ServiceSpec) + Sync,
    ) -> Self {
        world.create_service("db", 1, |spec| {
            let order = UpdateOrder::StartFirst.into();
            set_update_config(spec, UpdateConfig { order, parallelism: 1, ..Default::default() });
            set_stack(spec, "shop");
            change(spec);
        });

        let mut nodes = Self {
            world,
            id: "db".into(),
            has_lost_node: false,
            steps_without_task: 0,
            program,
            copies: BTreeMap::new(),
            stamped: BTreeSet::new(),
            containers: BTreeMap::new(),
            last_writes: BTreeMap::new(),
        };
        nodes.settle();
        nodes.steps_without_task = 0;
        nodes
    }

    pub fn volumes(&self) -> Vec<Volume> {
        self.world.store.view().all::<Volume>().cloned().collect()
    }

    fn only_task(&self) -> Task {
        let mut tasks = self.world.active_tasks(&self.id);
        assert!(tasks.len() == 1 && tasks[0].state() == TaskState::Running, "{tasks:#?}");
        tasks.remove(0)
    }

    pub fn host(&self) -> String {
        self.only_task().node_id
    }

    pub fn mounted_name(&self) -> String {
        self.containers[&self.only_task().id].1.clone()
    }

    pub fn content(&self) -> u64 {
        self.copies[&self.containers[&self.only_task().id]]
    }

    /// Requires the next task to start with an empty volume.
    pub fn expect_empty(&mut self) {
        self.last_writes.clear();
    }

    /// Changes the image. One whose name starts with `files` has files at the volume's path.
    pub fn update(&self, image: &str) {
        self.world.set_image(&self.id, image);
    }

    pub fn crash(&self) {
        for task in self.reachable_tasks().iter().filter(|t| t.state() == TaskState::Running) {
            self.report(task, TaskState::Failed);
        }
    }

    /// Removes the service, and creates it again in `stack` with another ID.
    pub fn redeploy(&mut self, stack: &str) {
        let mut spec = self.world.get_service(&self.id).spec.unwrap();
        set_stack(&mut spec, stack);
        self.world.remove::<Service>(&self.id);

        self.id.push('2');
        let id = self.id.clone();
        self.world.create(Service { id, spec: Some(spec), spec_version: 1, ..Default::default() });
    }

    pub fn settle(&mut self) {
        (0..STEPS_TO_SETTLE).for_each(|_| self.step());
    }

    /// Lets the managers and the nodes that are up react to each other once.
    pub fn step(&mut self) {
        self.world.now += 10 * SECOND;
        self.world.run_passes();
        self.remove_containers();

        let (running, stopping): (Vec<Task>, Vec<Task>) =
            self.reachable_tasks().into_iter().partition(Task::should_run);
        for task in &stopping {
            if self.program == Program::SavesAtStop {
                self.write(task);
            }
            self.report(task, TaskState::Shutdown);
        }

        self.reconcile_disks();
        for task in &running {
            self.advance(task);
        }
        if self.world.running_count(&self.id) == 0 {
            self.steps_without_task += 1;
        }
    }

    fn is_up(&self, node: &str) -> bool {
        !self.world.get_node(node).is_down()
    }

    fn reachable_tasks(&self) -> Vec<Task> {
        let mut tasks: Vec<Task> = self.world.store.view().all::<Task>().cloned().collect();
        tasks.retain(|task| task.occupies_node() && self.is_up(&task.node_id));
        tasks
    }

    /// Deletes the volumes of the tasks that the managers have deleted, unless they are managed.
    fn remove_containers(&mut self) {
        let view = self.world.store.view();
        let is_deleted = |id: &String| view.get::<Task>(swarm_api::id::Id::new(id)).is_none();
        for (_, copy) in self.containers.extract_if(.., |id, _| is_deleted(id)) {
            if !self.stamped.contains(&copy) {
                self.copies.remove(&copy);
            }
        }
    }

    /// Provides the current copies, and advances the moves.
    fn reconcile_disks(&mut self) {
        for volume in self.volumes().iter().filter(|volume| volume.node_id().is_some()) {
            if !self.is_up(&volume.node_id) {
                continue;
            }

            let name = volume.name().to_owned();
            let current = (volume.node_id.clone(), name.clone(), volume.generation);
            let content = *self.copies.entry(current.clone()).or_default();
            self.stamped.insert(current);
            if volume.condition() == VolumeCondition::New {
                self.world.edit_volume(&name, |v| v.set_condition(VolumeCondition::Present));
            }

            if let Some(operation) = &volume.operation {
                self.copies
                    .insert((operation.node_id.clone(), name, operation.generation), content);
            }
        }
        block_on(self.world.store.transact(self.world.now, report_operations)).unwrap();
    }

    fn advance(&mut self, task: &Task) {
        if is_awaiting_volumes(&self.world.store.view(), task) {
            if task.state() == TaskState::Assigned {
                self.world.report_state(&task.id, TaskState::Preparing);
                self.world.edit::<Task>(&task.id, |task| {
                    task.status.as_mut().unwrap().awaiting_volumes = true;
                });
            }
            return;
        }

        if task.desired_state() == TaskState::Running && task.state() != TaskState::Running {
            self.start(task);
        }
        if task.state() != task.desired_state() {
            self.report(task, task.desired_state());
        }
    }

    fn start(&mut self, task: &Task) {
        let files = image_files(task);
        let bound = task.volumes.iter().find(|binding| {
            binding.anonymous.as_ref().is_some_and(|mount| mount.image_files() == files)
        });
        let copy = match bound {
            Some(binding) => (task.node_id.clone(), binding.name.clone(), binding.generation),
            None => (task.node_id.clone(), format!("anonymous-{}", task.id), 1),
        };

        for other in self.reachable_tasks() {
            assert_ne!(self.containers.get(&other.id), Some(&copy), "two tasks share a volume");
        }
        let content = *self.copies.entry(copy.clone()).or_default();
        self.containers.insert(task.id.clone(), copy);
        if self.program != Program::Database {
            return;
        }

        let expected = self.last_writes.get(&replica_key(task)).copied().unwrap_or_default();
        let is_replaced = content == 0 && self.has_lost_node && self.is_kept(expected);
        assert!(
            content == expected || is_replaced,
            "{task:#?} sees {content} instead of {expected}: {:?} {:#?}",
            self.copies,
            self.volumes()
        );
        self.write(task);
    }

    /// Returns whether the managers list a copy with this content.
    fn is_kept(&self, content: u64) -> bool {
        self.volumes().iter().any(|volume| {
            volume.retained.iter().any(|copy| {
                let key = (copy.node_id.clone(), volume.name().to_owned(), copy.generation);
                self.copies.get(&key) == Some(&content)
            })
        })
    }

    fn write(&mut self, task: &Task) {
        let Some(copy) = self.containers.get(&task.id).cloned() else { return };
        let content = self.copies.values().max().copied().unwrap_or_default() + 1;
        self.copies.insert(copy, content);
        self.last_writes.insert(replica_key(task), content);
    }

    /// Reports the task's state and data. A bind mount below `/srv` is on the node's own disk.
    fn report(&self, task: &Task, state: TaskState) {
        let mut data = TaskData::default();
        if let Some(copy) = self.containers.get(&task.id) {
            let is_bound = task.volumes.iter().any(|binding| binding.name == copy.1);
            data.anonymous_volumes.push(ObservedVolume {
                name: copy.1.clone(),
                target: "/data".into(),
                has_data: is_bound || self.copies[copy] != 0,
                image_files: Some(image_files(task).into()),
            });
        }
        let mounts = mounts(task.spec.as_deref().unwrap()).iter();
        let local = mounts.filter(|mount| mount.source.starts_with("/srv") && !mount.read_only);
        data.local_mounts = local.map(|mount| mount.target.clone()).collect();

        self.world.report_state(&task.id, state);
        self.world.edit::<Task>(&task.id, |task| {
            let status = task.status.as_mut().unwrap();
            status.observations.get_or_insert_default().data = Some(Box::new(data.clone()));
        });
    }
}

fn set_stack(spec: &mut ServiceSpec, stack: &str) {
    spec.annotations.as_mut().unwrap().labels.insert(stack::NAMESPACE_LABEL.into(), stack.into());
}

fn image_files(task: &Task) -> &str {
    let image = &task.container().unwrap().image;
    if image.starts_with("files") { image } else { "" }
}

fn replica_key(task: &Task) -> (String, String) {
    let replica = if task.slot == 0 { task.node_id.clone() } else { task.slot.to_string() };
    (replica, image_files(task).to_owned())
}
