//! Container-backed [`TaskController`]: fetches a task's image, creates its sandbox and container,
//! and runs the container.
//!
//! Containers are looked up by name (`service.slot.taskid`), so every method can be repeated after
//! a restart.

mod access;
mod checks;
mod create;
mod device_volumes;
mod docker_sockets;
mod drain;
mod error;
mod executor;
mod files;
mod hook;
pub(crate) mod host_ports;
mod images;
mod joined;
mod observe;
mod readiness;
mod replica_data;
mod resources;
mod restart;
mod sandbox;
mod spec;
mod start;
mod static_address;
mod status;
mod tmpfs_volumes;
mod trial;
mod userns;
mod volumes;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::future::BoxFuture;
use parking_lot::Mutex;
use swarm_api::id::IdBuf;
use swarm_api::{NetworkAttachment, Node, PortConfig, Task, TaskObservations};
use swarm_disk::InsufficientSpace;
use swarm_engine::spec::RemoveVolumes;
use swarm_engine::{ContainerState, Engine, EngineError, HealthState, Owner, Phase};
use tokio::sync::watch;

use crate::assignment::Assignments;
use crate::describe::NodeInfo;
use crate::images::fetch::Fetcher;
use crate::networks::Networks;
use crate::networks::connections::wait_until_acked;
use crate::networks::drain::{DrainError, DrainWaiter};
use crate::tasks::controller::{
    ControllerStatus, Exit, Progress, StepError, TaskController, desired_networks,
};
use crate::tasks::lease::Lease;
use crate::tasks::limit::ConcurrencyLimit;
use crate::tasks::reboot;
use crate::volumes::Volumes;

pub use self::docker_sockets::DockerSockets;

use self::checks::Verdicts;
pub use self::error::SpecError;
pub use self::executor::NodeExecutor;
use self::observe::Observer;
pub use self::observe::UnknownNamesCache;
use self::sandbox::SandboxSetup;

/// Node components shared by all controllers.
pub struct NodeContext {
    pub engine: Engine,
    pub networks: Networks,
    pub fetcher: Fetcher,
    pub node_info: NodeInfo,
    pub node_id: IdBuf<Node>,
    pub assignments: watch::Receiver<Option<Arc<Assignments>>>,
    /// The configs that the previous daemon had, for use until the first assignments arrive.
    pub cached_configs: Arc<Assignments>,
    pub drain: DrainWaiter,
    pub lease: Lease,
    pub docker_sockets: DockerSockets,
    pub volumes: Volumes,
    pub create_limit: ConcurrencyLimit,
    /// Separate from `create_limit`, so that removing a large service does not delay new tasks.
    pub remove_limit: ConcurrencyLimit,
    /// Held from the selection of a task's GPUs until its container exists.
    pub gpu_lock: Arc<tokio::sync::Mutex<()>>,
    pub unknown_names: UnknownNamesCache,
}

struct ContainerController {
    node: Arc<NodeContext>,
    task: Task,
    /// Locked during container creation, which must not be interrupted.
    create_lock: Arc<tokio::sync::Mutex<()>>,
    /// Required network attachments, from the spec or connected later.
    networks: Mutex<Vec<NetworkAttachment>>,
    /// Currently bound host ports.
    host_ports: Mutex<Vec<PortConfig>>,
    /// Progress of the image fetch, the wait for volumes and the post-start hooks.
    progress: watch::Sender<Progress>,
    /// Whether the container of a task that was already running has been started again.
    is_restarted: AtomicBool,
    /// Names of the volumes that did not exist and were created empty for this task.
    created_volumes: Mutex<BTreeSet<String>>,
    observer: Mutex<Observer>,
    verdicts: watch::Sender<Verdicts>,
    /// Set if the task was stopped although it may still have had clients.
    drain_error: Mutex<Option<DrainError>>,
}

impl ContainerController {
    fn new(node: Arc<NodeContext>, task: &Task) -> Self {
        let host_ports = task.status.as_ref().map(|status| status.host_ports.clone());
        let is_post_start_pending =
            task.container().is_some_and(|spec| !spec.post_start.is_empty());
        let progress = Progress { is_post_start_pending, ..Progress::default() };
        let verdicts = task.observations().map(|observed| observed.checks.clone());

        Self {
            node,
            task: task.clone(),
            create_lock: Arc::default(),
            networks: Mutex::new(desired_networks(task)),
            host_ports: Mutex::new(host_ports.unwrap_or_default()),
            progress: watch::Sender::new(progress),
            is_restarted: AtomicBool::default(),
            created_volumes: Mutex::default(),
            observer: Mutex::new(Observer::resume(task)),
            verdicts: watch::Sender::new(verdicts.unwrap_or_default()),
            drain_error: Mutex::default(),
        }
    }
}

