//! Host shutdown: stops tasks, standalone containers and plugins, in that order, while the host's
//! network and mounts still exist, and waits for the last standby refreshes. The daemon keeps
//! running afterwards, so that a manager votes for as long as possible.

pub mod command;

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use futures::stream::{self, BoxStream, StreamExt};
use swarm_agent::host_shutdown::{self, HostShutdown};
use swarm_agent::task_label::task_id_of;
use swarm_engine::{ContainerState, Engine, Owner, Phase};
use swarm_plugin::Plugins;
use swarm_rpc::ShutdownProgress;
use swarm_standalone::Containers;
use swarm_standalone::order::DependencyGraph;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::membership::Member;

/// Time after which the remaining tasks and containers are killed. systemd forces a shutdown after
/// 30 minutes.
const STOP_TIMEOUT: Duration = Duration::from_secs(25 * 60);
/// Timeout for killing the remaining containers, and for stopping the plugins.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(60);
/// Interval between progress reports.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);
/// Error of a task that is stopped while no agent runs. The next agent would otherwise take exit
/// code 0 for the completion of a job.
const INTERRUPTED: &str = "the node was restarted";

/// Stops everything that runs on this host, at most once per daemon. Clones share state.
#[derive(Clone)]
pub struct Shutdown {
    engine: Engine,
    containers: Containers,
    plugins: Plugins,
    started: Arc<std::sync::Once>,
    finished: CancellationToken,
}

impl Shutdown {
    pub fn new(engine: Engine, containers: Containers, plugins: Plugins) -> Self {
        Self {
            engine,
            containers,
            plugins,
            started: Arc::new(std::sync::Once::new()),
            finished: CancellationToken::new(),
        }
    }

    /// Starts the shutdown unless it has already started, and returns its progress. `member` is
    /// `None` if the agent is not running, as on a locked manager.
    pub fn start(&self, member: Option<Member>) -> BoxStream<'static, ShutdownProgress> {
        self.started.call_once(|| {
            tokio::spawn(self.clone().run(member));
        });

        // The state is `None` after the final report, which ends the stream.
        let reports = stream::unfold(Some(self.clone()), |shutdown| async move {
            let shutdown: Self = shutdown?;
            let progress = shutdown.next_progress().await;
            let next = if progress.finished { None } else { Some(shutdown) };
            Some((progress, next))
        });
        reports.boxed()
    }

    /// Returns the progress after [`PROGRESS_INTERVAL`], or as soon as the shutdown has finished.
    async fn next_progress(&self) -> ShutdownProgress {
        let finished = timeout(PROGRESS_INTERVAL, self.finished.cancelled()).await.is_ok();
        let count = self.running().len() + self.running_plugin_count();
        ShutdownProgress { running_containers: u32::try_from(count).unwrap_or(u32::MAX), finished }
    }

    /// Returns whether the shutdown has started.
    pub fn has_started(&self) -> bool {
        self.started.is_completed()
    }

    async fn run(self, member: Option<Member>) {
        let _finished = self.finished.clone().drop_guard();
        tracing::info!("the host is shutting down; stopping all containers");
        self.containers.begin_host_shutdown();

        let stop = async {
            let agent = match &member {
                Some(member) => Some(leave_service(member).await),
                None => None,
            };
            self.stop_tasks(agent.as_ref()).await;
            if let Some(member) = &member {
                member.agent().http_proxy().wait_exited().await;
            }
            self.containers.stop_all().await;
            if let Some(agent) = &agent {
                agent.wait_for_last_refreshes().await;
            }
        };
        if timeout(STOP_TIMEOUT, stop).await.is_err() {
            tracing::warn!(timeout = ?STOP_TIMEOUT, "timed out; killing the remaining containers");
            let kills: Vec<_> = self
                .running()
                .into_iter()
                .map(|container| self.stop(container.id, Some(Duration::ZERO)))
                .collect();
            let _ = timeout(CLEANUP_TIMEOUT, join_all(kills)).await;
        }

        if timeout(CLEANUP_TIMEOUT, self.plugins.stop_all()).await.is_err() {
            tracing::warn!(timeout = ?CLEANUP_TIMEOUT, "timed out stopping plugins");
        }
        tracing::info!("the host is ready to shut down");
    }

    /// Stops the tasks, each before the tasks of the services that it depends on.
    async fn stop_tasks(&self, agent: Option<&HostShutdown>) {
        let tasks = self.running_tasks();
        if let Some(agent) = agent {
            agent.begin(tasks.iter().filter_map(task_id_of).map(ToOwned::to_owned).collect());
        }

        task_graph(&tasks).stop_in_order(|id| self.stop_task(agent, id)).await;
        // A task may have started just before the shutdown began.
        task_graph(&self.running_tasks()).stop_in_order(|id| self.stop_task(agent, id)).await;

        if let Some(agent) = agent {
            let ids = tasks.iter().filter_map(task_id_of);
            let reports: Vec<_> = ids.map(|id| agent.wait_reported(id)).collect();
            join_all(reports).await;
        }
    }

    async fn stop_task(&self, agent: Option<&HostShutdown>, container_id: String) {
        let Ok(container) = self.engine.inspect(&container_id) else { return };
        if let (Some(agent), Some(task_id)) = (agent, task_id_of(&container)) {
            agent.stop_task(task_id).await;
        } else if container.phase == Phase::Running
            && let Err(error) = self.engine.set_exit_error(&container_id, INTERRUPTED).await
        {
            tracing::warn!(container = container_id, %error, "failed to mark task as interrupted");
        }

        // Has no effect if the agent has stopped the container.
        self.stop(container_id, None).await;
    }

    async fn stop(&self, id: String, grace_period: Option<Duration>) {
        match self.engine.stop(&id, None, grace_period).await {
            Ok(_) | Err(swarm_engine::EngineError::NotFound(_)) => {}
            Err(error) => tracing::warn!(container = id, %error, "failed to stop container"),
        }
    }

    /// Returns the running tasks and standalone containers.
    fn running(&self) -> Vec<ContainerState> {
        self.engine
            .list()
            .into_iter()
            .filter(|container| container.phase == Phase::Running)
            .collect()
    }

    fn running_tasks(&self) -> Vec<ContainerState> {
        self.running().into_iter().filter(|container| container.owner() == Owner::Task).collect()
    }

    fn running_plugin_count(&self) -> usize {
        let plugins = self.engine.list_plugin_containers();
        plugins.iter().filter(|container| container.phase == Phase::Running).count()
    }
}

/// Closes the ports of the HTTP proxy, gives up leadership and makes the node unavailable for new
/// tasks.
async fn leave_service(member: &Member) -> HostShutdown {
    member.agent().http_proxy().begin_host_shutdown();
    if let Some(manager) = member.manager().await {
        manager.hand_over_leadership().await;
    }

    let agent = member.agent().host_shutdown();
    agent.announce().await;
    agent
}

fn task_graph(tasks: &[ContainerState]) -> DependencyGraph {
    let mut edges = Vec::new();
    for task in tasks {
        let dependencies = tasks.iter().filter(|other| host_shutdown::depends_on(task, other));
        edges.extend(dependencies.map(|other| (task.id.clone(), other.id.clone())));
    }
    DependencyGraph::new(tasks.iter().map(|task| task.id.clone()).collect(), edges)
}
