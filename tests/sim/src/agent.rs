//! Simulated worker agent. It registers with the current leader and advances each task toward its
//! desired state without running containers. Tasks and agents fail at random. Started tasks write
//! to their volumes, also while the agent is disconnected. Clones of its machine try to register.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use rand::RngExt;
use rand::seq::SliceRandom;
use swarm_access::managers::Managers;
use swarm_api::assignment::Item;
use swarm_api::assignment_change::Action;
use swarm_api::id::Id;
use swarm_api::{
    HttpTraffic, Machine, Node, NodeDescription, NodeRole, Task, TaskState, TaskStatus,
    TaskStatusUpdate, VolumeBinding,
};
use swarm_ca::Caller;
use swarm_control::node_volumes::NodeVolumesService;
use swarm_dispatcher::Dispatcher;
use swarm_manager::simulation::LeaderState;
use swarm_raft_store::View;
use swarm_rpc::assignments_message::Type;
use swarm_rpc::dispatcher_server::Dispatcher as _;
use swarm_rpc::{
    AssignmentsMessage, AssignmentsRequest, ErrorReason, HeartbeatRequest, NetworksAppliedRequest,
    SessionRequest, StateVersion, UpdateTaskStatusRequest,
};
use tokio_stream::StreamExt;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Status};

use crate::lifecycle::CLUSTER_ID;
use crate::node_certificate::NodeCertificate;
use crate::world::World;

/// Interval between heartbeats and task state updates.
const TICK_INTERVAL: Duration = Duration::from_millis(400);
/// Task states on the path to `Running`, in order.
const STARTUP_STATES: [TaskState; 5] = [
    TaskState::Accepted,
    TaskState::Preparing,
    TaskState::Ready,
    TaskState::Starting,
    TaskState::Running,
];

/// The agent's local state for a task.
struct LocalTask {
    desired: TaskState,
    state: TaskState,
    /// Whether the current state has been reported to the managers.
    is_reported: bool,
    volumes: Vec<VolumeBinding>,
    /// Whether the task cannot be prepared until its volumes are current on this node.
    awaiting_volumes: bool,
}

/// Faults that an agent exhibits while fault injection is enabled.
#[derive(Debug, Clone, Copy, Default)]
pub struct AgentFaults {
    /// Whether the node occasionally crashes, which fails all of its tasks.
    pub crashes: bool,
    /// Whether the agent resends old status reports in random order.
    pub repeats_reports: bool,
    /// Average number of ticks that the agent skips between status reports.
    pub skipped_ticks: u32,
}

/// Maximum number of old status reports retained for resending.
const MAX_OLD_REPORTS: usize = 30;

pub struct Agent {
    world: Arc<World>,
    node_id: String,
    faults: AgentFaults,
    tasks: BTreeMap<String, LocalTask>,
    old_reports: VecDeque<TaskStatusUpdate>,
    certificate: NodeCertificate,
    machine: Machine,
    seen_version: Option<StateVersion>,
    /// ID of the session that delivered `seen_version`.
    version_session: Option<String>,
}

impl Agent {
    pub fn new(world: &Arc<World>, node_id: &str, faults: AgentFaults) -> Self {
        Self {
            world: Arc::clone(world),
            node_id: node_id.to_owned(),
            faults,
            tasks: BTreeMap::new(),
            old_reports: VecDeque::new(),
            certificate: NodeCertificate::default(),
            machine: Machine { boot_id: "original".into(), disk_stamp: 1 },
            seen_version: None,
            version_session: None,
        }
    }

    /// Runs until `stop` is cancelled.
    pub async fn run(mut self, stop: CancellationToken) {
        while !stop.is_cancelled() {
            if let Some(dispatcher) = self.leader_dispatcher() {
                let result = stop.run_until_cancelled(self.run_session(&dispatcher)).await;
                if let Some(Err(status)) = result {
                    let reason = status.message();
                    if ErrorReason::from_status(&status) == ErrorReason::NodeCloned {
                        self.world.report_violation(format!("the original was rejected: {reason}"));
                    }
                    self.world
                        .trace
                        .record(format!("agent {} lost its session: {reason}", self.node_id));
                }
            }

            self.write_volumes();
            let delay = self.world.random_millis(100..1500);
            stop.run_until_cancelled(tokio::time::sleep(delay)).await;
        }
    }

