//! BuildKit's protocol in front of the node's own builder: what `docker build`, `docker buildx` and `docker compose build` speak.
//!
//! A client opens connections of two kinds. On the first, it calls the daemon ([`Buildkit::answer`]); on the others, its
//! sessions, the daemon calls it ([`Buildkit::open`]): for files, secrets and logins. The way of a build:
//!
//! - `control`: a client begins it as a `job`, follows its `progress`, and says what is to become of the result.
//! - `gateway`: the client has it solved, and decides on the result. `options` reads what it wants.
//! - `solve`: gets the Dockerfile and its context from the `session`, and has `swarm-builder` do the work; `steps` shows that.
//! - `folder`: how files are sent; `folders`: those that were sent before.
//! - `export`: the result becomes an image of the node, or files of the client.
//!
//! BuildKit builds graphs of operations that clients may send. This daemon builds Dockerfiles only, and refuses the rest by name.
//! Where clients pass on the result of one build to another, they pass on a `token`.
#![forbid(unsafe_code)]

mod audit;
mod connection;
mod context_cache;
mod control;
mod error;
mod export;
mod filesync;
mod gateway;
mod job;
mod options;
mod progress;
mod proto;
mod rendezvous;
mod result_ref;
mod service;
mod session;
mod solve;
mod steps;
mod usage;
mod worker;

use std::sync::Arc;

use http::HeaderMap;
use swarm_builder::Builder;
use tonic::service::Routes;

pub use audit::{AuditedCall, Auditor};
pub use connection::Stream;
use proto::control::control_server::ControlServer;
use proto::frontend::llb_bridge_server::LlbBridgeServer;
use service::Service;
use session::{Session, SessionInfo};

/// Answers build clients. Clones are the same one.
#[derive(Clone)]
pub struct Buildkit(Arc<Service>);

impl Buildkit {
    /// Builds with `builder`. `named` is told the id of each image that gets a name, and that name without its tag.
    pub fn new(builder: Builder, on_tag: impl Fn(&str, &str) + Send + Sync + 'static) -> Self {
        let (sessions, jobs, dirs) = Default::default();
        Self(Arc::new(Service {
            builder,
            on_tag: Box::new(on_tag),
            sessions,
            jobs,
            context_cache: dirs,
        }))
    }

    /// All calls that clients may make.
    pub fn routes(&self) -> Routes {
        let control = ControlServer::new(control::ControlService(self.0.clone()));
        Routes::new(control)
            .add_service(LlbBridgeServer::new(gateway::GatewayService(self.0.clone())))
    }

    /// Answers a client on a connection of its own, until it has gone. Reports its mutating calls to `auditor`.
    pub async fn serve_connection(&self, stream: impl Stream, auditor: Auditor) {
        connection::serve(stream, self.routes(), auditor).await;
    }

    /// Keeps a session that these headers describe, until the client has gone. Without them, there is none.
    pub async fn serve_session(&self, headers: &HeaderMap, stream: impl Stream) {
        if let Some(info) = SessionInfo::from_headers(headers) {
            run_session(&self.0, info, stream).await;
        }
    }
}

/// Lets builds find a session until the client has gone.
async fn run_session(service: &Service, info: SessionInfo, stream: impl Stream) {
    let (channel, driver) = match connection::SessionChannel::new(stream).await {
        Ok(pair) => pair,
        Err(error) => return tracing::debug!(%error, "could not open the session of a client"),
    };
    let id = info.id.clone();
    let _entry = service.sessions.register(&id, Arc::new(Session { info, channel }));
    driver.await;
}
