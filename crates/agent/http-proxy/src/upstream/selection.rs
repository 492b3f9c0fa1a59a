//! The attempts of one request: which backend is next, and whether the request waits for one.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::backend::{Backend, Lease};
use super::endpoint::Endpoint;
use super::error::Error;
use super::service::{HOLD_TIMEOUT, Service, Snapshot, WAKE_INTERVAL};
use super::socket;
use super::sticky::Token;

/// Connect timeout while another backend can be tried.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Connect timeout for the last backend, which allows for lost packets and a full listen queue.
const LAST_CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Initial connect timeout for a starting task. Packets are lost until its network is ready, and
/// TCP retransmits after 1 s.
const STARTING_CONNECT_TIMEOUT: Duration = Duration::from_millis(100);
/// Bounds of the pause between connection attempts to a starting task, which grows with the age of
/// the task.
const MIN_STARTING_PAUSE: Duration = Duration::from_millis(5);
const MAX_STARTING_PAUSE: Duration = Duration::from_millis(250);
const MAX_CONNECT_FAILURES: u32 = 8;
/// Number of times that a request is sent again after its connection failed.
const MAX_RESENDS: u32 = 3;

/// Reason why a backend is excluded from the next attempt.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Exclusion {
    /// The task is not listening yet. It is tried again after this pause, if there is no other.
    Starting(Duration),
    /// The task closed the connection. It is tried again if there is no other.
    Reset,
    /// The connection attempt failed. The task is not tried again.
    Unreachable,
}

/// Retry state of one request. A request whose first attempt succeeds allocates nothing.
pub struct Selection<'a> {
    service: &'a Service,
    port: u16,
    token: Option<Token>,
    excluded: Vec<(Arc<Endpoint>, Exclusion)>,
    has_alternative: bool,
    connect_failures: u32,
    resends: u32,
    hold_deadline: Option<Instant>,
    last_error: Option<Error>,
}

impl<'a> Selection<'a> {
    /// Starts a request to `port` that prefers the task with `token`.
    pub fn new(service: &'a Service, port: u16, token: Option<Token>) -> Self {
        Self {
            service,
            port,
            token,
            excluded: Vec::new(),
            has_alternative: false,
            connect_failures: 0,
            resends: 0,
            hold_deadline: None,
            last_error: None,
        }
    }

    /// Returns the backend for the next attempt, and waits if one is expected.
    pub async fn next_backend(&mut self) -> Result<Lease, Error> {
        loop {
            if let Some(lease) = self.select() {
                return Ok(lease);
            }
            // Boxed to keep the future of the common case small.
            Box::pin(self.wait()).await?;
        }
    }

    /// Runs `connect`, which opens a connection within the given time. Returns `None` if another
    /// backend must be tried.
    pub async fn connect<T, F: Future<Output = io::Result<T>>>(
        &mut self,
        lease: &mut Lease,
        connect: impl FnOnce(Duration) -> F,
    ) -> Result<Option<T>, Error> {
        let endpoint = lease.pool.endpoint.clone();
        // Read first, because another request may end the startup period after this attempt was
        // rejected.
        let age = endpoint.starting_for(self.port);
        let limit = if self.has_alternative { CONNECT_TIMEOUT } else { LAST_CONNECT_TIMEOUT };
        let timeout = age.map_or(limit, |age| age.max(STARTING_CONNECT_TIMEOUT).min(limit));

        let error = match connect(timeout).await {
            Ok(connection) => return Ok(Some(connection)),
            Err(error) if socket::is_local_error(&error) => return Err(Error::Connect(error)),
            Err(error) => Error::Connect(error),
        };

        let exclusion = if let Some(age) = age {
            let pause = (age / 10).clamp(MIN_STARTING_PAUSE, MAX_STARTING_PAUSE);
            endpoint.health.postpone(self.port, pause);
            Exclusion::Starting(pause)
        } else {
            // The backoff of the ejections limits the rate of this message.
            if endpoint.health.note_unreachable(self.port) {
                let task = &endpoint.task_id;
                let port = self.port;
                tracing::warn!(%task, port, %error, "ejected an unreachable task");
            }
            lease.count_error();
            self.connect_failures += 1;
            Exclusion::Unreachable
        };

        if self.connect_failures >= MAX_CONNECT_FAILURES {
            return Err(error);
        }
        self.excluded.push((endpoint, exclusion));
        self.last_error = Some(error);
        Ok(None)
    }

