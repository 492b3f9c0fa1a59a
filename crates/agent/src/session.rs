//! Dispatcher session: registers the node, sends heartbeats and task statuses, and receives
//! assignments.
//!
//! If a session fails, tasks keep running while the agent opens a new session with any reachable
//! manager.

mod retry;
mod status_reporter;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use parking_lot::Mutex;
use swarm_api::time::{timestamp, to_std_or};
use swarm_api::{DiskPressure, Node, NodeDescription, ProblemReport};
use swarm_ca::Credentials;
use swarm_problem::node::REPORT_INTERVAL;
use swarm_rpc::dispatcher_client::DispatcherClient;
use swarm_rpc::{
    AssignmentsRequest, ErrorReason, HeartbeatRequest, SessionMessage, SessionRequest,
};
use swarm_throttle::Delays;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;
use tonic::{Status, Streaming};

use self::retry::{BACKOFF, ManagerPicker};
use self::status_reporter::report_statuses;
use crate::assignment::Assignments;
use crate::doctor::Doctor;
use crate::http_proxy::HttpProxy;
use crate::machine::LocalMachine;
use crate::networks::Networks;
use crate::networks::drain::report_applied_version;
use crate::session_state::{AccessListAge, Connection, SessionState};
use crate::tasks::controller::Executor;
use crate::tasks::lease::Renewal;
use crate::tasks::status_queue::StatusQueue;
use crate::usage::{self, UsageFeed};

/// Timeout for a call, after which the session is closed and another manager is tried.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// Number of heartbeat periods without a response after which the session is closed. The node must
/// reach another manager before it misses four heartbeats, or its running tasks are rescheduled.
const MAX_MISSED_HEARTBEATS: u32 = 2;
/// Maximum message size in bytes. The first message contains all of the node's assignments, which
/// may be thousands of tasks with their secrets and configs.
const MAX_MESSAGE_SIZE: usize = 64 << 20;
/// Interval at which heartbeats include the node description. Memory and CPUs can be hot-plugged,
/// and the hostname may be set after startup.
const DESCRIPTION_INTERVAL: Duration = Duration::from_secs(10);
/// Maximum delay before a changed description is repeated. This is the managers' minimum interval
/// between two writes for a node.
const REPEAT_DELAY: Duration = Duration::from_secs(1);
/// Heartbeat period used until the managers specify one.
const DEFAULT_HEARTBEAT_PERIOD: Duration = Duration::from_secs(1);
/// Heartbeat period while an absence is announced, until the managers have recorded it. They store at most
/// one change per second, so they may discard the first announcement.
const ANNOUNCE_PERIOD: Duration = Duration::from_millis(500);

/// Inputs of a session, and the channels on which it publishes updates from the managers.
pub struct SessionConfig {
    pub credentials: Credentials,
    /// Addresses of the known managers.
    pub managers: watch::Receiver<Vec<String>>,
    pub machine: Arc<LocalMachine>,
    pub executor: Arc<dyn Executor>,
    pub status_queue: StatusQueue,
    pub networks: Networks,
    pub http_proxy: HttpProxy,
    /// Disk pressure of the node.
    pub disk_pressure: watch::Receiver<DiskPressure>,
    /// Engine labels, which are reported as soon as they change.
    pub engine_labels: watch::Receiver<BTreeMap<String, String>>,
    /// Notified when a volume plugin is added or removed. Until the managers know of a removal,
    /// they assign tasks that cannot start.
    pub plugin_changes: watch::Receiver<()>,
    /// Resource usage of the node and its tasks.
    pub usage: UsageFeed,
    pub doctor: Doctor,
    pub state: watch::Sender<SessionState>,
    pub assignments: watch::Sender<Option<Arc<Assignments>>>,
    /// The latest renewal of the node's singleton lease.
    pub lease_renewals: watch::Sender<Option<Renewal>>,
    /// Canceled when the host starts to shut down.
    pub shutting_down: CancellationToken,
    /// Canceled when the daemon is about to stop, if the managers must know that.
    pub daemon_stopping: CancellationToken,
}

impl SessionConfig {
    /// Publishes that this machine is not a member, and clears the assignments.
    pub(crate) fn publish_rejection(&self, reason: String) {
        self.state.send_modify(|state| {
            state.removal_reason = Some(reason);
            state.is_clone = self.machine.is_clone();
        });
        // The empty set has no session ID, which distinguishes it from one that a manager sent.
        self.assignments.send_replace(Some(Arc::default()));
    }

