//! What every route works with: the cluster, the node's engine, past events, and what the daemon says of itself.

use std::path::PathBuf;
use std::sync::Arc;

use axum::body::{Body, Bytes};
use futures::{Stream, StreamExt};
use swarm_api::{AuditEvent, Network, NodeDescription, Task};
use swarm_builder::Builder;
use swarm_buildkit::Buildkit;
use swarm_client::{Client, Control};
use swarm_engine::{ContainerState, Engine};
use swarm_standalone::Containers;
use tokio_util::sync::CancellationToken;
use tonic::{Response, Status};

use crate::error::{Error, Result};
use crate::events::{Event, Events};
use crate::execs::Execs;
use crate::service_cache::ServiceCache;
use crate::user::User;

/// The folder of what commands of builds keep for later builds.
const BUILD_CACHE_DIR: &str = "build-caches";

/// What the daemon says of itself.
pub struct SystemInfo {
    /// Of the daemon, the same for as long as it keeps its state.
    pub id: String,
    /// Version of the daemon.
    pub version: String,
    /// Release of the kernel.
    pub kernel: String,
    /// Name and version of the host's distribution, such as `Debian GNU/Linux 12 (bookworm)` and `12`.
    pub distribution: [String; 2],
    /// Where the daemon keeps its state.
    pub root: PathBuf,
    /// File system that has it.
    pub filesystem: String,
    /// Networks and names of registries that may do without TLS.
    pub insecure_registries: Vec<String>,
    /// What the node tells the managers of itself, as it is now.
    pub describe: Box<dyn Fn() -> NodeDescription + Send + Sync>,
    /// What the node has to do for its cluster, as it is now.
    pub assignments: Box<dyn Fn() -> NodeAssignments + Send + Sync>,
    /// Is told what users do with the node's engine. An empty user is whoever may use its sockets.
    pub record_audit: Box<dyn Fn(AuditEvent) + Send + Sync>,
}

/// What a node has to do, as it knows by itself: workers cannot ask for it.
#[derive(Debug, Default)]
pub struct NodeAssignments {
    /// With their newest statuses.
    pub tasks: Vec<Arc<Task>>,
    /// Those that the tasks are in.
    pub networks: Vec<Network>,
}

/// Cheap to clone: every request has one.
#[derive(Clone)]
pub struct Api {
    client: Client,
    engine: Engine,
    containers: Containers,
    builder: Builder,
    buildkit: Buildkit,
    system_info: Arc<SystemInfo>,
    events: Events,
    execs: Execs,
    service_cache: ServiceCache,
    /// The same cache for restricted callers, whose specs are redacted.
    redacted_service_cache: ServiceCache,
    /// Whether this serves read-only connections.
    is_read_only: bool,
    stopping: CancellationToken,
    /// Who asks, if the managers know. `client` speaks in his name.
    user: Option<Arc<User>>,
}

impl Api {
    /// Swarm's calls go through `client`. Streams end when `stopping` is cancelled. Must be called on the runtime: events are
    /// gathered from now on.
    pub fn new(
        client: Client,
        engine: Engine,
        containers: Containers,
        system_info: SystemInfo,
        stopping: CancellationToken,
    ) -> Self {
        let client = client.with_replica_reads();
        let events =
            Events::spawn(client.clone(), engine.clone(), containers.clone(), stopping.clone());
        let builder = Builder::new(
            engine.clone(),
            containers.clone(),
            system_info.root.join(BUILD_CACHE_DIR),
        );
        let tag_events = events.clone();
        let buildkit = Buildkit::new(builder.clone(), move |id, name| {
            tag_events.emit(Event::local("image", "tag", id).with("name", name));
        });
        let (system_info, execs) = (Arc::new(system_info), Execs::default());
        Api {
            client,
            engine,
            containers,
            builder,
            buildkit,
            system_info,
            events,
            execs,
            service_cache: ServiceCache::default(),
            redacted_service_cache: ServiceCache::default(),
            is_read_only: false,
            stopping,
            user: None,
        }
    }

    /// The same for `user`, in whose name `client` speaks.
    pub fn for_user(&self, user: User, client: Client) -> Self {
        Api { client: client.with_replica_reads(), user: Some(Arc::new(user)), ..self.clone() }
    }

    /// The same for read-only connections. Its `client` still has full access, so routes must redact what they return.
    pub fn read_only(&self) -> Self {
        Api { is_read_only: true, ..self.clone() }
    }

    /// Returns whether the caller is a read-only client or an operator. See [`crate::redact`].
    pub fn is_restricted(&self) -> bool {
        self.is_read_only || self.user().is_some_and(|user| !user.is_admin())
    }

    /// Who asks, if the managers know.
    pub fn user(&self) -> Option<&User> {
        self.user.as_deref()
    }

    /// Asks for the cluster's objects, over a change of leader: `ask!(api, get_service, request)?`.
    pub async fn call<T, F, Fut>(&self, method: &str, attempt: F) -> Result<T>
    where
        F: Fn(Control) -> Fut,
        Fut: Future<Output = Result<Response<T>, Status>>,
    {
        Ok(self.client.call(method, attempt).await?)
    }

    /// The daemon's other services: the node itself, images, volumes, logs, changes. See [`Api::explain`] for their errors.
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// Why a call of [`Api::client`] failed: a node that is no manager explains more than the answer does.
    pub async fn explain(&self, status: Status) -> Error {
        self.client.classify_error(status).await.into()
    }

    /// Containers, images and volumes of this node.
    pub fn engine(&self) -> &Engine {
        &self.engine
    }

    /// Those of this node's containers that belong to no task, and its own networks.
    pub fn containers(&self) -> &Containers {
        &self.containers
    }

    /// Builds images.
    pub fn builder(&self) -> &Builder {
        &self.builder
    }

    /// Answers clients that build by BuildKit's protocol.
    pub fn buildkit(&self) -> &Buildkit {
        &self.buildkit
    }

    /// What happened, and happens.
    pub fn events(&self) -> &Events {
        &self.events
    }

    /// Tells that a client has done something with a container.
    pub fn emit_container_event(
        &self,
        container: &ContainerState,
        action: &str,
        attributes: &[(&str, &str)],
    ) {
        let event = Event::for_container(container, action);
        self.events
            .emit(attributes.iter().fold(event, |event, (key, value)| event.with(key, value)));
    }

    /// Commands that clients run in containers.
    pub fn execs(&self) -> &Execs {
        &self.execs
    }

    /// Services as they were shown last.
    pub fn service_cache(&self) -> &ServiceCache {
        if self.is_restricted() { &self.redacted_service_cache } else { &self.service_cache }
    }

    /// What the daemon says of itself.
    pub fn system_info(&self) -> &SystemInfo {
        &self.system_info
    }

    /// Is cancelled when the daemon stops.
    pub fn stopping(&self) -> &CancellationToken {
        &self.stopping
    }

    /// The body of an answer that goes on until `pieces` or the daemon end.
    pub fn stream<S>(&self, chunks: S) -> Body
    where
        S: Stream<Item = Bytes> + Send + 'static,
    {
        let chunks = chunks.take_until(self.stopping.clone().cancelled_owned());
        Body::from_stream(chunks.map(Ok::<_, std::convert::Infallible>))
    }
}
