//! BuildKit's protocol in front of the node's own builder: what `docker build`, `docker buildx` and `docker compose build` speak.
//!
//! A client opens connections of two kinds. On the first, it calls the daemon ([`Buildkit::answer`]); on the others, its
//! sessions, the daemon calls it ([`Buildkit::open`]): for files, secrets and logins. The way of a build:
//!
//! - `control`: a client begins it as a `job`, follows its `progress`, and says what is to become of the result.
//! - `gateway`: the client has it solved, and decides on the result. `options` reads what it wants.
//! - `solve`: gets the Dockerfile and its context from the `session`, and has `swarm-build` do the work; `steps` shows that.
//! - `folder`: how files are sent; `folders`: those that were sent before.
//! - `export`: the result becomes an image of the node, or files of the client.
//!
//! BuildKit builds graphs of operations that clients may send. This daemon builds Dockerfiles only, and refuses the rest by name.
//! Where clients pass on the result of one build to another, they pass on a `token`.
#![forbid(unsafe_code)]

mod audit;
mod connection;
mod control;
mod directory;
mod error;
mod export;
mod folder;
mod folders;
mod gateway;
mod job;
mod options;
mod progress;
mod proto;
mod service;
mod session;
mod solve;
mod steps;
mod token;
mod usage;
mod worker;

use std::sync::Arc;

use http::HeaderMap;
use swarm_build::Builder;
use tonic::service::Routes;

pub use audit::{AuditedCall, Auditor};
pub use connection::Stream;
use proto::control::control_server::ControlServer;
use proto::frontend::llb_bridge_server::LlbBridgeServer;
use service::Service;
use session::{Offer, Session};

/// Answers build clients. Clones are the same one.
#[derive(Clone)]
pub struct Buildkit(Arc<Service>);

impl Buildkit {
    /// Builds with `builder`. `named` is told the id of each image that gets a name, and that name without its tag.
    pub fn new(builder: Builder, named: impl Fn(&str, &str) + Send + Sync + 'static) -> Self {
        let (sessions, jobs, folders) = Default::default();
        Self(Arc::new(Service { builder, named: Box::new(named), sessions, jobs, folders }))
    }

    /// All calls that clients may make.
    pub fn routes(&self) -> Routes {
        let control = ControlServer::new(control::Calls(self.0.clone()));
        Routes::new(control).add_service(LlbBridgeServer::new(gateway::Calls(self.0.clone())))
    }

    /// Answers a client on a connection of its own, until it has gone. Reports its mutating calls to `auditor`.
    pub async fn answer(&self, stream: impl Stream, auditor: Auditor) {
        connection::answer(stream, self.routes(), auditor).await;
    }

    /// Keeps a session that these headers describe, until the client has gone. Without them, there is none.
    pub async fn open(&self, headers: &HeaderMap, stream: impl Stream) {
        if let Some(offer) = Offer::of(headers) {
            hold(&self.0, offer, stream).await;
        }
    }
}

/// Lets builds find a session until the client has gone.
async fn hold(service: &Service, offer: Offer, stream: impl Stream) {
    let (caller, running) = match connection::Caller::new(stream).await {
        Ok(opened) => opened,
        Err(error) => return tracing::debug!(%error, "could not open the session of a client"),
    };
    let id = offer.id.clone();
    let _entry = service.sessions.add(&id, Arc::new(Session { offer, caller }));
    running.await;
}