    async fn describe(&self) -> NodeDescription {
        let description = self.executor.describe().await;
        NodeDescription {
            shutting_down: self.shutting_down.is_cancelled(),
            daemon_stopping: self.daemon_stopping.is_cancelled(),
            http_proxy_error: self.http_proxy.error().borrow().clone().unwrap_or_default(),
            ..description
        }
    }

    /// Resolves when a heartbeat must announce an event: as soon as `event` is canceled, and then
    /// every `ANNOUNCE_PERIOD` until the managers have recorded it.
    async fn announcement_due(&self, event: &CancellationToken, is_recorded: fn(&Node) -> bool) {
        if !event.is_cancelled() {
            return event.cancelled().await;
        }

        sleep(ANNOUNCE_PERIOD).await;
        if self.state.borrow().node().is_some_and(is_recorded) {
            std::future::pending::<()>().await;
        }
    }
}

/// Maintains a session until canceled.
///
/// A node that was removed from the cluster stops its tasks, which have already been rescheduled,
/// and keeps retrying. `info` reports the removal, and the user must run `leave` to clear the
/// membership.
pub async fn run(config: SessionConfig, cancel: CancellationToken) {
    let mut backoff = BACKOFF.delays();
    let random_offset = rand::random::<u32>() as usize;
    let mut picker = ManagerPicker::new(random_offset);
    let mut manager_addrs = config.managers.clone();

    loop {
        let managers = manager_addrs.borrow_and_update().clone();
        if let Some(addr) = picker.next(&managers).cloned() {
            tokio::select! {
                () = cancel.cancelled() => return,
                result = run_session(&config, &addr, &mut backoff) => {
                    let Err(status) = result;
                    if config.state.borrow().connection.is_some() {
                        config.networks.notify_session_lost();
                    }
                    config.state.send_modify(|state| state.connection = None);
                    handle_rejection(&config, &status).await;
                    picker.record_failure(&addr, &status, Instant::now());
                    tracing::info!(manager = %addr, reason = %status.message(), "session closed");
                    if picker.should_skip_backoff(&managers, &status, Instant::now()) {
                        continue;
                    }
                }
            }
        }

        let delay = async {
            // There is no manager to retry, so only a change of the list ends the wait.
            if managers.is_empty() {
                std::future::pending().await
            } else {
                // Nodes that lost the same manager must not reconnect simultaneously.
                let jitter = 1.0 + rand::random::<f64>();
                sleep(backoff.next_delay().mul_f64(jitter)).await;
            }
        };
        tokio::select! {
            () = cancel.cancelled() => return,
            Ok(()) = manager_addrs.changed() => backoff.reset(),
            () = delay => {}
        }
    }
}

/// Stops all tasks if `status` says that the node was removed from the cluster, or that this
/// machine is a clone of it.
async fn handle_rejection(config: &SessionConfig, status: &Status) {
    let reason = match ErrorReason::from_status(status) {
        ErrorReason::NodeRemoved => status.message().to_owned(),
        ErrorReason::NodeCloned => {
            if !config.machine.is_clone() {
                tracing::error!(reason = %status.message(), "the managers rejected this machine");
            }
            let cause = ErrorReason::cause(status);
            config.machine.record_rejection(&cause).await;
            cause
        }
        _ => return,
    };
    config.publish_rejection(reason);
}

/// Registers a session and runs it until it fails.
async fn run_session(
    config: &SessionConfig,
    addr: &str,
    backoff: &mut Delays,
) -> Result<Infallible, Status> {
    let channel = config
        .credentials
        .manager_channel(addr)
        .map_err(|error| Status::unavailable(error.to_string()))?;
    let mut client =
        DispatcherClient::new(channel.clone()).max_decoding_message_size(MAX_MESSAGE_SIZE);

    let mut description = config.describe().await;
    description.tls = Some(config.credentials.identity().tls_info());
    let request = SessionRequest {
        description: Some(description),
        machine: Some(config.machine.describe()),
        is_clone: config.machine.is_clone(),
        seen_version: config.machine.seen_version(),
        is_first: config.state.borrow().message.is_none(),
    };
    let mut messages = with_timeout(CALL_TIMEOUT, client.session(request)).await?.into_inner();
    let first = with_timeout(CALL_TIMEOUT, next_message(&mut messages)).await?;

    let session_id = first.session_id.clone();
    let heartbeat_period = to_std_or(first.heartbeat_period.as_ref(), DEFAULT_HEARTBEAT_PERIOD);
    tracing::info!(manager = %addr, session = %session_id, "session opened");
    backoff.reset();

    let connection =
        Connection { channel, manager_addr: addr.to_owned(), session_id: session_id.clone() };
    config.state.send_replace(SessionState {
        access_lists: AccessListAge::Recent,
        connection: Some(connection.clone()),
        message: Some(first),
        removal_reason: None,
        is_clone: false,
    });

    // The session ends when any of its activities fails.
    let networks = config.networks.applied();
    let proxy = config.http_proxy.state();
    let problems = Mutex::new(None);
    let heartbeats =
        send_heartbeats(config, client.clone(), &session_id, heartbeat_period, &problems);
    tokio::select! {
        never = run_checks(&config.doctor, &problems) => match never {},
        result = report_applied_version(connection, networks, proxy) => result,
        result = receive_messages(config, messages) => result,
        result = heartbeats => result,
        result = receive_assignments(config, client.clone(), &session_id) => result,
        result = report_statuses(&config.status_queue, client.clone(), &session_id) => result,
    }
}

