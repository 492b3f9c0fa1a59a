//! Simulated single-node cluster without Raft. Time advances in steps, orchestration passes run as
//! they do on a leader, and the agent reaches the desired state immediately.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::executor::block_on;
use swarm_api::id::Id;
use swarm_api::time::{UnixTime, to_proto};
use swarm_api::{
    Annotations, Cluster, ClusterSpec, ContainerSpec, Network, NetworkSpec, Node, NodeDescription,
    NodeSpec, NodeState, NodeStatus, Service, ServiceSpec, Task, TaskSpec, TaskState, TaskStatus,
};
use swarm_orchestrator::compute_plan;
use swarm_raft_store::{Store, StoreError};

const SECOND: Duration = Duration::from_secs(1);
/// Maximum number of orchestrator and agent rounds in one time step.
const MAX_ROUNDS: usize = 100;

/// Image of the initial spec.
pub const OLD_IMAGE: &str = "old:1";
/// Image after an update.
pub const NEW_IMAGE: &str = "new:1";

/// Returns the exit code of the `nth` task of an image, or `None` if the task keeps running.
pub type ExitCodeFn = fn(nth: usize, image: &str) -> Option<i32>;

/// Simulated cluster and the observations recorded from it.
pub struct World {
    store: Store,
    now: UnixTime,
    next_id: u64,
    exit_code: ExitCodeFn,
    /// ID and image of each started task, in start order.
    started: Vec<(String, String)>,
    exited: BTreeSet<String>,
    /// Maximum number of concurrently running tasks.
    pub max_running: usize,
    /// Observed update states, in order.
    pub update_states: Vec<i32>,
}

/// Error that aborts a simulation.
pub type SimError = String;

impl World {
    /// Creates a cluster with one node and a service `s` built from `spec`. `exit_code` determines
    /// how each task exits; `nth` starts at 1.
    pub fn new(spec: ServiceSpec, exit_code: ExitCodeFn) -> Result<Self, SimError> {
        let store = Store::standalone();
        let now = UnixTime::EPOCH + 1000 * SECOND;
        let init = store.transact(now, |tx| {
            tx.create(Cluster {
                id: "cluster".into(),
                spec: Some(ClusterSpec {
                    annotations: annotations_named("default"),
                    task_history_limit: 5,
                    ..ClusterSpec::default()
                }),
                ..Cluster::default()
            })?;
            let ingress = NetworkSpec {
                annotations: annotations_named("ingress"),
                ingress: true,
                ..NetworkSpec::default()
            };
            tx.create(Network { id: "in".into(), spec: Some(ingress), ..Network::default() })?;
            tx.create(ready_node("n1"))?;
            tx.create(Service {
                id: "s".into(),
                spec: Some(spec.clone()),
                spec_version: 1,
                ..Service::default()
            })
        });
        block_on(init).map_err(|e: StoreError| e.to_string())?;
        Ok(World {
            store,
            now,
            next_id: 0,
            exit_code,
            started: Vec::new(),
            exited: BTreeSet::new(),
            max_running: 0,
            update_states: Vec::new(),
        })
    }

    /// Advances the simulation by `seconds`.
    pub fn advance(&mut self, seconds: usize) -> Result<(), SimError> {
        for _ in 0..seconds {
            self.run_until_stable()?;
            self.now += SECOND;
        }
        Ok(())
    }

    /// Updates the service to [`NEW_IMAGE`].
    pub fn update_image(&mut self) -> Result<(), SimError> {
        self.update_service(|service: &mut Service| {
            let Some(spec) = service.spec.as_mut() else { return };
            service.previous_spec = Some(spec.clone());
            set_image(spec, NEW_IMAGE);
            service.previous_spec_version = service.spec_version;
            service.spec_version += 1;
            service.update_status = None;
        })
    }

    /// Returns the image in the current service spec.
    pub fn image(&self) -> String {
        let view = self.store.view();
        let spec = view.get::<Service>(Id::new("s")).and_then(|service| service.spec.as_ref());
        spec.and_then(|spec| spec.task.as_ref()).map(spec_image).unwrap_or_default().to_owned()
    }

    /// Returns the total number of started tasks.
    pub fn started_count(&self) -> usize {
        self.started.len()
    }

    /// Alternates between the orchestrator and the agent until the store stops changing.
    fn run_until_stable(&mut self) -> Result<(), SimError> {
        for _ in 0..MAX_ROUNDS {
            let version = self.store.view().version();
            self.run_orchestrator()?;
            self.run_agent()?;
            self.record_observations();
            if self.store.view().version() == version {
                return Ok(());
            }
        }
        Err("orchestration did not converge".into())
    }

    fn run_orchestrator(&mut self) -> Result<(), SimError> {
        let now = self.now;
        let next_id = &mut self.next_id;
        let result = self.store.transact(now, |tx| {
            let mut generate_id = || {
                *next_id += 1;
                format!("t{next_id:06}")
            };
            compute_plan(tx.view(), now, &mut generate_id).apply(tx).map(|_| ())
        });
        block_on(result).map_err(|e: StoreError| e.to_string())
    }

