//! The webhook that requests a poll. Each manager authenticates requests with its own replica, and
//! only valid requests reach the leader. The payload is never parsed, so a request cannot select
//! what is deployed.

mod coalescer;
mod failures;
mod signature;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::{Path, State};
use axum::http::{HeaderMap, StatusCode};
use axum::routing::post;
use futures::StreamExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use swarm_api::stack::gitops::WEBHOOK_PATH;
use swarm_api::{ApiClient, Secret, Stack};
use swarm_client::call;
use swarm_raft_store::View;
use swarm_rpc::SyncStackRequest;
use tokio::time::{Instant, sleep_until, timeout};

use self::coalescer::Coalescer;
use self::failures::FailureLimiter;
use self::signature::Verifier;
use crate::ClientFactory;
use crate::target::active_follow;

/// Maximum size of a payload, as on GitHub. It is hashed as it arrives and is not buffered.
const MAX_BODY_BYTES: usize = 25 << 20;
/// Timeout for receiving a payload.
const BODY_TIMEOUT: Duration = Duration::from_secs(10);

/// Status code and text of a response.
type Reply = (StatusCode, &'static str);

/// The response to every request without a valid signature, whether or not the stack exists.
const UNAUTHORIZED: Reply = (StatusCode::UNAUTHORIZED, "invalid signature\n");
const ACCEPTED: Reply = (StatusCode::ACCEPTED, "sync requested\n");

/// Returns the state of the local manager, or `None` if this node is not a manager.
pub type ViewSource = Box<dyn Fn() -> BoxFuture<'static, Option<View>> + Send + Sync>;

/// The webhook endpoint of a node. Clones share the rate limits.
#[derive(Clone)]
pub struct Webhooks(Arc<Inner>);

struct Inner {
    view: ViewSource,
    clients: ClientFactory,
    failures: Mutex<FailureLimiter>,
    requests: Mutex<Coalescer>,
}

/// A stack that has a webhook.
struct Receiver {
    identity: ApiClient,
    secret: Vec<u8>,
    is_suspended: bool,
}

impl Webhooks {
    /// Creates the endpoint.
    pub fn new(view: ViewSource, clients: ClientFactory) -> Self {
        Self(Arc::new(Inner {
            view,
            clients,
            failures: Mutex::default(),
            requests: Mutex::default(),
        }))
    }

    /// Returns the routes for a connection. `source` is the address that failed requests count
    /// against.
    pub fn routes(&self, source: IpAddr) -> Router {
        let path = format!("{WEBHOOK_PATH}{{stack}}");
        Router::new().route(&path, post(receive)).with_state((self.clone(), source))
    }

    /// Requests a poll, unless a request that has not been sent yet covers it.
    async fn request_poll(&self, stack: String, identity: ApiClient) -> Reply {
        let Some(send_at) = self.0.requests.lock().schedule(&stack, Instant::now()) else {
            return ACCEPTED;
        };

        let client = (self.0.clients)(identity);
        // Later requests rely on this one, so it must outlive its connection.
        let request = tokio::spawn(async move {
            sleep_until(send_at).await;
            call!(client, sync_stack, SyncStackRequest { stack })
        });
        match request.await {
            Ok(Ok(_)) => ACCEPTED,
            _ => (StatusCode::SERVICE_UNAVAILABLE, "failed to request a sync\n"),
        }
    }
}

async fn receive(
    State((webhooks, source)): State<(Webhooks, IpAddr)>,
    Path(stack): Path<String>,
    headers: HeaderMap,
    body: Body,
) -> Reply {
    if webhooks.0.failures.lock().is_blocked(source, Instant::now().into_std()) {
        return (StatusCode::TOO_MANY_REQUESTS, "too many invalid requests\n");
    }

    let receiver = (webhooks.0.view)().await.and_then(|view| find_receiver(&view, &stack));
    match authenticate(receiver, &headers, body).await {
        // GitLab disables a webhook whose requests keep failing:
        // https://docs.gitlab.com/ee/user/project/integrations/webhooks.html#failing-webhooks
        Ok(Receiver { is_suspended: true, .. }) => (StatusCode::OK, "stack is suspended\n"),
        Ok(receiver) => webhooks.request_poll(stack, receiver.identity).await,
        Err(reply) => {
            webhooks.0.failures.lock().record(source, Instant::now().into_std());
            reply
        }
    }
}

/// Reads the payload, and returns `receiver` if the request proves knowledge of its secret.
async fn authenticate(
    receiver: Option<Receiver>,
    headers: &HeaderMap,
    body: Body,
) -> Result<Receiver, Reply> {
    // A request for an unknown stack takes the same steps, so that its duration reveals nothing.
    let secret = receiver.as_ref().map_or(&[][..], |receiver| &receiver.secret[..]);
    let mut verifier = Verifier::new(secret);
    timeout(BODY_TIMEOUT, hash_body(body, &mut verifier))
        .await
        .map_err(|_| (StatusCode::REQUEST_TIMEOUT, "timed out reading the payload\n"))??;

    if !verifier.verify(headers) {
        return Err(UNAUTHORIZED);
    }
    receiver.ok_or(UNAUTHORIZED)
}

fn find_receiver(view: &View, name: &str) -> Option<Receiver> {
    let stack = view.by_name::<Stack>(name)?;
    let secret_name = &stack.follow.as_ref()?.spec.as_ref()?.webhook_secret;
    if secret_name.is_empty() {
        return None;
    }
    let secret = view.by_name::<Secret>(secret_name)?;

    // A secret that was created with `echo` ends with a newline, which the Git server's copy does
    // not have.
    let secret = secret.spec.as_ref()?.data.trim_ascii().to_vec();
    if secret.is_empty() {
        return None;
    }

    let is_suspended = active_follow(stack).is_none();
    Some(Receiver {
        identity: swarm_control::policy::controller(view, stack)?,
        secret,
        is_suspended,
    })
}

async fn hash_body(body: Body, verifier: &mut Verifier) -> Result<(), Reply> {
    let mut chunks = body.into_data_stream();
    let mut size = 0;

    while let Some(chunk) = chunks.next().await {
        let chunk = chunk.map_err(|_| (StatusCode::BAD_REQUEST, "incomplete payload\n"))?;
        size += chunk.len();
        if size > MAX_BODY_BYTES {
            return Err((StatusCode::PAYLOAD_TOO_LARGE, "payload exceeds 25 MiB\n"));
        }
        verifier.update(&chunk);
    }
    Ok(())
}