impl TaskController for ContainerController {
    fn prepare(&self) -> BoxFuture<'_, Result<(), StepError>> {
        Box::pin(async move {
            if let Some(spec) = &self.task.spec {
                swarm_spec::runnable::check(spec, self.endpoint_ports()).map_err(fatal)?;
            }

            let images = self.fetch_images().await?;
            self.wait_for_volumes().await;

            // While the previous task may still use the static address, no sandbox can be created.
            // `start` then finds that the container is missing and creates it.
            if self.may_share_address_with_predecessor() {
                return Ok(());
            }
            self.create_container(&images).await
        })
    }

    fn resume(&self) -> BoxFuture<'_, Result<(), StepError>> {
        Box::pin(async move {
            if self.has_sandbox() && !self.awaits_deferred_creation() {
                self.ensure_sandbox(SandboxSetup::Resume).await?;
            }
            Ok(())
        })
    }

    fn wait_for_managers(&self) -> BoxFuture<'_, bool> {
        let mut assignments = self.node.assignments.clone();
        Box::pin(async move {
            let received = assignments.wait_for(Option::is_some);
            tokio::time::timeout(reboot::MANAGER_TIMEOUT, received).await.is_ok()
        })
    }

    fn restart(&self) -> BoxFuture<'_, Result<(), StepError>> {
        Box::pin(async move {
            self.is_restarted.store(true, Ordering::SeqCst);
            self.verdicts.send_modify(Verdicts::clear);
            self.restart_container().await?;
            self.start().await
        })
    }

    fn set_networks<'a>(
        &'a self,
        networks: &'a [NetworkAttachment],
    ) -> BoxFuture<'a, Result<(), StepError>> {
        Box::pin(async move {
            *self.networks.lock() = networks.to_vec();
            if self.has_sandbox() {
                self.ensure_sandbox(SandboxSetup::Update).await?;
            }
            Ok(())
        })
    }

    fn release_networks(&self) -> BoxFuture<'_, Result<(), StepError>> {
        Box::pin(async move {
            let remove = || self.node.networks.remove_sandbox(self.task.id());
            self.node.remove_limit.run(remove).await.map_err(fatal)
        })
    }

    fn start(&self) -> BoxFuture<'_, Result<(), StepError>> {
        Box::pin(async move {
            if self.awaits_deferred_creation() {
                self.create_deferred().await?;
            }

            let container = self.require_container()?;
            if container.phase == Phase::Created {
                if self.task.restricted {
                    tmpfs_volumes::check(&self.node.engine, &container).await?;
                }
                self.wait_for_volume_handover().await;
                self.wait_for_client(&container).await?;
                self.acquire_lease(&container).await?;
                self.publish_ports().await?;
                self.node.engine.start(&container.id).await?;
            }

            self.run_post_start(&container).await?;
            self.wait_until_ready(&container).await?;
            self.run_traffic_checks(&container.id).await;
            Ok(())
        })
    }

    fn wait(&self) -> BoxFuture<'_, Result<Exit, StepError>> {
        Box::pin(async move {
            let engine = &self.node.engine;
            let container = self.require_container()?;

            let mut health = engine.subscribe_health(&container.id)?;
            let unhealthy = async {
                // An error means that the engine has closed the health channel. The container can
                // then never become unhealthy, so this future must not resolve.
                if health.wait_for(|state| *state == HealthState::Unhealthy).await.is_err() {
                    std::future::pending::<()>().await;
                }
            };

            // The container must be stopped if it becomes unhealthy or loses a joined namespace.
            // Build the message before stopping it: health checks fail during the stop, and their
            // error would replace the original one.
            let reason = tokio::select! {
                exit = engine.wait(&container.id) => return Ok(to_exit(&exit?)),
                () = unhealthy => self.unhealthy_message(),
                reason = self.joined_container_exit(&container) => reason,
                never = Box::pin(self.repeat_checks(&container.id)) => match never {},
            };

            self.stop(&container).await?;
            let mut exit = engine.wait(&container.id).await?;
            exit.error = Some(reason);
            Ok(to_exit(&exit))
        })
    }

    fn shutdown(&self) -> BoxFuture<'_, Result<(), StepError>> {
        Box::pin(async move {
            self.wait_for_creation().await;
            let Some(container) = self.find_container() else { return Ok(()) };
            match container.phase {
                Phase::Exited(_) => return Ok(()),
                // A created container has an init process waiting for the start, which must also be
                // stopped.
                Phase::Created => return self.stop(&container).await,
                Phase::Running => {}
            }

            self.drain_and_stop(&container).await?;
            // Removing the sandbox would discard data that the container has sent but that its
            // clients have not acknowledged yet.
            wait_until_acked(&self.node.networks, self.task.id()).await;
            Ok(())
        })
    }

    fn kill(&self) -> BoxFuture<'_, Result<(), StepError>> {
        Box::pin(async move {
            self.wait_for_creation().await;
            let Some(container) = self.find_container() else { return Ok(()) };
            Ok(self.node.engine.kill_and_wait(&container.id).await?)
        })
    }

    fn remove(&self) -> BoxFuture<'_, Result<(), StepError>> {
        Box::pin(async move {
            self.wait_for_creation().await;

            if let Some(container) = self.find_container() {
                let remove = || self.node.engine.remove(&container.id, RemoveVolumes::Anonymous);
                match self.node.remove_limit.run(remove).await {
                    Ok(()) | Err(EngineError::NotFound(_)) => {}
                    Err(error) => return Err(error.into()),
                }
            }
            self.release_networks().await
        })
    }

    fn status(&self) -> BoxFuture<'_, ControllerStatus> {
        Box::pin(self.current_status())
    }

    fn progress(&self) -> watch::Receiver<Progress> {
        self.progress.subscribe()
    }

    fn observe(
        &self,
        reported: Option<TaskObservations>,
    ) -> BoxFuture<'_, Option<TaskObservations>> {
        Box::pin(async move {
            let verdicts = reported.as_ref().map(|observed| observed.checks.clone());
            let verdicts = verdicts.unwrap_or_default();
            tokio::select! {
                () = self.verdicts_changed(&verdicts) => {}
                () = self.sample_until_changed(reported) => {}
            }
            self.current_observations()
        })
    }

    fn observe_failure(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.observe_last_names())
    }
}