    /// Simulates the agent.
    fn run_agent(&mut self) -> Result<(), SimError> {
        let view = self.store.view();
        for task in view.all::<Task>() {
            // The agent acts only on tasks that are assigned to it and have not ended.
            if !(TaskState::Assigned..=TaskState::Running).contains(&task.state()) {
                continue;
            }

            let (state, exit_code) = match task.desired_state() {
                TaskState::Running if self.exited.contains(&task.id) => continue,
                TaskState::Running if task.state() == TaskState::Running => {
                    let image = task.spec.as_deref().map(spec_image).unwrap_or_default();
                    let nth = 1 + self.start_index(&task.id, image);
                    match (self.exit_code)(nth, image) {
                        None => continue,
                        Some(0) => (TaskState::Complete, 0),
                        Some(code) => (TaskState::Failed, code),
                    }
                }
                TaskState::Running => (TaskState::Running, 0),
                TaskState::Ready if task.state() == TaskState::Ready => continue,
                TaskState::Ready => (TaskState::Ready, 0),
                _ => (TaskState::Shutdown, 0),
            };
            self.report_status(task, state, exit_code)?;
        }
        Ok(())
    }

    /// Returns the number of tasks with the same image that were started before the task `id`.
    fn start_index(&self, id: &str, image: &str) -> usize {
        let same_image = self.started.iter().filter(|(_, other)| other == image);
        same_image.take_while(|(other, _)| other != id).count()
    }

    fn report_status(
        &mut self,
        task: &Task,
        state: TaskState,
        exit_code: i32,
    ) -> Result<(), SimError> {
        let now = self.now.into();
        if state == TaskState::Running {
            let image = task.spec.as_deref().map(spec_image).unwrap_or_default();
            self.started.push((task.id.clone(), image.to_owned()));
        }

        let mut changed = task.clone();
        let mut status =
            TaskStatus { state: state.into(), timestamp: Some(now), ..TaskStatus::default() };
        if state > TaskState::Running {
            self.exited.insert(task.id.clone());
            status.container.get_or_insert_default().exit_code = exit_code;
        }
        changed.status = Some(status);
        let result = self.store.transact(self.now, |tx| tx.update(changed.clone()));
        block_on(result).map_err(|e: StoreError| e.to_string())
    }

    fn record_observations(&mut self) {
        let view = self.store.view();
        let running = view.all::<Task>().filter(|t| t.state() == TaskState::Running).count();
        self.max_running = self.max_running.max(running);
        let status =
            view.get::<Service>(Id::new("s")).and_then(|service| service.update_status.as_ref());
        if let Some(state) = status.map(|status| status.state)
            && self.update_states.last() != Some(&state)
        {
            self.update_states.push(state);
        }
    }

    fn update_service(&mut self, change: impl Fn(&mut Service) + Sync) -> Result<(), SimError> {
        let result = self.store.transact(self.now, |tx| {
            let service = tx.view().get::<Service>(Id::new("s")).cloned();
            let Some(mut service) = service else { return Ok(()) };
            change(&mut service);
            tx.update(service)
        });
        block_on(result).map_err(|e: StoreError| e.to_string())
    }
}

/// Returns a spec that uses [`OLD_IMAGE`], with the defaults that `manager::control` fills in.
pub fn default_spec() -> ServiceSpec {
    let mut spec = ServiceSpec { annotations: annotations_named("s"), ..ServiceSpec::default() };
    let task = spec.task.get_or_insert_default();
    task.container = Some(ContainerSpec { image: OLD_IMAGE.into(), ..ContainerSpec::default() });
    task.restart.get_or_insert_default().delay = Some(to_proto(std::time::Duration::from_secs(5)));
    for config in [&mut spec.update, &mut spec.rollback] {
        let config = config.get_or_insert_default();
        config.parallelism = 1;
        config.monitor = Some(to_proto(std::time::Duration::from_secs(5)));
    }
    spec
}

fn annotations_named(name: &str) -> Option<Annotations> {
    Some(Annotations { name: name.into(), ..Annotations::default() })
}

fn ready_node(id: &str) -> Node {
    Node {
        id: id.into(),
        spec: Some(NodeSpec { annotations: annotations_named(id), ..NodeSpec::default() }),
        description: Some(NodeDescription { hostname: id.into(), ..NodeDescription::default() }),
        status: Some(NodeStatus { state: NodeState::NodeReady.into(), ..NodeStatus::default() }),
        ..Node::default()
    }
}

fn spec_image(spec: &TaskSpec) -> &str {
    spec.container.as_ref().map_or("", |container| &container.image)
}

fn set_image(spec: &mut ServiceSpec, image: &str) {
    image
        .clone_into(&mut spec.task.get_or_insert_default().container.get_or_insert_default().image);
}