    /// Returns the dispatcher of a random manager that considers itself leader.
    fn leader_dispatcher(&self) -> Option<Dispatcher> {
        let mut dispatchers = Vec::new();
        for host in self.world.running_hosts() {
            let Some(instance) = self.world.instance(host) else { continue };
            if let LeaderState::Local { services, .. } = &*instance.leader_state.borrow() {
                dispatchers.push(services.dispatcher.clone());
            }
        }

        let index = self.world.with_rng(|rng| rng.random_range(0..dispatchers.len().max(1)));
        dispatchers.into_iter().nth(index)
    }

    fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        request.extensions_mut().insert(Caller::Node {
            node_id: self.node_id.clone(),
            role: NodeRole::Worker,
            cluster_id: CLUSTER_ID.to_owned(),
        });
        request
    }

    async fn run_session(&mut self, dispatcher: &Dispatcher) -> Result<(), Status> {
        let registration = SessionRequest {
            description: self.description(),
            machine: Some(self.machine.clone()),
            seen_version: self.seen_version,
            ..SessionRequest::default()
        };
        let session = dispatcher.session(self.request(registration)).await?;
        let mut session = session.into_inner();
        let first_message = session.next().await.ok_or_else(session_closed)??;
        let session_id = first_message.session_id.clone();
        self.certificate.apply(first_message);
        self.check_no_revert();

        let request = self
            .request(AssignmentsRequest { session_id: session_id.clone(), ..Default::default() });
        let mut assignments = dispatcher.assignments(request).await?.into_inner();
        for task in self.tasks.values_mut() {
            task.is_reported = false;
        }

        loop {
            tokio::select! {
                message = assignments.next() => {
                    let message = message.ok_or_else(session_closed)??;
                    self.record_seen_version(&session_id, message.state_version);
                    self.apply_assignments(&message);
                    self.acknowledge(dispatcher, &session_id, message.results_in).await?;
                }
                message = session.next() => {
                    self.certificate.apply(message.ok_or_else(session_closed)??);
                }
                () = tokio::time::sleep(TICK_INTERVAL) => self.tick(dispatcher, &session_id).await?,
            }
        }
    }

    fn record_seen_version(&mut self, session_id: &str, version: Option<StateVersion>) {
        let Some(version) = version else { return };
        let is_same_session = self.version_session.as_deref() == Some(session_id);

        self.seen_version = match self.seen_version {
            Some(seen) if is_same_session => Some(version.merge(seen)),
            _ => Some(version),
        };
        self.version_session = Some(session_id.to_owned());
    }

    /// No scenario reverts all managers, so no node may count as a witness of that.
    fn check_no_revert(&self) {
        let Some(view) = self.latest_view() else { return };
        if let Some(witness) = view.all::<Node>().find_map(Node::revert_witness) {
            self.world.report_violation(format!("{witness} has seen a lost state"));
        }
    }

    /// Reports that the assignments up to `version` are in effect.
    async fn acknowledge(
        &self,
        dispatcher: &Dispatcher,
        session_id: &str,
        version: u64,
    ) -> Result<(), Status> {
        let applied = NetworksAppliedRequest {
            session_id: session_id.to_owned(),
            version,
            ..Default::default()
        };
        dispatcher.networks_applied(self.request(applied)).await?;
        Ok(())
    }

    /// Sends a heartbeat and advances the tasks and volumes, unless a fault ends the session.
    async fn tick(&mut self, dispatcher: &Dispatcher, session_id: &str) -> Result<(), Status> {
        if self.world.faults_enabled() && self.world.chance(0.01) {
            if self.faults.crashes {
                self.crash();
            }
            tokio::time::sleep(self.world.random_millis(500..9000)).await;
            return Err(Status::unavailable("agent disconnected"));
        }

        self.machine.disk_stamp += 1;
        let heartbeat = HeartbeatRequest {
            disk_stamp: self.machine.disk_stamp,
            session_id: session_id.to_owned(),
            tls: self.certificate.report(&self.world),
            http_traffic: self.http_traffic(),
            ..Default::default()
        };
        let response = dispatcher.heartbeat(self.request(heartbeat)).await?.into_inner();
        self.record_seen_version(session_id, response.version);

        if self.world.faults_enabled() && self.world.chance(0.02) {
            self.boot_clone(dispatcher);
        }

        let roll = self.world.with_rng(|rng| rng.random_range(0..=self.faults.skipped_ticks));
        if roll == 0 || !self.world.faults_enabled() {
            self.advance_and_report(dispatcher, session_id).await?;
            self.report_volumes().await;
        }
        Ok(())
    }

    /// Lets a copy of this machine register from another address. The leader has just received a
    /// heartbeat from the original, so it must not accept the copy.
    fn boot_clone(&self, dispatcher: &Dispatcher) {
        let Some(original) = self.description() else { return };
        let description = NodeDescription { listen_addr: "192.0.2.1:2377".into(), ..original };
        let machine = Machine { boot_id: "clone".into(), ..self.machine.clone() };
        let request = self.request(SessionRequest {
            description: Some(description),
            machine: Some(machine),
            ..SessionRequest::default()
        });

        let world = Arc::clone(&self.world);
        let dispatcher = dispatcher.clone();
        let node_id = self.node_id.clone();
        tokio::spawn(async move {
            if dispatcher.session(request).await.is_ok() {
                world.report_violation(format!("a clone of {node_id} took over its session"));
            }
        });
    }

    /// Returns the description that the scenario has stored for this node, with the version of this
    /// binary. The first manager's has none, and would count as too old.
    fn description(&self) -> Option<NodeDescription> {
        let view = self.latest_view()?;
        let stored = view.get::<Node>(Id::new(&self.node_id))?.description.clone();

        let mut description = stored.unwrap_or_default();
        swarm_api::cluster::version::binary()
            .clone_into(&mut description.engine.get_or_insert_default().version);
        Some(description)
    }

    fn latest_view(&self) -> Option<View> {
        let instances =
            self.world.running_hosts().into_iter().filter_map(|host| self.world.instance(host));
        instances.map(|instance| instance.replica.store().view()).max_by_key(View::version)
    }

    /// Returns the traffic of this node's proxy. The latest store stands in for its routing table.
    fn http_traffic(&self) -> Vec<HttpTraffic> {
        match self.latest_view() {
            Some(view) => self.world.proxies.lock().traffic(&view),
            None => Vec::new(),
        }
    }

    fn apply_assignments(&mut self, message: &AssignmentsMessage) {
        self.apply_volume_assignments(message);
        self.world.proxies.lock().apply(&self.node_id, message);

        if message.r#type() == Type::Complete {
            let assigned: Vec<&Task> = message
                .changes
                .iter()
                .filter_map(|change| assigned_task(change.assignment.as_ref()))
                .collect();
            self.tasks.retain(|id, _| assigned.iter().any(|task| task.id == *id));
        }

        for change in &message.changes {
            let Some(task) = assigned_task(change.assignment.as_ref()) else { continue };
            if change.action() == Action::Remove {
                self.tasks.remove(&task.id);
                continue;
            }

            let desired = task.desired_state();
            let local = self.tasks.entry(task.id.clone()).or_insert(LocalTask {
                desired,
                state: task.state(),
                is_reported: true,
                volumes: task.volumes.clone(),
                awaiting_volumes: false,
            });
            local.desired = desired;
        }
    }

    fn apply_volume_assignments(&self, message: &AssignmentsMessage) {
        let mut disks = self.world.volumes.lock();
        if message.r#type() == Type::Complete {
            disks.unassign(&self.node_id, |_| true);
        }

        for change in &message.changes {
            let item = change.assignment.as_ref().and_then(|assignment| assignment.item.as_ref());
            let Some(Item::Volume(assignment)) = item else { continue };
            match &assignment.volume {
                Some(volume) if change.action() != Action::Remove => {
                    disks.assign(&self.node_id, volume)
                }
                _ => disks.unassign(&self.node_id, |id| id == assignment.volume_id().as_str()),
            }
        }
    }

    /// Writes to the volumes of the started tasks.
    fn write_volumes(&self) {
        let mut bindings = Vec::new();
        for task in self.tasks.values() {
            if (TaskState::Starting..=TaskState::Running).contains(&task.state) {
                bindings.extend(&task.volumes);
            }
        }

        let result = self.world.volumes.lock().write(&self.node_id, &bindings);
        if let Err(reason) = result {
            self.world.report_violation(reason);
        }
    }

    /// Advances the volume operations of this node and reports them. A lost report is repeated in the next
    /// tick.
    async fn report_volumes(&self) {
        let should_fail = || self.world.faults_enabled() && self.world.chance(0.02);
        let report = self.world.volumes.lock().advance(&self.node_id, should_fail);
        if report.copies.is_empty() && report.operations.is_empty() && report.inventory.is_none() {
            return;
        }

        let Some((host, instance)) = self.world.leader() else { return };
        let managers = Managers::Replicated(instance.replica.clone());
        let service =
            NodeVolumesService::new(instance.replica.store(), managers, self.world.clock(host));

        let reported = instance
            .terminated
            .run_until_cancelled(service.report(Id::new(&self.node_id), &report));
        if let Some(Err(error)) = reported.await {
            self.world
                .trace
                .record(format!("agent {} failed to report volumes: {error}", self.node_id));
        }
    }

    /// Simulates a node crash by failing all started tasks.
    fn crash(&mut self) {
        self.machine.boot_id = format!("boot at {}", self.machine.disk_stamp);
        for local in self.tasks.values_mut().filter(|local| local.state >= TaskState::Starting) {
            local.state = local.state.max(TaskState::Failed);
            local.is_reported = false;
        }
    }

    /// Appends old status reports if `repeats_reports` is set.
    fn add_old_reports(&mut self, updates: &mut Vec<TaskStatusUpdate>) {
        self.old_reports.extend(updates.iter().cloned());
        while self.old_reports.len() > MAX_OLD_REPORTS {
            self.old_reports.pop_front();
        }

        if self.faults.repeats_reports && self.world.faults_enabled() {
            let duplicates: Vec<_> =
                self.old_reports.iter().filter(|_| self.world.chance(0.2)).cloned().collect();
            updates.extend(duplicates);
            self.world.with_rng(|rng| updates.shuffle(rng));
        }
    }

    /// Advances each task by at most one state.
    fn advance_tasks(&mut self) {
        for local in self.tasks.values_mut() {
            let mut next = next_state(&self.world, local);

            let disks = self.world.volumes.lock();
            let is_blocked = local.state < TaskState::Starting
                && local.desired < TaskState::Shutdown
                && !local.volumes.iter().all(|binding| disks.can_mount(&self.node_id, binding));
            if is_blocked {
                next = next.min(local.state.max(TaskState::Preparing));
            }

            if next != local.state || is_blocked != local.awaiting_volumes {
                local.is_reported = false;
            }
            local.state = next;
            local.awaiting_volumes = is_blocked;
        }
    }

    /// Advances all tasks by one step and reports the changes.
    async fn advance_and_report(
        &mut self,
        dispatcher: &Dispatcher,
        session_id: &str,
    ) -> Result<(), Status> {
        self.advance_tasks();
        self.write_volumes();

        let mut updates = Vec::new();
        for (id, local) in self.tasks.iter().filter(|(_, local)| !local.is_reported) {
            let status = TaskStatus {
                state: local.state.into(),
                awaiting_volumes: local.awaiting_volumes,
                ..TaskStatus::default()
            };
            updates.push(TaskStatusUpdate { task_id: id.clone(), status: Some(status) });
        }
        let task_ids: Vec<String> = updates.iter().map(|update| update.task_id.clone()).collect();
        self.add_old_reports(&mut updates);
        if updates.is_empty() {
            return Ok(());
        }

        let session_id = session_id.to_owned();
        let request = self.request(UpdateTaskStatusRequest { session_id, updates });
        dispatcher.update_task_status(request).await?;

        for id in task_ids {
            if let Some(local) = self.tasks.get_mut(&id) {
                local.is_reported = true;
            }
        }
        Ok(())
    }
}

fn session_closed() -> Status {
    Status::unavailable("session closed")
}

fn assigned_task(assignment: Option<&swarm_api::Assignment>) -> Option<&Task> {
    match assignment?.item.as_ref()? {
        Item::Task(task) => Some(task),
        _ => None,
    }
}

/// Returns the next state of a task.
fn next_state(world: &World, local: &LocalTask) -> TaskState {
    if local.state > TaskState::Running {
        return local.state;
    }
    if local.desired >= TaskState::Shutdown {
        return TaskState::Shutdown;
    }
    if local.state == TaskState::Running && world.faults_enabled() && world.chance(0.01) {
        return TaskState::Failed;
    }

    let next =
        STARTUP_STATES.into_iter().find(|next| *next > local.state && *next <= local.desired);
    match next {
        Some(next) if world.chance(0.8) => next,
        _ => local.state,
    }
}
