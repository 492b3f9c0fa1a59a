//! Control API calls that are retried across leader changes and daemon restarts. All attempts share
//! one request ID, so the operation is executed at most once.

use std::time::Duration;

use swarm_api::image::trust::MAX_ADMISSION_TIME;
use swarm_rpc::control_client::ControlClient;
use swarm_rpc::{ErrorReason, InfoRequest, InfoResponse, accept, replica_read, request_id};
use swarm_spec::volume::accept::format_list;
use tokio::time::{Instant, sleep, timeout};
use tonic::metadata::{Ascii, MetadataValue};
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::{Request, Response, Status};

use crate::error::{CallError, denial_reason, is_transient, may_depend_on_role};
use crate::{Client, Transport};

/// Default retry timeout. Covers two elections of up to 2 s each and a daemon restart; a longer
/// outage indicates a loss of quorum.
pub(crate) const RETRY_TIMEOUT: Duration = Duration::from_secs(12);
/// Delay before the retry callback is invoked.
pub(crate) const RETRY_CALLBACK_DELAY: Duration = Duration::from_secs(3);
/// Retry timeout for a write with an unknown outcome. Elections can fail several times on a busy
/// host.
const INDETERMINATE_TIMEOUT: Duration = Duration::from_secs(40);
/// Delay between the first attempts. A leader whose process has exited is replaced within a few of
/// these.
const MIN_RETRY_DELAY: Duration = Duration::from_millis(10);
/// Maximum delay between attempts: much shorter than an election timeout and much longer than a
/// round trip.
const RETRY_DELAY: Duration = Duration::from_millis(150);
/// Default timeout for one attempt. A manager without quorum can block a read.
pub(crate) const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(8);
/// Minimum timeout for one attempt of [`SLOW_METHODS`]. Another attempt would only repeat the work.
const SLOW_ATTEMPT_TIMEOUT: Duration = Duration::from_secs(60);
/// Methods whose duration grows with the size of a stack, or that wait for an outside server.
const SLOW_METHODS: [&str; 8] = [
    "apply_stack",
    "batch_update_services",
    "get_template",
    "list_templates",
    "remove_stack",
    "rollback_stack",
    "simulate_change",
    "test_notification_target",
];
/// Time after which a daemon that does not describe itself is considered hung. Its Unix socket
/// still accepts connections then, so nothing else would end the call.
const INFO_TIMEOUT: Duration = Duration::from_secs(30);

/// Control API client that attaches one request ID to all requests.
pub type Control = ControlClient<InterceptedService<Transport, RequestIdInterceptor>>;

/// Attaches a request ID. A manager that has already executed the request returns the original
/// response instead of executing it again.
#[derive(Debug, Clone)]
pub struct RequestIdInterceptor {
    id: MetadataValue<Ascii>,
    allows_replica_reads: bool,
    accepted: Option<MetadataValue<Ascii>>,
}

impl RequestIdInterceptor {
    #[expect(clippy::expect_used, reason = "IDs and the names of effects are printable ASCII")]
    fn new(client: &Client) -> Self {
        let parse = |text: String| text.parse().expect("metadata should be ASCII");
        Self {
            id: parse(swarm_api::id::random_id()),
            allows_replica_reads: client.allows_replica_reads,
            accepted: (!client.accepted.is_empty()).then(|| parse(format_list(&client.accepted))),
        }
    }
}

impl Interceptor for RequestIdInterceptor {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        request.metadata_mut().insert(request_id::HEADER, self.id.clone());
        if let Some(names) = &self.accepted {
            request.metadata_mut().insert(accept::HEADER, names.clone());
        }
        if self.allows_replica_reads {
            replica_read::allow(&mut request);
        }
        Ok(request)
    }
}

