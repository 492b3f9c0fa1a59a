//! Routes each RPC to a node service or to the local manager, if there is one. The manager routes
//! are swapped on promotion and demotion without restarting the listeners.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Instant;

use arc_swap::ArcSwap;
use http_body_util::BodyExt;
use parking_lot::Mutex;
use swarm_access::authorize::{RequiredRole, required_role};
use tokio::runtime::Handle;
use tokio_util::task::AbortOnDropHandle;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::{Request, Response};
use tonic::service::Routes;
use tower::{Service, ServiceExt};

use crate::audit::NodeAudit;
use crate::server::connection::ConnectionInfo;
use crate::server::rpc_metrics::{RpcMetrics, normalize_path};

const NODE_CONTROL_PREFIX: &str = "/swarm.v1.NodeControl/";

/// Routes of the local manager. Clones share the routes.
#[derive(Clone)]
pub struct ManagerRoutes(Arc<ArcSwap<ManagerTarget>>);

enum ManagerTarget {
    /// Routes are not `Sync`; the lock is held only to clone them.
    Manager(Mutex<Routes>),
    Absent(Status),
}

impl ManagerRoutes {
    /// Creates routes that reject manager RPCs with `reason` until a manager is set.
    pub fn rejecting(reason: &str) -> Self {
        let target = ManagerTarget::Absent(Status::failed_precondition(reason));
        Self(Arc::new(ArcSwap::from_pointee(target)))
    }

    /// Sends subsequent manager RPCs to `routes`.
    pub fn set(&self, routes: Routes) {
        self.0.store(Arc::new(ManagerTarget::Manager(Mutex::new(routes))));
    }

    /// Rejects subsequent manager RPCs with `reason`.
    pub fn reject_with(&self, reason: &str) {
        self.0.store(Arc::new(ManagerTarget::Absent(Status::failed_precondition(reason))));
    }

    /// Like [`Self::reject_with`], but returns `Unavailable` so that clients retry.
    pub fn set_unavailable(&self, reason: &str) {
        self.0.store(Arc::new(ManagerTarget::Absent(Status::unavailable(reason))));
    }

    fn get(&self) -> Result<Routes, Status> {
        match &**self.0.load() {
            ManagerTarget::Manager(routes) => Ok(routes.lock().clone()),
            ManagerTarget::Absent(status) => Err(status.clone()),
        }
    }
}

/// Request router for one listener.
#[derive(Clone)]
pub struct Router {
    node_routes: Routes,
    node_prefixes: Arc<[&'static str]>,
    manager_routes: ManagerRoutes,
    metrics: RpcMetrics,
    /// The daemon's main runtime.
    main_runtime: Handle,
    audit: Option<NodeAudit>,
}

impl Router {
    /// Creates a router that sends requests matching one of `node_prefixes` to `node_routes`, and
    /// all other requests to the manager. Must be called on the daemon's main runtime.
    pub fn new(
        node_routes: Routes,
        node_prefixes: &[&'static str],
        manager_routes: ManagerRoutes,
    ) -> Self {
        Self {
            node_routes,
            node_prefixes: node_prefixes.into(),
            manager_routes,
            metrics: RpcMetrics::default(),
            main_runtime: Handle::current(),
            audit: None,
        }
    }

    /// Records all requests in `metrics`.
    pub fn with_metrics(self, metrics: RpcMetrics) -> Self {
        Self { metrics, ..self }
    }

    /// Enables auditing for node services. The manager audits its RPCs separately.
    pub fn with_audit(self, audit: NodeAudit) -> Self {
        Self { audit: Some(audit), ..self }
    }

    /// Records a denied request to a node service.
    pub fn audit_denial(&self, request: &mut Request<Body>, denial: &Status) {
        if let Some(audit) = &self.audit {
            audit.record_denial(request, denial);
        }
    }

    /// Returns whether `path` belongs to a node service rather than to the manager.
    pub fn is_node_service(&self, path: &str) -> bool {
        self.node_prefixes.iter().any(|prefix| path.starts_with(prefix))
    }
}

impl Service<Request<Body>> for Router {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<Response<Body>, Infallible>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        let connection = request.extensions_mut().remove::<ConnectionInfo>();
        let guard =
            connection.and_then(|connection| connection.start_request(request.extensions_mut()));

        let (target, audit) = if self.is_node_service(request.uri().path()) {
            (Ok(self.node_routes.clone()), self.audit.clone())
        } else {
            (self.manager_routes.get(), None)
        };

        let metrics = self.metrics.clone();
        let path = normalize_path(request.uri().path());
        let start = Instant::now();

        // Calls such as `Init` and `Join` spawn the tasks of the agent and the manager, which must
        // not run on an API pool.
        let is_membership_call = path.starts_with(NODE_CONTROL_PREFIX)
            && required_role(path) == Some(RequiredRole::LocalRoot);
        let runtime = is_membership_call.then(|| self.main_runtime.clone());

        Box::pin(async move {
            let audit_event = match audit {
                Some(audit) => audit.begin(&mut request).await,
                None => None,
            };

            let response = match (target, runtime) {
                (Ok(routes), None) => routes.oneshot(request).await?,
                (Ok(routes), Some(runtime)) => {
                    let task = AbortOnDropHandle::new(runtime.spawn(routes.oneshot(request)));
                    match task.await {
                        Ok(response) => response?,
                        Err(error) => Status::internal(error.to_string()).into_http(),
                    }
                }
                (Err(status), _) => status.into_http(),
            };

            if let Some(event) = audit_event {
                event.finish(&response);
            }
            metrics.record(path, &response, start.elapsed());

            // The body owns the guard, so the connection is busy until the response is sent.
            let Some(guard) = guard else { return Ok(response) };
            Ok(response.map(|body| {
                Body::new(body.map_frame(move |frame| {
                    let _until_sent = &guard;
                    frame
                }))
            }))
        })
    }
}
