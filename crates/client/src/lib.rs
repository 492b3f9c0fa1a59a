//! The SDK for `swarmd`, shared by the CLI, the terminal UI, the web UI and the Docker API server.
//!
//! [`Client`] has one accessor per gRPC service. Control API requests use [`Client::call`], which
//! retries across leader changes with a single request ID. Failures are reported as [`CallError`].
//!
//! - [`config`], [`endpoint`], [`dial`], [`ssh`]: contexts, daemon addresses, and connections over
//!   a Unix socket, TLS or SSH.
//! - [`watch`], [`cache`]: the resumable change stream, and the cache of cluster objects that is
//!   built on it.
//! - [`operation`]: updates that are retried on conflict, such as scale, restart, roll back and
//!   drain.
//! - [`rollout`]: waiting for services to converge.
//! - [`stack`], [`deploy`]: stack changes, and the pipeline that builds and pins the images of a
//!   deployment.
//! - [`image`], [`build`], [`frontend`]: image resolution, transfers and builds, and their
//!   interface to the user.
//! - [`upload`]: request bodies that are read from local files.
//! - [`volume`], [`migration`]: the state of volume operations, and of moves from Docker Swarm.
//! - [`doctor`]: cluster diagnostics.
//! - [`engine`]: the Docker Engine API of any node.
//!
//! # Examples
//!
//! ## Listing services
//!
//! [`config::target::Target`] selects the daemon as `swarmctl` does: from the environment or the
//! current context, or else the local socket.
//!
//! ```no_run
//! use swarm_client::call;
//! use swarm_client::config::target::Target;
//! use swarm_rpc::ListServicesRequest;
//!
//! # type Result = std::result::Result<(), Box<dyn std::error::Error>>;
//! # async fn example() -> Result {
//! let client = Target::default().resolve()?.open().await?;
//!
//! let response = call!(client, list_services, ListServicesRequest::default())?;
//! for service in &response.services {
//!     let counts = response.counts.get(&service.id).copied().unwrap_or_default();
//!     println!("{}: {}/{}", service.spec_name(), counts.running, counts.desired);
//! }
//! # Ok(())
//! # }
//! ```
//!
//! ## Creating a service and waiting for its rollout
//!
//! A call returns when the managers have stored the change. A [`rollout::Waiter`] follows the tasks
//! until they have converged or failed.
//!
//! ```no_run
//! use swarm_api::service_spec::Mode;
//! use swarm_api::{Annotations, ServiceSpec};
//! use swarm_client::rollout::{Deadline, Status, WaitTarget, Waiter};
//! use swarm_client::{call, image};
//! use swarm_rpc::CreateServiceRequest;
//!
//! # type Result = std::result::Result<(), Box<dyn std::error::Error>>;
//! # async fn example(client: swarm_client::Client) -> Result {
//! let mut spec = ServiceSpec {
//!     annotations: Some(Annotations { name: "web".into(), ..Default::default() }),
//!     mode: Some(Mode::Replicated(Default::default())),
//!     ..Default::default()
//! };
//! *image::image_mut(&mut spec) = "nginx:1.27".into();
//! swarm_client::operation::scale(&mut spec, 3)?;
//!
//! let request = CreateServiceRequest { spec: Some(spec), ..Default::default() };
//! let service = call!(client, create_service, request)?.service.unwrap_or_default();
//!
//! let target = WaitTarget::written(&service);
//! let mut waiter = Waiter::start(client, vec![target], Deadline::Stall);
//! while waiter.advance().await? {
//!     let (done, desired) = waiter.rollouts()[0].progress.done_and_desired;
//!     println!("{done} of {desired} tasks are running");
//! }
//!
//! // A failed rollout is a result of the wait, not an error.
//! if let Status::Failed(reason) = &waiter.rollouts()[0].progress.status {
//!     eprintln!("the service did not converge: {reason}");
//! }
//! # Ok(())
//! # }
//! ```
//!
//! ## Deploying a stack
//!
//! A [`deploy::Pipeline`] pins the images to digests and applies the stack in one transaction. The
//! `swarm-compose` crate produces a stack spec from Compose files.
//!
//! ```no_run
//! use swarm_client::deploy::Pipeline;
//! use swarm_rpc::ApplyStackRequest;
//!
//! # type Result = std::result::Result<(), Box<dyn std::error::Error>>;
//! # async fn example(client: swarm_client::Client, spec: swarm_api::StackSpec) -> Result {
//! let request = ApplyStackRequest { spec: Some(spec), prune: true, ..Default::default() };
//! let result = Pipeline::new(&client).deploy(request).await?;
//!
//! for warning in &result.warnings {
//!     eprintln!("warning: {warning}");
//! }
//! println!("the stack is at revision {}", result.revision);
//! # Ok(())
//! # }
//! ```
#![forbid(unsafe_code)]