impl ContainerController {
    fn container_spec(&self) -> Result<&swarm_api::ContainerSpec, StepError> {
        self.task.container().ok_or_else(|| fatal("the task has no container"))
    }

    fn find_container(&self) -> Option<ContainerState> {
        let container = self.node.engine.inspect(&self.task.full_name()).ok()?;
        // A standalone container may have the same name.
        if container.owner() == Owner::Task { Some(container) } else { None }
    }

    fn require_container(&self) -> Result<ContainerState, StepError> {
        self.find_container().ok_or_else(|| fatal("the task's container no longer exists"))
    }

    /// Waits for a creation that continues in the background after its step was canceled. Its
    /// container would otherwise appear after the task has been stopped or removed.
    async fn wait_for_creation(&self) {
        drop(self.create_lock.lock().await);
    }

    /// Returns the ports that the task's service publishes.
    fn endpoint_ports(&self) -> &[PortConfig] {
        self.task.endpoint.as_ref().map_or(&[], |endpoint| &endpoint.ports)
    }

    /// Returns the task error for an unhealthy container, with Docker's phrase and the last health
    /// check failure.
    fn unhealthy_message(&self) -> String {
        let failure =
            self.find_container().map(|container| container.health_failure).unwrap_or_default();
        let separator = if failure.is_empty() { "" } else { ": " };
        format!("dockerexec: unhealthy container{separator}{failure}")
    }

    /// Stops the container with its configured hooks, signal and grace period.
    async fn stop(&self, container: &ContainerState) -> Result<(), StepError> {
        // `None` selects the container's own setting.
        let signal_override = None;
        let grace_override = None;

        // The future of `Engine::stop` is large. Unboxed, it would enlarge the future of `wait`,
        // which every running task keeps in memory.
        Box::pin(self.node.engine.stop(&container.id, signal_override, grace_override)).await?;
        Ok(())
    }

    /// Builds an insufficient disk space error. Includes the hostname, because the error is
    /// displayed on other nodes.
    fn disk_space_error(&self, shortage: &InsufficientSpace) -> StepError {
        fatal(shortage.with_location(&format!("node {}", self.node.node_info.hostname())))
    }
}

fn to_exit(status: &swarm_engine::ExitStatus) -> Exit {
    let detail = match &status.error {
        Some(error) => Some(error.clone()),
        None if status.oom_killed => Some("out of memory".to_owned()),
        None => None,
    };
    Exit { code: status.code, detail, node_restarted: status.node_restarted }
}

fn fatal(error: impl ToString) -> StepError {
    StepError::Fatal(error.to_string())
}
