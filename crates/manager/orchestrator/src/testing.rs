//! Orchestrator test harness: a standalone store with simulated agents that reach the desired state
//! instantly.
#![allow(clippy::unwrap_used, clippy::panic, reason = "test code")]

pub mod events;

use std::collections::BTreeMap;
use std::time::Duration;

use swarm_api::cluster::version::MinorVersion;
use swarm_api::id::Id;
use swarm_api::object::Stored;
use swarm_api::time::UnixTime;
use swarm_api::{
    Annotations, Cluster, ClusterSpec, ContainerSpec, EndpointSpec, GlobalMode, Mount, Network,
    NetworkAttachmentConfig, NetworkSpec, Node, NodeAvailability, NodeDescription, NodeSpec,
    NodeState, NodeStatus, PortConfig, ReplicatedMode, RestartPolicy, Service, ServiceSpec, Task,
    TaskSpec, TaskState, TaskStatus, UpdateConfig, UpdateState, service_spec,
};
use swarm_raft_store::{Store, StoreError};
use swarm_spec::volume::policy::NODE_LOSS_LABEL;

use super::{PassCache, Plan, Scope, compute_scoped_plan};
use crate::job;
use crate::simulate::volume::{is_awaiting_volumes, report_operations};

/// The unit of the tests' delays.
pub const SECOND: Duration = Duration::from_secs(1);
/// Maximum number of passes before the cluster must converge.
pub(crate) const MAX_PASSES: usize = 20;

/// A simulated cluster with a manual clock.
pub struct World {
    pub store: Store,
    pub now: UnixTime,
    task_count: u64,
}

/// Runs a write of the store to completion. Within a Tokio test, it would hang once the task has used
/// up its cooperative budget, because the runtime cannot run in the meantime.
fn block_on<T>(write: impl Future<Output = T>) -> T {
    futures::executor::block_on(tokio::task::coop::unconstrained(write))
}

pub fn annotations(name: &str) -> Option<Annotations> {
    Some(Annotations { name: name.into(), labels: BTreeMap::new() })
}

pub fn seconds(seconds: i64) -> Option<prost_types::Duration> {
    Some(prost_types::Duration { seconds, nanos: 0 })
}

impl World {
    /// Like [`World::new`], for tests whose fake agents report no version. A cluster that records
    /// one would reject them as too old.
    pub fn unversioned(nodes: &[&str]) -> World {
        let world = World::new(nodes);
        world.edit::<Cluster>("cluster", |cluster| cluster.cluster_version.clear());
        world
    }

    /// Creates a cluster with an ingress network and the given ready nodes.
    pub fn new(nodes: &[&str]) -> World {
        let world = World {
            store: Store::standalone(),
            now: UnixTime::EPOCH + 1000 * SECOND,
            task_count: 0,
        };
        world.create(Cluster {
            id: "cluster".into(),
            spec: Some(ClusterSpec {
                annotations: annotations("default"),
                task_history_limit: 5,
                ..Default::default()
            }),
            cluster_version: MinorVersion::of_binary().to_string(),
            ..Default::default()
        });
        world.create_network("ingress", |spec| spec.ingress = true);
        for id in nodes {
            world.add_node(id);
        }
        world
    }

    pub fn create<T: Stored>(&self, object: T) {
        let created = self.store.transact(self.now, |tx| tx.create(object.clone()));
        block_on(created).unwrap();
    }

    pub fn edit<T: Stored>(&self, id: &str, edit: impl Fn(&mut T) + Sync) {
        let edited = self.store.transact(self.now, |tx| {
            let mut object = tx.view().get::<T>(Id::new(id)).cloned().unwrap();
            edit(&mut object);
            tx.update(object)
        });
        block_on(edited).unwrap();
    }

    pub fn remove<T: Stored>(&self, id: &str) {
        block_on(self.store.transact(self.now, |tx| tx.remove::<T>(Id::new(id)))).unwrap();
    }

    pub fn add_node(&self, id: &str) {
        self.create(Node {
            id: id.into(),
            spec: Some(NodeSpec { annotations: annotations(id), ..Default::default() }),
            description: Some(NodeDescription { hostname: id.into(), ..Default::default() }),
            status: Some(NodeStatus { state: NodeState::NodeReady.into(), ..Default::default() }),
            ..Default::default()
        });
    }

    pub fn set_node_state(&self, node: &str, state: NodeState) {
        let since = Some(self.now.into());
        self.edit::<Node>(node, |n| {
            let status = n.status.as_mut().unwrap();
            status.since = since;
            status.set_state(state);
        });
    }

    pub fn set_availability(&self, node: &str, availability: NodeAvailability) {
        self.edit::<Node>(node, |n| n.spec.as_mut().unwrap().set_availability(availability));
    }