/// Invokes a control API method through [`Client::call`], cloning the request for each attempt.
/// For a paginated list, requests [all pages](crate::pages) and returns them as one response.
#[macro_export]
macro_rules! call {
    (@pages $client:expr, $method:ident, $request:expr) => {{
        let mut pages = $crate::pages::Pages::new($request);
        loop {
            let request = pages.next_request();
            let response = $client.call(stringify!($method), |mut control| {
                let request = request.clone();
                async move { control.$method(request?).await }
            }).await;

            match response.map(|page| pages.push(page)) {
                Ok(Some(list)) => break Ok(list),
                Ok(None) => {}
                Err(error) => break Err(error),
            }
        }
    }};
    ($client:expr, list_configs, $request:expr) => { $crate::call!(@pages $client, list_configs, $request) };
    ($client:expr, list_networks, $request:expr) => { $crate::call!(@pages $client, list_networks, $request) };
    ($client:expr, list_nodes, $request:expr) => { $crate::call!(@pages $client, list_nodes, $request) };
    ($client:expr, list_secrets, $request:expr) => { $crate::call!(@pages $client, list_secrets, $request) };
    ($client:expr, list_services, $request:expr) => { $crate::call!(@pages $client, list_services, $request) };
    ($client:expr, list_stacks, $request:expr) => { $crate::call!(@pages $client, list_stacks, $request) };
    ($client:expr, list_tasks, $request:expr) => { $crate::call!(@pages $client, list_tasks, $request) };
    ($client:expr, list_volumes, $request:expr) => { $crate::call!(@pages $client, list_volumes, $request) };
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
    /// Calls `method`, retrying while there is no leader or the daemon is restarting. All attempts
    /// share one request ID, so the operation is executed at most once. A write that may have been
    /// applied is retried for longer to determine its outcome.
    pub async fn call<T, F, Fut>(&self, method: &str, attempt: F) -> Result<T, CallError>
    where
        F: Fn(Control) -> Fut,
        Fut: Future<Output = Result<Response<T>, Status>>,
    {
        let interceptor = RequestIdInterceptor::new(self);
        let mut retries = Retries::new(self, method);
        let mut attempt_timeout = self.attempt_timeout;
        if SLOW_METHODS.contains(&method) {
            attempt_timeout = attempt_timeout.max(SLOW_ATTEMPT_TIMEOUT);
        }

        loop {
            let response = attempt(self.control(interceptor.clone()));
            let status = match timeout(attempt_timeout, response).await {
                Ok(Ok(response)) => return Ok(response.into_inner()),
                Ok(Err(status)) => status,
                Err(_) => Status::deadline_exceeded("request timed out"),
            };
            retries.wait_after(status).await?;
        }
    }

    /// Converts a failed status into a [`CallError`]. If the node is not a usable manager, that is
    /// reported instead of the status.
    pub async fn classify_error(&self, status: Status) -> CallError {
        if let Some(reason) = denial_reason(&status) {
            return CallError::Rejected(Status::permission_denied(reason));
        }
        if may_depend_on_role(&status) {
            return CallError::new(status, self.node_info().await.ok());
        }
        CallError::Rejected(status)
    }

    /// Returns the daemon's node information. Fails with `DeadlineExceeded` if the daemon hangs.
    pub async fn node_info(&self) -> Result<InfoResponse, Status> {
        match timeout(INFO_TIMEOUT, self.node().info(InfoRequest {})).await {
            Ok(result) => result.map(Response::into_inner),
            Err(_) => Err(Status::deadline_exceeded(format!(
                "no response within {INFO_TIMEOUT:?}: check the daemon's log, or restart it"
            ))),
        }
    }
}

/// The retry state of one call.
struct Retries<'a> {
    client: &'a Client,
    is_write: bool,
    /// Whether an earlier attempt may have been applied.
    is_indeterminate: bool,
    outage_start: Instant,
    call_start: Instant,
    /// The client's callback, until it has been invoked.
    on_retry: Option<fn(&CallError)>,
}

impl<'a> Retries<'a> {
    fn new(client: &'a Client, method: &str) -> Self {
        let now = Instant::now();
        Self {
            client,
            is_write: is_write(method),
            is_indeterminate: false,
            outage_start: now,
            call_start: now,
            on_retry: client.on_retry,
        }
    }

