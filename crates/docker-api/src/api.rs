//! State shared by all route handlers: cluster client, local engine, event history and system
//! information.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, Bytes};
use futures::future::BoxFuture;
use futures::{Stream, StreamExt};
use swarm_api::{AuditEvent, Network, NodeDescription, Task};
use swarm_builder::buildkit::Buildkit;
use swarm_builder::{Builder, ContextOwner};
use swarm_client::{Client, Control};
use swarm_docker_types::support::{Report, Section};
use swarm_engine::{ContainerState, Engine};
use swarm_git::GitClient;
use swarm_plugin::Plugins;
use swarm_standalone::Containers;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tonic::{Response, Status};

use crate::error::{Error, Result};
use crate::events::{Event, EventBus};
use crate::execs::Execs;
use crate::references::ClusterReferences;
use crate::service_cache::ServiceCache;
use crate::user::User;

/// Callback that collects a section of a support bundle.
pub type SupportCollector =
    Box<dyn Fn(Section) -> BoxFuture<'static, Result<Report, SupportError>> + Send + Sync>;

/// Error returned by a [`SupportCollector`].
#[derive(Debug, thiserror::Error)]
pub enum SupportError {
    /// The section was not complete within the given time.
    #[error("collection timed out after {} s", .0.as_secs())]
    TimedOut(Duration),
    /// A component of the daemon could not provide its data. The message includes all causes.
    #[error("{}", format_with_causes(.0.as_ref()))]
    Component(Box<dyn std::error::Error + Send + Sync>),
}

fn format_with_causes(error: &dyn std::error::Error) -> String {
    let chain = std::iter::successors(Some(error), |&error| error.source());
    chain.map(ToString::to_string).collect::<Vec<_>>().join(": ")
}

/// Information about the daemon and its host.
pub struct SystemInfo {
    /// Daemon ID. Stable for the lifetime of the state directory.
    pub id: String,
    /// Daemon version.
    pub version: String,
    /// Whether experimental mode is reported to clients, which then offer `docker build --squash`.
    pub is_experimental: bool,
    /// Kernel release.
    pub kernel: String,
    /// Host distribution name and version, such as `Debian GNU/Linux 12 (bookworm)` and `12`.
    pub distribution: [String; 2],
    /// State directory of the daemon.
    pub state_dir: PathBuf,
    /// Docker API socket for standalone containers that mount Docker's socket path.
    pub docker_socket: PathBuf,
    /// Docker API sockets that only provide read-only access.
    pub read_only_sockets: Vec<PathBuf>,
    /// Filesystem type of the state directory.
    pub filesystem: String,
    /// Name of the default log driver.
    pub log_driver: String,
    /// Returns the current node description, as reported to the managers.
    pub describe_node: Box<dyn Fn() -> NodeDescription + Send + Sync>,
    /// Returns the node's current assignments.
    pub assignments: Box<dyn Fn() -> NodeAssignments + Send + Sync>,
    /// Collects a section of a support bundle.
    pub collect_support: SupportCollector,
    /// Finds the volumes and images that services refer to.
    pub references: ClusterReferences,
    /// Records an audit event for an engine operation. An empty user indicates an unauthenticated
    /// local socket client.
    pub record_audit: Box<dyn Fn(AuditEvent) + Send + Sync>,
}

/// Local view of the node's assignments. Required on workers, which cannot query the managers.
#[derive(Debug, Default)]
pub struct NodeAssignments {
    /// Assigned tasks with their latest status.
    pub tasks: Vec<Arc<Task>>,
    /// Networks used by the assigned tasks.
    pub networks: Vec<Network>,
}

/// Shared handler state. Each request holds a copy, so cloning must be cheap.
#[derive(Clone)]
pub struct Api {
    client: Client,
    started_at: Instant,
    engine: Engine,
    containers: Containers,
    plugins: Plugins,
    builder: Builder,
    buildkit: Buildkit,
    system_info: Arc<SystemInfo>,
    events: EventBus,
    execs: Execs,
    service_cache: ServiceCache,
    /// Separate cache for read-only callers, which receive redacted specs.
    redacted_service_cache: ServiceCache,
    /// Whether this instance serves read-only connections.
    is_read_only: bool,
    shutdown: CancellationToken,
    /// Authenticated user, if any. `client` impersonates this user.
    user: Option<Arc<User>>,
}

impl Api {
    /// Creates the API state. Swarm requests use `client`, and streams are closed when `shutdown`
    /// is canceled. Must be called within a Tokio runtime, because it starts collecting events.
    pub fn new(
        client: Client,
        engine: Engine,
        containers: Containers,
        plugins: Plugins,
        git: GitClient,
        system_info: SystemInfo,
        shutdown: CancellationToken,
    ) -> Self {
        let client = client.with_replica_reads();
        let events =
            EventBus::spawn(client.clone(), engine.clone(), containers.clone(), shutdown.clone());

        let builder = Builder::new(
            engine.clone(),
            containers.clone(),
            git,
            system_info.state_dir.join(swarm_engine::CACHE_MOUNT_DIR),
        );

        let image_events = events.clone();
        let buildkit = Buildkit::new(builder.clone(), move |image| {
            for event in Event::for_built_image(image) {
                image_events.emit(event);
            }
        });

        Api {
            client,
            started_at: Instant::now(),
            engine,
            containers,
            plugins,
            builder,
            buildkit,
            system_info: Arc::new(system_info),
            events,
            execs: Execs::default(),
            service_cache: ServiceCache::default(),
            redacted_service_cache: ServiceCache::default(),
            is_read_only: false,
            shutdown,
            user: None,
        }
    }