    pub fn set_node_label(&self, node: &str, key: &str, value: &str) {
        self.edit::<Node>(node, |n| {
            let annotations = n.spec.as_mut().unwrap().annotations.as_mut().unwrap();
            annotations.labels.insert(key.into(), value.into());
        });
    }

    pub fn create_network(&self, id: &str, change: impl Fn(&mut NetworkSpec) + Sync) {
        let mut spec = NetworkSpec {
            annotations: annotations(id),
            driver: "overlay".into(),
            ..Default::default()
        };
        change(&mut spec);
        self.create(Network { id: id.into(), spec: Some(spec), ..Default::default() });
    }

    /// Creates a replicated service that uses `name` as its ID.
    pub fn create_service(
        &self,
        name: &str,
        replicas: u64,
        change: impl Fn(&mut ServiceSpec) + Sync,
    ) {
        let container = Some(ContainerSpec { image: "app:1".into(), ..Default::default() });
        let mut spec = ServiceSpec {
            annotations: annotations(name),
            task: Some(TaskSpec { container, ..Default::default() }),
            mode: Some(service_spec::Mode::Replicated(ReplicatedMode { replicas })),
            ..Default::default()
        };
        change(&mut spec);

        let mut service =
            Service { id: name.into(), spec: Some(spec), spec_version: 1, ..Default::default() };
        if service.is_job() && service.schedule().is_none() {
            job::start_run(&mut service, self.now, "");
        }
        self.create(service);
    }

    /// Updates a service as the control API does: saves the previous spec and increments the
    /// version if the task template changed.
    pub fn update_service(&self, name: &str, change: impl Fn(&mut ServiceSpec) + Sync) {
        self.edit::<Service>(name, |s| {
            let previous = s.spec.clone().unwrap();
            change(s.spec.as_mut().unwrap());
            if s.spec.as_ref().unwrap().task != previous.task {
                s.previous_spec_version = s.spec_version;
                s.spec_version += 1;
            }
            s.previous_spec = Some(previous);
            s.update_status = None;
        });
    }

    pub fn set_image(&self, name: &str, image: &str) {
        self.update_service(name, |s| {
            task_template(s).container.as_mut().unwrap().image = image.into()
        });
    }

    /// Runs and commits one pass.
    pub fn run_pass(&mut self) -> Plan {
        let now = self.now;
        let task_count = &mut self.task_count;
        let result = self.store.transact(now, |tx| {
            let mut ids = || {
                *task_count += 1;
                format!("t{task_count:04}")
            };

            let cache = PassCache::new(tx.view());
            let plan = compute_scoped_plan(&cache, now, &mut ids, &Scope::full());
            let unchanged = *cache.scheduler_view() == *PassCache::new(tx.view()).scheduler_view();
            assert!(unchanged, "pass should restore the cached scheduler view");

            plan.clone().apply(tx)?;
            Ok::<_, StoreError>(plan)
        });
        block_on(result).unwrap()
    }

    /// Runs passes until there are no more writes. Returns the final, empty plan.
    pub fn run_passes(&mut self) -> Plan {
        for _ in 0..MAX_PASSES {
            let plan = self.run_pass();
            if plan.is_empty() {
                return plan;
            }
        }
        panic!("passes did not converge");
    }

    pub fn tasks(&self, service: &str) -> Vec<Task> {
        let mut tasks: Vec<Task> =
            self.store.view().tasks_by_service(Id::new(service)).cloned().collect();
        tasks.sort_by_key(|t| t.id.clone());
        tasks
    }

    /// Returns the tasks that should run and have not terminated.
    pub fn active_tasks(&self, service: &str) -> Vec<Task> {
        let mut tasks = self.tasks(service);
        tasks.retain(|t| t.desired_state() <= TaskState::Running && !t.is_terminal());
        tasks
    }

    pub fn running_count(&self, service: &str) -> usize {
        self.tasks(service).iter().filter(|t| t.state() == TaskState::Running).count()
    }

    pub fn get_service(&self, name: &str) -> Service {
        self.store.view().get::<Service>(Id::new(name)).cloned().unwrap()
    }

    pub fn get_node(&self, id: &str) -> Node {
        self.store.view().get::<Node>(Id::new(id)).cloned().unwrap()
    }

    pub fn update_state(&self, name: &str) -> UpdateState {
        self.get_service(name).update_status.map_or(UpdateState::UpdateNone, |s| s.state())
    }

    /// Sets a task's observed state, as the dispatcher does for an agent's report.
    pub fn report_state(&self, task: &str, state: TaskState) {
        let now = Some(self.now.into());
        self.edit::<Task>(task, |t| {
            t.status =
                Some(TaskStatus { state: state.into(), timestamp: now, ..Default::default() });
            if state == TaskState::Running {
                t.running_since = now;
            }
        });
    }

