//! Runs the readiness check of a task: lists its sockets, and requests its routes.
//!
//! The node only reports the result. It never stops a task that is late, because the task may be
//! migrating its data. The managers apply the failure action of the update.

mod request;

use std::future::pending;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::join_all;
use hyper::StatusCode;
use swarm_api::service::defaults;
use swarm_api::service::readiness::{
    ContainerPort, TLS_REQUIRED, URL_LABEL, format_ports, parse_ports,
};
use swarm_api::text::duration;
use swarm_api::time::to_std_or;
use swarm_api::{ReadinessCheck, ReadinessRequest, ReadinessResult};
use swarm_engine::HealthState;
use swarm_http_proxy::task_tls;
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::{Instant, sleep, timeout};

use self::request::{RESPONSE_TIMEOUT, fetch_status};
use super::ContainerController;
use crate::tasks::controller::{TaskController, desired_networks};

/// Time for which a task that need not listen still waits for its port. Without it, scaling up would
/// send connections to a server that is about to listen.
const LISTEN_GRACE: Duration = Duration::from_secs(5);
/// Like [`LISTEN_GRACE`], for a port that only the image exposes. Workers often share such an image.
const EXPOSED_LISTEN_GRACE: Duration = Duration::from_secs(2);
/// Time that a running task has to pass a changed check. It is short, because the site may be down.
const RECHECK_TIMEOUT: Duration = Duration::from_secs(5);
/// Time after which the wait is shown. Each message is a write to the replicated store.
const REPORT_DELAY: Duration = Duration::from_secs(5);

/// Bounds of the interval between listings of the sockets, which grows with the time waited.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(2);
const MAX_POLL_INTERVAL: Duration = Duration::from_millis(500);
const POLL_DIVISOR: u32 = 16;
/// Interval between attempts after an error response, and for a task that is late.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

impl ContainerController {
    /// Returns the check as last assigned. A change of ports or routes replaces it.
    pub(super) fn readiness_check(&self) -> ReadinessCheck {
        let assignments = self.node.assignments.borrow().clone();
        let assigned = assignments.as_ref().and_then(|all| all.tasks.get(self.task.id()));
        let check = assigned.map_or(&self.task.readiness, |task| &task.readiness);
        check.clone().unwrap_or_default()
    }

    /// Waits until the task passes its check, however long that takes. `health` is the first verdict
    /// of its health check.
    pub(super) async fn wait_for_readiness(&self, health: HealthState) {
        if !self.has_own_sockets() {
            return;
        }

        let is_healthy = health == HealthState::Healthy;
        let grace = if is_healthy { Duration::ZERO } else { self.listen_grace().await };
        let limit = to_std_or(self.task.ready_timeout.as_ref(), defaults::READY_TIMEOUT);
        let started_at = Instant::now();

        loop {
            self.join_added_networks().await;

            // A health check replaces the ports, except the published ones that must keep working.
            // A task that has been ready needs no new proof.
            let is_restarted = self.is_restarted.load(Ordering::SeqCst);
            let mut check = self.readiness_check();
            check.must_listen &= !is_healthy;
            if is_restarted {
                check = check.without_requirements();
            }

            let mut result = self.run_check(&check).await;
            let problem = self.find_problem(&check, &result);
            let waited = started_at.elapsed();
            result.late = problem.is_some() && (waited >= limit || self.readiness_result().late);
            self.record_readiness(result.clone());

            match problem {
                None if result.listening || waited >= grace => return,
                Some(problem) if result.late => {
                    let limit = duration::format(limit);
                    self.report_progress(format!("not ready after {limit}: {problem}"));
                }
                Some(problem) if waited >= REPORT_DELAY => {
                    self.report_progress(format!("not ready yet: {problem}"));
                }
                Some(_) | None => {}
            }

            let poll_interval = (waited / POLL_DIVISOR).clamp(MIN_POLL_INTERVAL, MAX_POLL_INTERVAL);
            let is_retry = result.late || result.http_statuses.iter().any(|status| *status != 0);
            sleep(if is_retry { RETRY_INTERVAL } else { poll_interval }).await;
        }
    }

    /// Joins the ingress network if the service gets its first route while the task is starting.
    /// The task could not pass the request of that route otherwise.
    async fn join_added_networks(&self) {
        let assignments = self.node.assignments.borrow().clone().unwrap_or_default();
        let Some(assigned) = assignments.tasks.get(self.task.id()) else { return };

        let networks = desired_networks(assigned);
        if networks.iter().any(|network| network.dynamic)
            && networks != self.networks()
            && let Err(error) = self.set_networks(&networks).await
        {
            // The task's actor tries again once the task is running.
            tracing::warn!(task = %self.task.id, %error, "failed to connect starting task");
        }
    }

    async fn listen_grace(&self) -> Duration {
        if !self.readiness_check().ports.is_empty() {
            return LISTEN_GRACE;
        }

        let has_network = self.has_sandbox() && self.first_network_target().is_some();
        if has_network && !self.exposed_ports().await.is_empty() {
            return EXPOSED_LISTEN_GRACE;
        }
        Duration::ZERO
    }

    /// Waits until the managers assign a check that has no result yet.
    pub(super) async fn readiness_check_changed(&self) {
        let mut assignments = self.node.assignments.clone();
        while self.readiness_check().revision <= self.readiness_result().revision {
            if assignments.changed().await.is_err() {
                pending::<()>().await;
            }
        }
    }