/// Runs the node's checks periodically and stores each report in `unsent` for the next heartbeat.
/// The heartbeat loop does not run them itself, because a slow check would delay it.
async fn run_checks(doctor: &Doctor, unsent: &Mutex<Option<ProblemReport>>) -> Infallible {
    loop {
        let report = doctor.report().await;
        *unsent.lock() = Some(report);
        sleep(REPORT_INTERVAL).await;
    }
}

async fn receive_messages(
    config: &SessionConfig,
    mut messages: Streaming<SessionMessage>,
) -> Result<Infallible, Status> {
    loop {
        let message = next_message(&mut messages).await?;
        config.state.send_modify(|state| state.message = Some(message));
    }
}

/// Reason for sending a heartbeat.
#[derive(PartialEq, Eq)]
enum Trigger {
    /// The period has passed, or a value has changed that every heartbeat carries.
    Routine,
    /// A value has changed that only the node description carries.
    DescriptionChanged,
}

/// Cached TLS information of an identity. Determining the issuer verifies a signature, which is too
/// slow for every heartbeat.
struct TlsReport {
    identity: Arc<swarm_ca::Identity>,
    info: swarm_api::NodeTlsInfo,
}

impl TlsReport {
    fn new(identity: Arc<swarm_ca::Identity>) -> Self {
        Self { info: identity.tls_info(), identity }
    }

    fn get(&mut self, current: Arc<swarm_ca::Identity>) -> swarm_api::NodeTlsInfo {
        if !Arc::ptr_eq(&self.identity, &current) {
            *self = Self::new(current);
        }
        self.info.clone()
    }
}