    /// Returns a copy that acts on behalf of `user`. `client` must impersonate that user.
    pub fn for_user(&self, user: User, client: Client) -> Self {
        Api { client: client.with_replica_reads(), user: Some(Arc::new(user)), ..self.clone() }
    }

    /// Returns a copy for read-only connections. Its `client` still has full access, so handlers
    /// must redact their responses.
    pub fn to_read_only(&self) -> Self {
        Api { is_read_only: true, ..self.clone() }
    }

    /// Returns whether this instance serves read-only connections.
    pub fn is_read_only(&self) -> bool {
        self.is_read_only
    }

    /// Returns whether the caller is a read-only client or an operator. See `crate::redact`.
    pub fn is_restricted(&self) -> bool {
        self.is_read_only || self.user().is_some_and(|user| !user.is_admin())
    }

    /// Returns the authenticated user, if any.
    pub fn user(&self) -> Option<&User> {
        self.user.as_deref()
    }

    /// Returns the identity under which the caller's build contexts are cached.
    pub fn context_owner(&self) -> ContextOwner {
        self.user().map_or(ContextOwner::Local, |user| ContextOwner::Client(user.client.id.clone()))
    }

    /// Calls the control API, retrying across leader changes. Usually invoked as
    /// `ask!(api, get_service, request)?`.
    pub async fn call<T, F, Fut>(&self, method: &str, attempt: F) -> Result<T>
    where
        F: Fn(Control) -> Fut,
        Fut: Future<Output = Result<Response<T>, Status>>,
    {
        Ok(self.client.call(method, attempt).await?)
    }

    /// Returns the time at which the daemon started to serve the API.
    pub(crate) fn started_at(&self) -> Instant {
        self.started_at
    }

    /// Returns the client for the daemon's other gRPC services (node, images, logs, watch). Convert
    /// its errors with [`Api::convert_status`].
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// Converts an error from [`Api::client`], adding details if this node is not a manager.
    pub async fn convert_status(&self, status: Status) -> Error {
        self.client.classify_error(status).await.into()
    }

    /// Returns the engine that manages local containers, images and volumes.
    pub fn engine(&self) -> &Engine {
        &self.engine
    }

    /// Returns the manager for standalone containers and node-local networks.
    pub fn containers(&self) -> &Containers {
        &self.containers
    }

    /// Returns the managed plugins.
    pub fn plugins(&self) -> &Plugins {
        &self.plugins
    }

    /// Returns the image builder.
    pub fn builder(&self) -> &Builder {
        &self.builder
    }

    /// Returns the BuildKit protocol server.
    pub fn buildkit(&self) -> &Buildkit {
        &self.buildkit
    }

    /// Emits the daemon's `reload` event, whose attributes are the reloadable settings in Docker's
    /// format.
    pub fn emit_reload_event(&self) {
        let event = Event::for_reload(
            &self.system_info.id,
            &(self.system_info.describe_node)(),
            &self.engine.images().registries(),
        );
        self.events.emit(event);
    }

    /// Returns the event bus.
    pub fn events(&self) -> &EventBus {
        &self.events
    }

    /// Emits an event for a client action on a container.
    pub fn emit_container_event(
        &self,
        container: &ContainerState,
        action: &str,
        attributes: &[(&str, &str)],
    ) {
        let mut event = Event::for_container(container, action);
        for (key, value) in attributes {
            event = event.with(key, value);
        }
        self.events.emit(event);
    }

    /// Returns the store of exec instances.
    pub fn execs(&self) -> &Execs {
        &self.execs
    }

    /// Returns the cache of serialized services for the caller's access level. Operators have none,
    /// because each of them reads the values of other stacks.
    pub fn service_cache(&self) -> Option<&ServiceCache> {
        if self.is_read_only {
            return Some(&self.redacted_service_cache);
        }
        (!self.is_restricted()).then_some(&self.service_cache)
    }

    /// Returns information about the daemon and its host.
    pub fn system_info(&self) -> &SystemInfo {
        &self.system_info
    }

    /// Returns the token that is canceled on daemon shutdown.
    pub fn shutdown_token(&self) -> &CancellationToken {
        &self.shutdown
    }

    /// Creates a streaming response body that closes when `chunks` is exhausted or the daemon shuts
    /// down.
    pub fn stream_body<S>(&self, chunks: S) -> Body
    where
        S: Stream<Item = Bytes> + Send + 'static,
    {
        let chunks = chunks.take_until(self.shutdown.clone().cancelled_owned());
        Body::from_stream(chunks.map(Ok::<_, std::convert::Infallible>))
    }
}