    /// Completes all running tasks of a service successfully.
    pub fn complete_running_tasks(&self, service: &str) {
        for task in self.tasks(service).iter().filter(|t| t.state() == TaskState::Running) {
            self.report_state(&task.id, TaskState::Complete);
        }
    }

    /// Moves the tasks on reachable nodes to their desired state. Tasks fail if their image name
    /// contains `bad`. Also advances volume operations.
    pub fn run_agents(&self) {
        self.run_tasks();
        block_on(self.store.transact(self.now, report_operations)).unwrap();
    }

    /// Like [`Self::run_agents`], but volume operations make no progress.
    pub fn run_tasks(&self) {
        let view = self.store.view();
        for task in view.all::<Task>() {
            let node = view.node_of(task);
            let reachable = node.is_some_and(|n| n.status.unwrap_state() != NodeState::NodeDown);
            let assigned = (TaskState::Assigned..=TaskState::Running).contains(&task.state());
            if !reachable || !assigned {
                continue;
            }

            if is_awaiting_volumes(&view, task) {
                if task.state() == TaskState::Assigned {
                    self.report_state(&task.id, TaskState::Preparing);
                    self.edit::<Task>(&task.id, |t| {
                        t.status.as_mut().unwrap().awaiting_volumes = true
                    });
                }
                continue;
            }

            let image = &task.spec.as_ref().unwrap().container.as_ref().unwrap().image;
            let next = match task.desired_state() {
                TaskState::Running | TaskState::Complete if image.contains("bad") => {
                    TaskState::Failed
                }
                TaskState::Running | TaskState::Complete => TaskState::Running,
                TaskState::Ready => TaskState::Ready,
                _ => TaskState::Shutdown,
            };
            if next != task.state() {
                self.report_state(&task.id, next);
            }
        }
    }

    /// Alternates passes and agent actions until both are idle, without advancing time.
    pub fn converge(&mut self) -> Plan {
        for _ in 0..MAX_PASSES {
            let version = self.store.view().version();
            let plan = self.run_passes();
            self.run_agents();
            if self.store.view().version() == version {
                return plan;
            }
        }
        panic!("cluster did not converge");
    }

    /// Advances time by `seconds`, converging at each wake-up.
    pub fn advance_secs(&mut self, seconds: u32) {
        let end = self.now + seconds * SECOND;
        loop {
            let plan = self.converge();
            match plan.next_wakeup() {
                Some(time) if time <= end => {
                    self.now = time.max(self.now + Duration::from_nanos(1))
                }
                _ => break,
            }
        }
        self.now = end;
        self.converge();
    }
}

impl Plan {
    /// Returns the earliest wake-up time.
    pub(crate) fn next_wakeup(&self) -> Option<UnixTime> {
        self.wakeup_times.values().chain(self.volume_wakeup_times.values()).flatten().min().copied()
    }
}

trait UnwrapState {
    fn unwrap_state(&self) -> NodeState;
}

impl UnwrapState for Option<NodeStatus> {
    fn unwrap_state(&self) -> NodeState {
        self.as_ref().unwrap().state()
    }
}

pub fn task_template(spec: &mut ServiceSpec) -> &mut TaskSpec {
    spec.task.as_mut().unwrap()
}

/// Adds a writable volume that is not managed, regardless of the replica count.
pub fn with_cache_volume(spec: &mut ServiceSpec) {
    with_volume(spec);
    let mount = &mut task_template(spec).container.as_mut().unwrap().mounts[0];
    mount.volume_labels.insert(NODE_LOSS_LABEL.into(), "recreate".into());
}

pub fn on_network(spec: &mut ServiceSpec, network: &str) {
    let target = network.to_owned();
    task_template(spec).networks.push(NetworkAttachmentConfig { target, ..Default::default() });
}

/// Adds a writable volume, which prevents tasks from overlapping.
pub fn with_volume(spec: &mut ServiceSpec) {
    let volume = Mount { source: "data".into(), target: "/data".into(), ..Default::default() };
    task_template(spec).container.as_mut().unwrap().mounts.push(volume);
}

pub fn publish_port(spec: &mut ServiceSpec, target: u32, published: u32) {
    let endpoint = spec.endpoint.get_or_insert_with(EndpointSpec::default);
    endpoint.ports.push(PortConfig { target, published, ..Default::default() });
}

pub fn as_global(spec: &mut ServiceSpec) {
    spec.mode = Some(service_spec::Mode::Global(GlobalMode {}));
}

pub fn set_restart_policy(spec: &mut ServiceSpec, policy: RestartPolicy) {
    task_template(spec).restart = Some(policy);
}

pub fn set_update_config(spec: &mut ServiceSpec, config: UpdateConfig) {
    spec.update = Some(config);
}