    /// Returns whether the request has been sent before.
    pub fn is_resend(&self) -> bool {
        self.resends > 0
    }

    /// Returns whether the request may be sent once more, and counts that.
    pub fn allow_resend(&mut self) -> bool {
        self.resends += 1;
        self.resends <= MAX_RESENDS
    }

    /// Prefers other backends after one has closed the connection.
    pub fn avoid(&mut self, lease: &Lease) {
        self.excluded.push((lease.pool.endpoint.clone(), Exclusion::Reset));
    }

    fn is_eligible(&self, backend: &Backend) -> bool {
        !self.excluded.iter().any(|(endpoint, _)| Arc::ptr_eq(endpoint, &backend.endpoint))
    }

    fn select(&mut self) -> Option<Lease> {
        let service = self.service;
        let snapshot = service.snapshot.load();
        let backend = if self.excluded.is_empty() {
            snapshot.balancer.first(&service.rotation, self.port, self.token)?
        } else {
            snapshot
                .balancer
                .retry(&service.rotation, self.port, |backend| self.is_eligible(backend))?
        };

        if snapshot.wakeable {
            service.keep_awake();
        }
        self.has_alternative = snapshot.balancer.count() > self.excluded.len() + 1;
        backend.endpoint.health.note_attempt(self.port);
        backend.lease(self.port)
    }

    /// Returns when another selection may succeed.
    async fn wait(&mut self) -> Result<(), Error> {
        let service = self.service;
        // Subscribe before reading the snapshot, so that a change in between is not missed.
        let changed = service.changed.notified();
        let snapshot = service.snapshot.load_full();
        if snapshot.balancer.backends().any(|backend| self.is_eligible(backend))
            || self.readmit(|exclusion| exclusion == Exclusion::Reset)
        {
            return Ok(());
        }

        let now = Instant::now();
        let deadline = *self.hold_deadline.get_or_insert(now + HOLD_TIMEOUT);
        let retry_at = match self.retry_time(&snapshot, now) {
            Some(retry_at) if now < deadline => retry_at,
            _ => return Err(self.give_up(Error::Unavailable)),
        };

        if snapshot.wakeable && snapshot.balancer.count() == 0 {
            service.request_wake();
        }
        drop(snapshot);

        let Some(_permits) = service.hold() else {
            self.last_error = None;
            return Err(self.give_up(Error::Overloaded));
        };

        // Both outcomes lead to another selection.
        let _ = tokio::time::timeout_at(retry_at.min(deadline), changed).await;
        self.readmit(|exclusion| matches!(exclusion, Exclusion::Starting(_)));
        Ok(())
    }

    /// Returns when to check again, or `None` if no backend is expected.
    fn retry_time(&self, snapshot: &Snapshot, now: Instant) -> Option<Instant> {
        let pauses = self.excluded.iter().filter_map(|(_, exclusion)| match exclusion {
            Exclusion::Starting(pause) => Some(*pause),
            Exclusion::Reset | Exclusion::Unreachable => None,
        });
        match pauses.min() {
            Some(pause) => Some(now + pause),
            None if snapshot.balancer.count() > 0 => None,
            None if snapshot.wakeable => Some(now + WAKE_INTERVAL),
            None => snapshot.expected_until.filter(|until| now < *until),
        }
    }

    /// Ends the matching exclusions, and returns whether there was one.
    fn readmit(&mut self, matches: impl Fn(Exclusion) -> bool) -> bool {
        let before = self.excluded.len();
        self.excluded.retain(|(_, exclusion)| !matches(*exclusion));
        self.excluded.len() < before
    }

    fn give_up(&mut self, default: Error) -> Error {
        if self.connect_failures == 0 && self.resends == 0 {
            self.service.count_unserved();
        }
        self.last_error.take().unwrap_or(default)
    }
}