    /// Keeps the result of a running task current, because it decides what the next task must pass.
    pub(super) async fn observe_readiness(&self) {
        let check = self.readiness_check();
        let mut result = self.readiness_result();
        if check.revision > result.revision {
            return self.recheck(&check).await;
        }

        self.observe_sockets(&check).await;
        let open = self.observed_open_ports();
        result.listening = check.is_listening(&open);
        let candidates = if self.is_starting_up() { &check.ports } else { &result.steady_ports };
        result.steady_ports = format_ports(&(&parse_ports(candidates) & &open));

        // The application may answer only once its database is up, which can take a repair.
        result.http_statuses = self.request_routes(&check, &result).await;
        result.late &= self.find_problem(&check, &result).is_some();
        self.record_readiness(result);
    }

    /// Runs a changed check on a running task until the task passes it or is late.
    async fn recheck(&self, check: &ReadinessCheck) {
        let started_at = Instant::now();
        loop {
            let mut result = self.run_check(check).await;
            result.late = self.find_problem(check, &result).is_some();
            if !result.late || started_at.elapsed() >= RECHECK_TIMEOUT {
                return self.record_readiness(result);
            }
            sleep(RETRY_INTERVAL).await;
        }
    }

    async fn run_check(&self, check: &ReadinessCheck) -> ReadinessResult {
        self.observe_sockets(check).await;
        let open = self.observed_open_ports();
        let http_statuses = self.request_routes(check, &ReadinessResult::default()).await;
        ReadinessResult {
            revision: check.revision,
            listening: check.is_listening(&open),
            http_statuses,
            late: false,
            steady_ports: format_ports(&(&check.container_ports() & &open)),
        }
    }

    fn find_problem(&self, check: &ReadinessCheck, result: &ReadinessResult) -> Option<String> {
        let observer = self.observer.lock();
        check.find_problem(result, observer.current.listening.as_ref())
    }

    fn readiness_result(&self) -> ReadinessResult {
        self.observer.lock().current.readiness.clone().unwrap_or_default()
    }

    fn record_readiness(&self, result: ReadinessResult) {
        // A task with nothing to report causes no write.
        let is_empty = result == ReadinessResult::default();
        self.observer.lock().current.readiness = if is_empty { None } else { Some(result) };
    }

    /// Sends, at the same time, the requests that have no good response in `earlier`. Returns the
    /// status for each request of the check.
    async fn request_routes(&self, check: &ReadinessCheck, earlier: &ReadinessResult) -> Vec<u32> {
        let mut statuses = Vec::new();
        for (request, status) in check.responses(earlier) {
            statuses.push(async move {
                if request.accepts(status) {
                    return status;
                }
                self.request_route(request).await.unwrap_or(0)
            });
        }
        join_all(statuses).await
    }

    /// Sends `request` from within the task's network namespace, to the address that the proxies use.
    /// Returns the status, or `None` if there is no response.
    async fn request_route(&self, request: &ReadinessRequest) -> Option<u32> {
        if !self.observed_open_ports().contains(&ContainerPort::Tcp(request.port)) {
            return None;
        }

        let stream = self.connect_to_task(request.port).await?;
        let server_name = task_tls::server_name(&request.host);
        if request.tls {
            let stream = task_tls::connect(stream, server_name).await.ok()?;
            return fetch_status(stream, request).await;
        }

        // On a port with TLS, nginx, Apache, Tomcat and Go respond to a plain request with 400. Node.js
        // and Python close the connection.
        let sent_at = Instant::now();
        let status = fetch_status(stream, request).await;
        let is_rejected = match status {
            Some(status) => status == u32::from(StatusCode::BAD_REQUEST.as_u16()),
            None => sent_at.elapsed() < RESPONSE_TIMEOUT,
        };
        if is_rejected
            && let Some(stream) = self.connect_to_task(request.port).await
            && task_tls::connect(stream, server_name).await.is_ok()
        {
            return Some(TLS_REQUIRED);
        }
        status
    }

    async fn connect_to_task(&self, port: u32) -> Option<TcpStream> {
        let address = SocketAddr::new(self.request_address()?, port.try_into().ok()?);
        let created = self.node.networks.run_in_sandbox(self.task.id(), TcpSocket::new_v4).await;
        let socket = created.ok()?.ok()?;
        timeout(RESPONSE_TIMEOUT, socket.connect(address)).await.ok()?.ok()
    }

    /// A task that does not serve its routes, as in a rehearsal, is not in the ingress network.
    fn request_address(&self) -> Option<IpAddr> {
        let is_unserved = self.task.container().is_some_and(|c| c.labels.contains_key(URL_LABEL));
        let address = self.ingress_address();
        if address.is_some() || !is_unserved {
            return address;
        }

        let own = self.networks().iter().find_map(|network| network.address.parse().ok());
        Some(own.unwrap_or(Ipv4Addr::LOCALHOST.into()))
    }

    fn ingress_address(&self) -> Option<IpAddr> {
        let assignments = self.node.assignments.borrow().clone()?;
        let ingress_id = assignments.ingress()?.id();

        let networks = self.networks();
        let attachment = networks.iter().find(|network| network.network_id() == ingress_id)?;
        attachment.address.parse().ok()
    }
}