    /// Waits until the next attempt is due, or returns the final error of the call.
    async fn wait_after(&mut self, status: Status) -> Result<(), CallError> {
        if !is_transient(&status) {
            return Err(self.client.classify_error(status).await);
        }
        let time_limit = match ErrorReason::from_status(&status) {
            ErrorReason::VerifyingImages => Some(MAX_ADMISSION_TIME + RETRY_TIMEOUT),
            ErrorReason::TakingSnapshot => Some(swarm_api::stack::snapshots::MAX_DURATION),
            _ => None,
        };
        if let Some(limit) = time_limit {
            return self.wait_for_leader(CallError::Rejected(status), limit).await;
        }

        self.is_indeterminate |= self.is_write && request_id::is_indeterminate(&status);
        let error = CallError::new(status, self.client.node_info().await.ok());
        let outage = self.outage_start.elapsed();

        if matches!(error, CallError::NotManager(_)) || outage >= self.timeout() {
            if self.is_indeterminate {
                return Err(CallError::Indeterminate(Box::new(error)));
            }
            return Err(error);
        }

        if outage >= RETRY_CALLBACK_DELAY {
            self.notify(&error);
        }
        sleep((outage / 4).clamp(MIN_RETRY_DELAY, RETRY_DELAY)).await;
        Ok(())
    }

    /// Waits for work that the leader does before the write, until `limit` after the first attempt.
    async fn wait_for_leader(
        &mut self,
        error: CallError,
        limit: Duration,
    ) -> Result<(), CallError> {
        // The leader is making progress, so the time does not count as an outage.
        self.outage_start = Instant::now();
        if self.call_start.elapsed() >= limit {
            return Err(error);
        }

        self.notify(&error);
        sleep(RETRY_DELAY).await;
        Ok(())
    }

    fn timeout(&self) -> Duration {
        if self.is_indeterminate {
            self.client.retry_timeout.max(INDETERMINATE_TIMEOUT)
        } else {
            self.client.retry_timeout
        }
    }

    fn notify(&mut self, error: &CallError) {
        if let Some(on_retry) = self.on_retry.take() {
            on_retry(error);
        }
    }
}

/// Returns whether `method` modifies the cluster state.
fn is_write(method: &str) -> bool {
    !["get_", "list_", "diff_", "explain_", "simulate_"].iter().any(|verb| method.starts_with(verb))
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    /// Returns a client for a daemon that is not running.
    fn client() -> Client {
        let missing = tempfile::tempdir().unwrap().path().join("socket");
        Client::new(missing)
    }

    /// Calls `method` with the first attempt failing with `first`, and later attempts finding no
    /// leader until `until` has elapsed.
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
        // Reads, and writes that never started, have a definite outcome.
        for (method, first) in
            [("get_service", indeterminate()), ("create_service", Status::unavailable(""))]
        {
            let error = call_with_outage(client(), method, first, long).await.unwrap_err();
            assert!(matches!(error, CallError::ConnectionLost), "{error:?}");
        }
    }

    #[cfg(unix)]
    #[tokio::test(start_paused = true)]
    async fn call_to_a_hung_daemon_fails() {
        let dir = tempfile::tempdir().unwrap();
        let socket = dir.path().join("socket");
        let _listener = std::os::unix::net::UnixListener::bind(&socket).unwrap();
        let client = Client::new(socket);

        let request = swarm_rpc::GetServiceRequest::default();
        let call = async { crate::call!(client, get_service, request) };
        let error = timeout(INFO_TIMEOUT * 2, call).await.unwrap().unwrap_err();

        assert!(matches!(error, CallError::ConnectionLost), "{error:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn waits_for_the_dry_run_of_a_large_stack() {
        let attempt = |_| async {
            sleep(ATTEMPT_TIMEOUT * 4).await;
            Ok(Response::new(()))
        };
        client().call("simulate_change", attempt).await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn verification_of_images_is_not_an_outage() {
        let start = Instant::now();
        let reason = ErrorReason::VerifyingImages;
        let attempt = |_| {
            std::future::ready(match start.elapsed() < RETRY_TIMEOUT * 5 {
                true => Err(reason.status(tonic::Code::Unavailable, "verifying", "")),
                false => Ok(Response::new(())),
            })
        };
        client().call("create_service", attempt).await.unwrap();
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
        call_with_outage(retrying.clone(), "get_service", no_leader(), RETRY_CALLBACK_DELAY / 2)
            .await
            .unwrap();
        assert_eq!(
            CALLBACKS.load(Ordering::Relaxed),
            0,
            "callback should not run during a normal election"
        );
        call_with_outage(retrying, "get_service", no_leader(), RETRY_TIMEOUT * 2).await.unwrap();
        assert_eq!(CALLBACKS.load(Ordering::Relaxed), 1);
    }
}