pub mod build;
pub mod cache;
mod call;
pub mod clone;
pub mod config;
mod connection;
pub mod deploy;
pub mod dial;
pub mod doctor;
pub mod endpoint;
pub mod engine;
mod error;
pub mod file_warnings;
pub mod frontend;
pub mod image;
pub mod log_tail;
pub mod migration;
pub mod operation;
pub mod pages;
pub mod people;
pub mod rollout;
pub mod snapshot;
pub mod ssh;
pub mod stack;
pub mod template;
pub mod upload;
mod usage_history;
pub mod volume;
mod vulnerability;
pub mod watch;

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use swarm_rpc::audit_client::AuditClient;
use swarm_rpc::control_client::ControlClient;
use swarm_rpc::diagnostics_client::DiagnosticsClient;
use swarm_rpc::history_client::HistoryClient;
use swarm_rpc::images_client::ImagesClient;
use swarm_rpc::logs_client::LogsClient;
use swarm_rpc::node_control_client::NodeControlClient;
use swarm_rpc::package_distribution_client::PackageDistributionClient;
use swarm_rpc::scanner_control_client::ScannerControlClient;
use swarm_rpc::signatures_client::SignaturesClient;
use swarm_rpc::snapshot_uploads_client::SnapshotUploadsClient;
use swarm_rpc::snapshots_client::SnapshotsClient;
use swarm_rpc::usage_client::UsageClient;
use swarm_rpc::vulnerabilities_client::VulnerabilitiesClient;
use swarm_rpc::watch_client::WatchClient;
use swarm_spec::volume::accept::EffectName;
use tokio::io::{AsyncRead, AsyncWrite};
use tonic::body::Body;
use tonic::codegen::http::{Request, Response};
use tonic::service::interceptor::InterceptedService;
use tonic::transport::{Endpoint, Error, Uri};
use tower::util::BoxCloneSyncService;
use tower::{Service, ServiceExt};

pub use call::{Control, RequestIdInterceptor};
pub use connection::{ConnectFn, Connection};
pub use error::{CallError, format_cause, is_transient};

/// Maximum response size in bytes, large enough for lists of tens of thousands of tasks.
const MAX_MESSAGE_SIZE: usize = 256 << 20;

/// Placeholder URI. The connector determines the actual address.
const PLACEHOLDER_URI: &str = "http://localhost";
/// Idle time before a remote connection with active requests sends a ping.
const PING_INTERVAL: Duration = Duration::from_secs(10);
/// Default time to wait for the response to a ping.
const PING_TIMEOUT: Duration = Duration::from_secs(10);

/// Tower service that carries requests to the daemon.
pub type Transport = BoxCloneSyncService<Request<Body>, Response<Body>, Error>;

/// A client for one daemon. Clones share the connection.
#[derive(Debug, Clone)]
pub struct Client {
    transport: Transport,
    /// Whether the connected manager may serve reads from its local replica.
    allows_replica_reads: bool,
    /// The effects on data that each request accepts.
    accepted: BTreeSet<EffectName>,
    /// Maximum time to retry a call while there is no leader.
    retry_timeout: Duration,
    /// Timeout for one attempt of a call.
    attempt_timeout: Duration,
    /// Callback invoked with the cause when a call is delayed by retries.
    on_retry: Option<fn(&CallError)>,
}