/// Sends heartbeats periodically, and immediately when the node's certificate, keys, labels,
/// plugins, disk pressure, disk stamp or host network change. Each response renews the singleton
/// lease.
async fn send_heartbeats(
    config: &SessionConfig,
    mut client: DispatcherClient<Channel>,
    session_id: &str,
    first_period: Duration,
    problems: &Mutex<Option<ProblemReport>>,
) -> Result<Infallible, Status> {
    let mut period = first_period;

    let mut identities = config.credentials.subscribe_changes();
    let mut keys = config.networks.tunnel_keys();
    let mut disk = config.disk_pressure.clone();
    let mut host = config.networks.host_network();
    let mut labels = config.engine_labels.clone();
    labels.mark_unchanged();
    let mut plugins = config.plugin_changes.clone();
    let mut usage = config.usage.latest.clone();
    let mut proxy_error = config.http_proxy.error();
    let mut stamp = config.machine.watch_stamp();

    // Discard the traffic that was counted while there was no session. The managers would mistake
    // it for the traffic of a single heartbeat period.
    config.http_proxy.take_traffic().await;

    let mut described_at = Instant::now();
    let mut repeat_at: Option<Instant> = None;
    let mut tls = TlsReport::new(config.credentials.identity());

    loop {
        let until_repeat = repeat_at.map_or(period, |at| at.duration_since(Instant::now()));
        let trigger = tokio::select! {
            () = sleep(period.min(until_repeat)) => Trigger::Routine,
            _ = identities.changed() => Trigger::Routine,
            Ok(()) = keys.changed() => Trigger::Routine,
            Ok(()) = disk.changed() => Trigger::Routine,
            Ok(()) = stamp.changed() => Trigger::Routine,
            Ok(()) = host.changed() => Trigger::DescriptionChanged,
            Ok(()) = labels.changed() => Trigger::DescriptionChanged,
            Ok(()) = plugins.changed() => Trigger::DescriptionChanged,
            Ok(()) = proxy_error.changed() => Trigger::DescriptionChanged,
            () = config.announcement_due(&config.shutting_down, Node::is_shutting_down) => {
                Trigger::DescriptionChanged
            }
            () = config.announcement_due(&config.daemon_stopping, Node::is_daemon_stopping) => {
                Trigger::DescriptionChanged
            }
        };
        let has_description_changed = trigger == Trigger::DescriptionChanged;

        let mut description = None;
        let is_description_due = described_at.elapsed() >= DESCRIPTION_INTERVAL;
        let is_repeat_due = repeat_at.take_if(|at| *at <= Instant::now()).is_some();
        if has_description_changed || is_repeat_due || is_description_due {
            description = Some(config.describe().await);
            described_at = Instant::now();
        }

        // Each usage sample is sent only once.
        let sample = match usage.has_changed() {
            Ok(true) => usage.borrow_and_update().clone(),
            _ => None,
        };
        let http_traffic = config.http_proxy.take_traffic().await;
        let request = HeartbeatRequest {
            description,
            session_id: session_id.to_owned(),
            sent_at: Some(timestamp(SystemTime::now())),
            tls: Some(tls.get(config.credentials.identity())),
            tunnel_keys: keys.borrow_and_update().clone(),
            disk: Some(disk.borrow_and_update().clone()),
            usage: sample.as_ref().map(|sample| sample.node),
            tasks: sample.map(|sample| sample.tasks.clone()).unwrap_or_default(),
            http_traffic,
            problems: problems.lock().take(),
            disk_stamp: *stamp.borrow_and_update(),
        };

        // Measure the lease from the send time. The managers measure from the receive time, so the
        // lease always expires here first.
        let sent_at = Instant::now();
        let call_timeout = CALL_TIMEOUT.min(period * MAX_MISSED_HEARTBEATS);
        let response = with_timeout(call_timeout, client.heartbeat(request)).await?.into_inner();

        // The leader discards a change that closely follows another, and does not say so.
        if has_description_changed {
            repeat_at = Some(Instant::now() + REPEAT_DELAY);
        }

        if let Some(version) = response.version {
            config.machine.record_seen_version(session_id, version);
        }
        if let Some(lease) = &response.lease {
            config.lease_renewals.send_replace(Some(Renewal {
                session_id: session_id.to_owned(),
                expires_at: sent_at + swarm_api::time::to_std(lease),
            }));
        }
        period = to_std_or(response.period.as_ref(), DEFAULT_HEARTBEAT_PERIOD);
        let usage_period = to_std_or(response.usage_period.as_ref(), usage::DEFAULT_PERIOD);
        config.usage.period.send_replace(usage_period);
    }
}

async fn receive_assignments(
    config: &SessionConfig,
    mut client: DispatcherClient<Channel>,
    session_id: &str,
) -> Result<Infallible, Status> {
    // Start from the assignments of the previous session. Otherwise a new leader would have to send
    // all endpoints to all nodes at once, and their heartbeats would wait for that.
    let mut previous = config.assignments.borrow().clone();

    loop {
        let mut assignments = previous.take().map(Arc::unwrap_or_clone).unwrap_or_default();
        assignments.session_id = Some(session_id.to_owned());

        let known_digests = assignments.digests();
        let request = AssignmentsRequest { session_id: session_id.to_owned(), known_digests };
        let mut stream = client.assignments(request).await?.into_inner();

        loop {
            let message = next_message(&mut stream).await?.merge_shared_changes();
            let message = message.map_err(|error| {
                Status::internal(format!("invalid assignments message: {error}"))
            })?;
            if let Some(version) = message.state_version {
                config.machine.record_seen_version(session_id, version);
            }

            if let Err(error) = assignments.apply(message) {
                tracing::warn!(
                    %error,
                    "missed an assignments message; requesting the full set"
                );
                break;
            }
            config.assignments.send_replace(Some(Arc::new(assignments.clone())));
        }
    }
}

async fn next_message<T>(stream: &mut Streaming<T>) -> Result<T, Status> {
    stream.message().await?.ok_or_else(|| Status::unavailable("the manager closed the stream"))
}

/// Awaits `call`, or fails with `DeadlineExceeded` after `limit`.
async fn with_timeout<T>(
    limit: Duration,
    call: impl Future<Output = Result<T, Status>>,
) -> Result<T, Status> {
    match timeout(limit, call).await {
        Ok(result) => result,
        Err(_elapsed) => Err(Status::deadline_exceeded(format!("no response within {limit:?}"))),
    }
}
