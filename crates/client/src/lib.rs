//! The connection to a daemon: through its unix socket, or by whatever way leads to one on another machine.
//!
//! [`Client`] has one method for each service of the daemon. Calls for the cluster's objects go through [`Client::call`], which
//! survives a change of leader and names each request once. What went wrong is told as a [`CallError`]; the words for people
//! are the caller's.
#![forbid(unsafe_code)]

mod call;
pub mod engine;
mod error;

use std::convert::Infallible;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use swarm_api::audit_client::AuditClient;
use swarm_api::control_client::ControlClient;
use swarm_api::diagnostics_client::DiagnosticsClient;
use swarm_api::images_client::ImagesClient;
use swarm_api::logs_client::LogsClient;
use swarm_api::node_control_client::NodeControlClient;
use swarm_api::snapshots_client::SnapshotsClient;
use swarm_api::usage_client::UsageClient;
use swarm_api::volumes_client::VolumesClient;
use swarm_api::watch_client::WatchClient;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::UnixStream;
use tonic::body::Body;
use tonic::codegen::http::{Request, Response};
use tonic::transport::{Endpoint, Error, Uri};
use tower::util::BoxCloneSyncService;
use tower::{Service, ServiceExt};

pub use call::{Control, RequestIdInterceptor};
pub use error::{CallError, is_transient};

/// Lists of tens of thousands of tasks fit.
const MAX_MESSAGE_SIZE: usize = 256 << 20;

/// It is never used: who connects knows the way.
const PLACEHOLDER_URI: &str = "http://localhost";
/// Time between two pings to another machine while something is asked, and for their answers: lines may be slow, and a cut one
/// is noticed all the same.
const KEEPALIVE: Duration = Duration::from_secs(10);

/// How requests get to the daemon.
pub type Transport = BoxCloneSyncService<Request<Body>, Response<Body>, Error>;

/// A connection to one daemon. Clones share it.
#[derive(Debug, Clone)]
pub struct Client {
    transport: Transport,
    /// Whether the manager here may answer reads from its own copy of the state.
    reads_replica: bool,
    /// How long a call is repeated that finds no leader.
    retry_timeout: Duration,
    /// Is told why a call takes long.
    on_retry: Option<fn(&CallError)>,
}

impl Client {
    /// To the daemon that listens on `socket`, now or later: nothing is sent before the first call.
    pub fn new(socket: PathBuf) -> Self {
        let connect = move || UnixStream::connect(socket.clone());
        Self::connect_lazy(Endpoint::from_static(PLACEHOLDER_URI), connect)
    }

    /// To a daemon on another machine. `connect` makes each new connection, the first one at the first call.
    pub fn with_connector<F, C>(connect: impl Fn() -> F + Send + 'static) -> Self
    where
        F: Future<Output = io::Result<C>> + Send + 'static,
        C: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let endpoint = Endpoint::from_static(PLACEHOLDER_URI)
            .http2_keep_alive_interval(KEEPALIVE)
            .keep_alive_timeout(KEEPALIVE);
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

    /// To the daemon that this process is: `services` answer without a connection.
    pub fn in_process<S>(services: S) -> Self
    where
        S: Service<Request<Body>, Response = Response<Body>, Error = Infallible>,
        S: Clone + Send + 'static,
        S::Future: Send,
    {
        // Services of gRPC are not `Sync`: the lock is held only to clone them.
        let services = Arc::new(Mutex::new(services));
        Self::from_transport(BoxCloneSyncService::new(tower::service_fn(move |request| {
            let services = services.lock().clone();
            async move { services.oneshot(request).await.map_err(|never| match never {}) }
        })))
    }

    fn from_transport(transport: Transport) -> Self {
        Self { transport, reads_replica: false, retry_timeout: call::RETRY_TIMEOUT, on_retry: None }
    }

    /// Calls are repeated for so long while there is no leader, in place of the time that an election takes: for whoever
    /// follows something that goes on without him.
    pub fn with_retry_timeout(self, retry_timeout: Duration) -> Self {
        Self { retry_timeout, ..self }
    }

    /// A call that has to wait for longer than an election takes says so, once, and what it waits for.
    pub fn with_retry_callback(self, on_retry: fn(&CallError)) -> Self {
        Self { on_retry: Some(on_retry), ..self }
    }

    /// Reads cost no way to the leader from now on. They show what was true a moment ago, and all that was changed through
    /// this daemon.
    pub fn with_replica_reads(self) -> Self {
        Self { reads_replica: true, ..self }
    }

    /// Cluster objects, asked under one name.
    fn control(&self, interceptor: RequestIdInterceptor) -> Control {
        ControlClient::with_interceptor(self.transport.clone(), interceptor)
            .max_decoding_message_size(MAX_MESSAGE_SIZE)
    }

    /// The node itself.
    pub fn node(&self) -> NodeControlClient<Transport> {
        NodeControlClient::new(self.transport.clone())
    }

    /// The node's images.
    pub fn images(&self) -> ImagesClient<Transport> {
        ImagesClient::new(self.transport.clone()).max_decoding_message_size(MAX_MESSAGE_SIZE)
    }

    /// The node's volumes.
    pub fn volumes(&self) -> VolumesClient<Transport> {
        VolumesClient::new(self.transport.clone())
    }

    /// What nodes find when they try something.
    pub fn diagnostics(&self) -> DiagnosticsClient<Transport> {
        DiagnosticsClient::new(self.transport.clone()).max_decoding_message_size(MAX_MESSAGE_SIZE)
    }

    /// Copies of the whole state.
    pub fn snapshots(&self) -> SnapshotsClient<Transport> {
        SnapshotsClient::new(self.transport.clone())
    }

    /// Changes of cluster objects.
    pub fn watch(&self) -> WatchClient<Transport> {
        WatchClient::new(self.transport.clone()).max_decoding_message_size(MAX_MESSAGE_SIZE)
    }

    /// Who did what.
    pub fn audit(&self) -> AuditClient<Transport> {
        AuditClient::new(self.transport.clone()).max_decoding_message_size(MAX_MESSAGE_SIZE)
    }

    /// What nodes, services and tasks use.
    pub fn usage(&self) -> UsageClient<Transport> {
        UsageClient::new(self.transport.clone()).max_decoding_message_size(MAX_MESSAGE_SIZE)
    }

    /// Logs of tasks anywhere.
    pub fn logs(&self) -> LogsClient<Transport> {
        LogsClient::new(self.transport.clone()).max_decoding_message_size(MAX_MESSAGE_SIZE)
    }
}

#[cfg(test)]
mod tests {
    use swarm_api::InfoRequest;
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
