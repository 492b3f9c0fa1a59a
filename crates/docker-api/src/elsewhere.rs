//! What concerns the containers of tasks on other nodes is answered by those nodes, with all streams and terminals. Docker's own
//! daemon knows only the containers of its node.

use std::collections::VecDeque;
use std::sync::Arc;

use axum::body::{Body, to_bytes};
use axum::extract::{Request, State};
use axum::http::header::HOST;
use axum::http::{HeaderValue, Method, StatusCode, Uri};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use hyper::upgrade::{OnUpgrade, on};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use serde_json::Value;
use swarm_api::FindTaskContainerRequest;
use swarm_client::engine::EngineError;
use tokio::io::copy_bidirectional;

use crate::access::Access;
use crate::api::Api;
use crate::error::{Error, Result};
use crate::version::Version;

/// Commands of other nodes whose place is remembered: clients ask for the exit code soon after the end.
const EXECS: usize = 4096;
/// Bytes of the answer that has the id of a command.
const ANSWER_MAX: usize = 64 << 10;
/// What stands in the place of a container's name in paths that are about no single one.
const NO_CONTAINER: [&str; 3] = ["create", "json", "prune"];

/// Marks a forwarded request of a read-only client. The forwarding node connects with its own, full access.
pub const READ_ONLY_HEADER: &str = "x-swarm-read-only";

/// Marks requests that another node has passed on. They are answered here, whatever they are about.
#[derive(Debug, Clone, Copy)]
pub struct PassedOn;

/// Finds the nodes. Clones are the same one.
#[derive(Clone)]
pub struct Elsewhere {
    api: Api,
    /// Ids of commands, each with its node; the newest last.
    execs: Arc<Mutex<VecDeque<(String, String)>>>,
}

/// Answers a request here, or has the node answer that it concerns.
pub async fn pass_on(State(elsewhere): State<Elsewhere>, request: Request, next: Next) -> Response {
    let is_passed_on = request.extensions().get::<PassedOn>().is_some();
    let node = if is_passed_on { None } else { elsewhere.node_of(request.uri().clone()).await };
    match node {
        None => next.run(request).await,
        Some(node) => elsewhere.ask(&node, request).await.unwrap_or_else(Error::into_response),
    }
}

impl Elsewhere {
    pub fn new(api: Api) -> Self {
        Self { api, execs: Arc::default() }
    }

    /// The same for somebody else, who asks by `api`.
    pub fn by(&self, api: Api) -> Self {
        Self { api, ..self.clone() }
    }

    /// The other node that a request is for, if it is.
    async fn node_of(&self, uri: Uri) -> Option<String> {
        let mut parts = uri.path().trim_start_matches('/').split('/');
        let (kind, name) = (parts.next()?, parts.next()?);
        match kind {
            "exec" => {
                let execs = self.execs.lock();
                execs.iter().rev().find(|(id, _)| id == name).map(|(_, node)| node.clone())
            }
            "containers" if !NO_CONTAINER.contains(&name) => {
                if self.api.engine().inspect(name).is_ok() {
                    return None;
                }
                let reference = name.to_owned();
                let request = FindTaskContainerRequest { reference, exact: true };
                // Nodes that are no managers know none of the others.
                let found = self.api.client().engines().find_task_container(request).await.ok()?;
                Some(found.into_inner().node_id)
            }
            _ => None,
        }
    }

    async fn ask(&self, node: &str, mut request: Request) -> Result<Response> {
        let wish = request.extensions_mut().remove::<OnUpgrade>();
        let version = request.extensions().get::<Version>();
        let path = request.uri().path_and_query().map_or("/", |path| path.as_str());
        let path = version.map_or_else(|| path.to_owned(), |version| format!("/v{version}{path}"));
        let makes_exec =
            *request.method() == Method::POST && request.uri().path().ends_with("/exec");
        *request.uri_mut() = Uri::try_from(path).map_err(|e| Error::invalid(e.to_string()))?;
        if request.extensions().get() == Some(&Access::ReadOnly) {
            request.headers_mut().insert(READ_ONLY_HEADER, HeaderValue::from_static("1"));
        }
        request.headers_mut().entry(HOST).or_insert(HeaderValue::from_static("node"));
        let mut answer = match self.api.client().ask_engine(Some(node), request).await {
            Ok(answer) => answer,
            Err(EngineError::Refused(status)) => return Err(self.api.explain(status).await),
            Err(error @ EngineError::Lost(_)) => {
                return Err(Error::new(StatusCode::BAD_GATEWAY, error.to_string()));
            }
        };
        if answer.status() == StatusCode::SWITCHING_PROTOCOLS
            && let Some(wish) = wish
        {
            swarm_budget::spawn(connect(wish, on(&mut answer)));
            return Ok(answer.map(Body::new));
        }
        if makes_exec && answer.status() == StatusCode::CREATED {
            return self.remember(node, answer.map(Body::new)).await;
        }
        Ok(answer.map(Body::new))
    }

    /// Notes where the command is that an answer tells of.
    async fn remember(&self, node: &str, answer: Response) -> Result<Response> {
        let (head, body) = answer.into_parts();
        let lost = |error: axum::Error| Error::new(StatusCode::BAD_GATEWAY, error.to_string());
        let body = to_bytes(body, ANSWER_MAX).await.map_err(lost)?;
        let told: Value = serde_json::from_slice(&body).unwrap_or_default();
        if let Some(id) = told["Id"].as_str() {
            let mut execs = self.execs.lock();
            if execs.len() >= EXECS {
                execs.pop_front();
            }
            execs.push_back((id.to_owned(), node.to_owned()));
        }
        Ok(Response::from_parts(head, Body::from(body)))
    }
}

/// Passes bytes between a client and a node until both have ended, or one has gone.
async fn connect(client: OnUpgrade, node: OnUpgrade) {
    let (client, node) = match tokio::try_join!(client, node) {
        Ok(both) => both,
        Err(error) => return tracing::debug!(%error, "a stream to another node did not begin"),
    };
    let copied = copy_bidirectional(&mut TokioIo::new(client), &mut TokioIo::new(node)).await;
    if let Err(error) = copied {
        tracing::debug!(%error, "a stream to another node has ended early");
    }
}
