//! Calls for the cluster's objects, repeated over a change of leader or a restart of the daemon. All attempts bear one name,
//! so what is asked for is done once.

use std::time::Duration;

use swarm_api::control_client::ControlClient;
use swarm_api::{InfoRequest, InfoResponse, replica_read, request_id};
use tokio::time::{Instant, sleep, timeout};
use tonic::metadata::{Ascii, MetadataValue};
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::{Request, Response, Status};

use crate::error::{CallError, denial_reason, is_transient, may_depend_on_role};
use crate::{Client, Transport};

/// An election takes up to 2 s, its retry as much again, a daemon's restart some seconds; then there
/// is no quorum rather than no leader yet.
pub(crate) const RETRY_TIMEOUT: Duration = Duration::from_secs(12);
/// After this time whoever waits is told why.
const NOTIFY_DELAY: Duration = Duration::from_secs(3);
/// How long a change is asked for again whose outcome is open: on a busy host elections may fail several times.
const INDETERMINATE_TIMEOUT: Duration = Duration::from_secs(40);
/// Between two attempts: short against an election, long against a round trip.
const RETRY_DELAY: Duration = Duration::from_millis(150);
/// A manager without quorum may keep a read waiting.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(8);

/// The control service, asked under one name.
pub type Control = ControlClient<InterceptedService<Transport, RequestIdInterceptor>>;

/// Names a request: a manager that has carried it out does not do it again, and says what it said.
#[derive(Debug, Clone)]
pub struct RequestIdInterceptor {
    id: MetadataValue<Ascii>,
    reads_replica: bool,
}

impl RequestIdInterceptor {
    #[expect(clippy::expect_used, reason = "ids are letters and digits")]
    fn new(reads_replica: bool) -> Self {
        let id = swarm_api::id::random_id();
        Self { id: id.parse().expect("letters and digits are ASCII"), reads_replica }
    }
}

impl Interceptor for RequestIdInterceptor {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        request.metadata_mut().insert(request_id::HEADER, self.id.clone());
        if self.reads_replica {
            replica_read::allow(&mut request);
        }
        Ok(request)
    }
}

/// `client.call` with a request that is sent anew at every attempt.
#[macro_export]
macro_rules! call {
    ($client:expr, $method:ident, $request:expr) => {{
        let request = $request;
        $client
            .call(stringify!($method), |mut control| {
                let request = request.clone();
                async move { control.$method(request).await }
            })
            .await
    }};
}

impl Client {
    /// Asks a manager for `method`, again while it has no leader or is being restarted. All attempts bear one name, so what
    /// it asks for is done once, and a change that may have been made is asked for until that is certain.
    pub async fn call<T, F, Fut>(&self, method: &str, attempt: F) -> Result<T, CallError>
    where
        F: Fn(Control) -> Fut,
        Fut: Future<Output = Result<Response<T>, Status>>,
    {
        let start = Instant::now();
        let interceptor = RequestIdInterceptor::new(self.reads_replica);
        let (mut is_indeterminate, mut on_retry) = (false, self.on_retry);
        loop {
            let response =
                match timeout(ATTEMPT_TIMEOUT, attempt(self.control(interceptor.clone()))).await {
                    Ok(response) => response,
                    Err(_) => Err(Status::deadline_exceeded("no answer in time")),
                };
            let status = match response {
                Ok(response) => return Ok(response.into_inner()),
                Err(status) => status,
            };
            if !is_transient(&status) {
                return Err(self.classify_error(status).await);
            }
            is_indeterminate |= is_write(method) && request_id::is_indeterminate(&status);
            let error = CallError::new(status, self.info().await);
            let is_final = matches!(error, CallError::NotManager(_));
            let limit = if is_indeterminate {
                self.retry_timeout.max(INDETERMINATE_TIMEOUT)
            } else {
                self.retry_timeout
            };
            if is_final || start.elapsed() >= limit {
                return Err(if is_indeterminate {
                    CallError::Indeterminate(Box::new(error))
                } else {
                    error
                });
            }
            if start.elapsed() >= NOTIFY_DELAY
                && let Some(on_retry) = on_retry.take()
            {
                on_retry(&error);
            }
            sleep(RETRY_DELAY).await;
        }
    }

    /// What the refusal of a call means: a wrong kind of node explains more than the answer does.
    pub async fn classify_error(&self, status: Status) -> CallError {
        if let Some(reason) = denial_reason(&status) {
            return CallError::Rejected(Status::permission_denied(reason));
        }
        if may_depend_on_role(&status) {
            return CallError::new(status, self.info().await);
        }
        CallError::Rejected(status)
    }

    /// What the daemon says of itself, if it answers.
    async fn info(&self) -> Option<InfoResponse> {
        self.node().info(InfoRequest {}).await.ok().map(Response::into_inner)
    }
}

/// Whether the call of this name changes anything: all others read.
fn is_write(method: &str) -> bool {
    !["get_", "list_", "explain_", "simulate_"].iter().any(|verb| method.starts_with(verb))
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    /// To a daemon that has ended.
    fn client() -> Client {
        let missing = tempfile::tempdir().unwrap().path().join("socket");
        Client::new(missing)
    }

    /// What comes of `method` if the first attempt is answered with `first` and all others until `until` find no leader.
    async fn call_with_outage(
        client: Client,
        method: &str,
        first: Status,
        until: Duration,
    ) -> Result<(), CallError> {
        let start = Instant::now();
        let first = std::cell::Cell::new(Some(first));
        let attempt = |_| {
            let response = match first.take() {
                Some(status) => Err(status),
                None if start.elapsed() < until => Err(Status::unavailable("no leader")),
                None => Ok(Response::new(())),
            };
            std::future::ready(response)
        };
        client.call(method, attempt).await
    }

    #[tokio::test(start_paused = true)]
    async fn indeterminate_write_is_retried_longer() {
        let indeterminate =
            || request_id::mark_indeterminate(Status::unavailable("the leader changed"));
        let long = RETRY_TIMEOUT * 2;
        call_with_outage(client(), "create_service", indeterminate(), long).await.unwrap();
        let error = call_with_outage(
            client(),
            "create_service",
            indeterminate(),
            INDETERMINATE_TIMEOUT * 2,
        )
        .await
        .unwrap_err();
        assert!(matches!(error, CallError::Indeterminate(_)), "{error:?}");
        // A read changes nothing, and what was never begun is not made.
        for (method, first) in
            [("get_service", indeterminate()), ("create_service", Status::unavailable(""))]
        {
            let error = call_with_outage(client(), method, first, long).await.unwrap_err();
            assert!(matches!(error, CallError::ConnectionLost), "{error:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn retry_callback_is_invoked_once() {
        static CALLBACKS: AtomicUsize = AtomicUsize::new(0);
        let on_retry = |error: &CallError| {
            assert!(matches!(error, CallError::ConnectionLost), "{error:?}");
            CALLBACKS.fetch_add(1, Ordering::Relaxed);
        };
        let no_leader = || Status::unavailable("no leader");
        let retrying = client().with_retry_callback(on_retry).with_retry_timeout(RETRY_TIMEOUT * 3);
        call_with_outage(retrying.clone(), "get_service", no_leader(), NOTIFY_DELAY / 2)
            .await
            .unwrap();
        assert_eq!(CALLBACKS.load(Ordering::Relaxed), 0, "an election is no reason");
        call_with_outage(retrying, "get_service", no_leader(), RETRY_TIMEOUT * 2).await.unwrap();
        assert_eq!(CALLBACKS.load(Ordering::Relaxed), 1);
    }
}