impl Client {
    /// Creates a client for the Unix socket at `socket`. The connection is established on the first
    /// call.
    pub fn new(socket: PathBuf) -> Self {
        let connect = move || swarm_platform::socket::connect(socket.clone());
        Self::connect_lazy(Endpoint::from_static(PLACEHOLDER_URI), connect)
    }

    /// Creates a client for a remote daemon. `connect` opens each connection, starting with the
    /// first call.
    pub fn with_connector<F, C>(connect: impl Fn() -> F + Send + 'static) -> Self
    where
        F: Future<Output = io::Result<C>> + Send + 'static,
        C: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        Self::connect_remote(PING_TIMEOUT, connect)
    }

    fn connect_remote<F, C>(
        ping_timeout: Duration,
        connect: impl Fn() -> F + Send + 'static,
    ) -> Self
    where
        F: Future<Output = io::Result<C>> + Send + 'static,
        C: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let endpoint = Endpoint::from_static(PLACEHOLDER_URI)
            .http2_keep_alive_interval(PING_INTERVAL)
            .keep_alive_timeout(ping_timeout);
        Self::connect_lazy(endpoint, connect)
    }

    fn connect_lazy<F, C>(endpoint: Endpoint, connect: impl Fn() -> F + Send + 'static) -> Self
    where
        F: Future<Output = io::Result<C>> + Send + 'static,
        C: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let connector = tower::service_fn(move |_: Uri| {
            let connecting = connect();
            async move { connecting.await.map(TokioIo::new) }
        });

        Self::from_transport(BoxCloneSyncService::new(
            endpoint.connect_with_connector_lazy(connector),
        ))
    }

    /// Creates a client that calls `services` in the same process, without a connection.
    pub fn in_process<S>(services: S) -> Self
    where
        S: Service<Request<Body>, Response = Response<Body>, Error = Infallible>,
        S: Clone + Send + 'static,
        S::Future: Send,
    {
        // gRPC services are not `Sync`. The lock is held only while cloning them.
        let services = Arc::new(Mutex::new(services));
        Self::from_transport(BoxCloneSyncService::new(tower::service_fn(move |request| {
            let services = services.lock().clone();
            async move { services.oneshot(request).await.map_err(|never| match never {}) }
        })))
    }

    fn from_transport(transport: Transport) -> Self {
        Self {
            transport,
            allows_replica_reads: false,
            accepted: BTreeSet::new(),
            retry_timeout: call::RETRY_TIMEOUT,
            attempt_timeout: call::ATTEMPT_TIMEOUT,
            on_retry: None,
        }
    }

    /// Sets how long calls are retried while there is no leader. The default covers one election;
    /// use a longer timeout to monitor a long-running operation.
    pub fn with_retry_timeout(self, retry_timeout: Duration) -> Self {
        Self { retry_timeout, ..self }
    }

    /// Sets the timeout for one attempt of a call, for requests that wait for an external system.
    pub fn with_attempt_timeout(self, attempt_timeout: Duration) -> Self {
        Self { attempt_timeout, ..self }
    }

    /// Sets a callback that is invoked once, with the cause, when a call has been retried for
    /// longer than a normal election.
    pub fn with_retry_callback(self, on_retry: fn(&CallError)) -> Self {
        Self { on_retry: Some(on_retry), ..self }
    }

    /// Enables replica reads, which a follower serves from its own copy of the state once that is
    /// up to date.
    pub fn with_replica_reads(self) -> Self {
        Self { allows_replica_reads: true, ..self }
    }

    /// Lets each request have these effects on data. [`CallError::unaccepted_effects`] returns the
    /// names that a rejected request lacks.
    pub fn with_accepted(self, accepted: BTreeSet<EffectName>) -> Self {
        Self { accepted, ..self }
    }

    /// Returns a control API client that attaches the interceptor's request ID to every request.
    fn control(&self, interceptor: RequestIdInterceptor) -> Control {
        ControlClient::new(InterceptedService::new(self.transport.clone(), interceptor))
            .max_decoding_message_size(MAX_MESSAGE_SIZE)
    }

    /// Returns a client for controlling the connected node.
    pub fn node(&self) -> NodeControlClient<Transport> {
        NodeControlClient::new(self.transport.clone())
    }

    /// Returns a client for the node's images.
    pub fn images(&self) -> ImagesClient<Transport> {
        ImagesClient::new(self.transport.clone()).max_decoding_message_size(MAX_MESSAGE_SIZE)
    }

    /// Returns a client for signing and verifying images on the connected node.
    pub fn signatures(&self) -> SignaturesClient<Transport> {
        SignaturesClient::new(self.transport.clone())
    }

    /// Returns a client for the setup of the image scanners.
    pub fn scanner(&self) -> ScannerControlClient<Transport> {
        ScannerControlClient::new(self.transport.clone())
    }

    /// Returns a client that copies the packages of an upgrade to the nodes.
    pub fn packages(&self) -> PackageDistributionClient<Transport> {
        PackageDistributionClient::new(self.transport.clone())
    }

    /// Returns a client for network diagnostics.
    pub fn diagnostics(&self) -> DiagnosticsClient<Transport> {
        DiagnosticsClient::new(self.transport.clone()).max_decoding_message_size(MAX_MESSAGE_SIZE)
    }

    /// Returns a client for cluster state snapshots.
    pub fn snapshots(&self) -> SnapshotsClient<Transport> {
        SnapshotsClient::new(self.transport.clone())
    }

    /// Returns a client that saves snapshots to backup targets.
    pub fn snapshot_uploads(&self) -> SnapshotUploadsClient<Transport> {
        SnapshotUploadsClient::new(self.transport.clone())
    }

    /// Returns a client for watching cluster objects.
    pub fn watch(&self) -> WatchClient<Transport> {
        WatchClient::new(self.transport.clone()).max_decoding_message_size(MAX_MESSAGE_SIZE)
    }

    /// Returns a client for the audit log.
    pub fn audit(&self) -> AuditClient<Transport> {
        AuditClient::new(self.transport.clone()).max_decoding_message_size(MAX_MESSAGE_SIZE)
    }

    /// Returns a client for the events, task failures and usage of the last seven days.
    pub fn history(&self) -> HistoryClient<Transport> {
        HistoryClient::new(self.transport.clone()).max_decoding_message_size(MAX_MESSAGE_SIZE)
    }

    /// Returns a client for the resource usage of nodes, services and tasks.
    pub fn usage(&self) -> UsageClient<Transport> {
        UsageClient::new(self.transport.clone()).max_decoding_message_size(MAX_MESSAGE_SIZE)
    }

    /// Returns a client for the vulnerabilities of services.
    pub fn vulnerabilities(&self) -> VulnerabilitiesClient<Transport> {
        VulnerabilitiesClient::new(self.transport.clone())
            .max_decoding_message_size(MAX_MESSAGE_SIZE)
    }

    /// Returns a client for task logs across the cluster.
    pub fn logs(&self) -> LogsClient<Transport> {
        LogsClient::new(self.transport.clone()).max_decoding_message_size(MAX_MESSAGE_SIZE)
    }
}

#[cfg(test)]
mod tests {
    use swarm_rpc::InfoRequest;
    use tonic::Status;

    use super::*;

    #[tokio::test]
    async fn in_process_client_reaches_services() {
        let services = tower::service_fn(|request: Request<Body>| async move {
            let path = request.uri().path().to_owned();
            Ok::<_, Infallible>(Status::not_found(path).into_http())
        });
        let response = Client::in_process(services).node().info(InfoRequest {}).await;
        assert_eq!(response.unwrap_err().message(), "/swarm.v1.NodeControl/Info");
    }
}
