//! A simulated node. It has the calls, timeouts and retries of the real agent's session, and reports
//! every assigned task as running without starting it.

mod shared_items;
mod state;

use std::convert::Infallible;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use parking_lot::{Mutex, MutexGuard};
use swarm_api::time::{timestamp, to_std_or};
use swarm_api::{
    EngineDescription, Machine, NodeDescription, Platform, Resources, TaskState, TunnelKey,
};
use swarm_ca::Credentials;
use swarm_rpc::dispatcher_client::DispatcherClient;
use swarm_rpc::{
    AssignmentsRequest, AwaitDrainedRequest, HeartbeatRequest, NetworksAppliedRequest,
    SessionMessage, SessionRequest, UpdateTaskStatusRequest, UsageSample,
};
use swarm_throttle::{Backoff, Delays};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tonic::transport::Channel;
use tonic::{Status, Streaming};

use self::state::State;

// These are the values of `crates/agent/src/session.rs`.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_secs(2));
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_MISSED_HEARTBEATS: u32 = 2;
const MAX_MESSAGE_SIZE: usize = 64 << 20;
const DESCRIPTION_INTERVAL: Duration = Duration::from_secs(10);
const DEFAULT_PERIOD: Duration = Duration::from_secs(1);

/// The address of the first node. No packet is sent to it.
const FIRST_ADDRESS: Ipv4Addr = Ipv4Addr::new(172, 16, 0, 1);
const DISK_STAMP: u64 = 1;

type Client = DispatcherClient<Channel>;

pub struct Agent {
    number: usize,
    credentials: Credentials,
    description: NodeDescription,
    state: Mutex<State>,
    /// Fires when a task may have a status to report, or may have to stop.
    tasks_changed: watch::Sender<()>,
}

impl Agent {
    pub fn new(number: usize, credentials: Credentials) -> Self {
        let address = Ipv4Addr::from_bits(FIRST_ADDRESS.to_bits() + number as u32);
        let public_key = (number as u64).to_be_bytes().repeat(4);
        let resources =
            Resources { nano_cpus: 64_000_000_000, memory_bytes: 256 << 30, ..Default::default() };

        let description = NodeDescription {
            hostname: format!("host-{number}"),
            platform: Some(Platform { architecture: "x86_64".into(), os: "linux".into() }),
            resources: Some(resources),
            engine: Some(EngineDescription {
                version: swarm_api::cluster::version::binary().into(),
                ..EngineDescription::default()
            }),
            data_path_addr: address.to_string(),
            listen_addr: format!("{address}:2377"),
            tls: Some(credentials.identity().tls_info()),
            data_path_mtu: 1500,
            tunnel_keys: vec![TunnelKey { public_key, epoch: 1 }],
            ..NodeDescription::default()
        };
        let tasks_changed = watch::Sender::new(());
        Self { number, credentials, description, state: Mutex::default(), tasks_changed }
    }

    pub fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Reports the task as failed, if it is on this node.
    pub fn fail_task(&self, task_id: &str) {
        if self.state().set_task_state(task_id, TaskState::Failed) {
            self.tasks_changed.send_replace(());
        }
    }

    /// Keeps a session with one of `managers`, and moves on to the next one when it fails.
    pub async fn run(self: Arc<Self>, managers: Arc<[String]>) {
        let mut backoff = BACKOFF.delays();
        for attempt in self.number..usize::MAX {
            let addr = &managers[attempt % managers.len()];
            let Err(status) = self.run_session(addr, &mut backoff).await;
            self.state().record_failure(&status);

            let jitter = 1.0 + rand::random::<f64>();
            sleep(backoff.next_delay().mul_f64(jitter)).await;
        }
    }

    async fn run_session(&self, addr: &str, backoff: &mut Delays) -> Result<Infallible, Status> {
        let channel = self.credentials.manager_channel(addr);
        let channel = channel.map_err(|error| Status::unavailable(error.to_string()))?;
        let mut client = Client::new(channel).max_decoding_message_size(MAX_MESSAGE_SIZE);

        let request = SessionRequest {
            description: Some(self.description.clone()),
            machine: Some(Machine { boot_id: self.number.to_string(), disk_stamp: DISK_STAMP }),
            ..SessionRequest::default()
        };
        let mut messages = with_timeout(CALL_TIMEOUT, client.session(request)).await?.into_inner();
        let first = with_timeout(CALL_TIMEOUT, next_message(&mut messages)).await?;
        backoff.reset();
        self.state().sessions += 1;

        let session_id = first.session_id.as_str();
        let period = to_std_or(first.heartbeat_period.as_ref(), DEFAULT_PERIOD);
        let (applied, applied_versions) = watch::channel(0);
        tokio::select! {
            result = discard_messages(messages) => result,
            result = self.send_heartbeats(client.clone(), session_id, period) => result,
            result = self.receive_assignments(client.clone(), session_id, &applied) => result,
            result = report_applied(client.clone(), session_id, applied_versions) => result,
            result = self.report_statuses(client.clone(), session_id) => result,
            result = self.stop_tasks(client.clone(), session_id) => result,
        }
    }

    async fn send_heartbeats(
        &self,
        mut client: Client,
        session_id: &str,
        mut period: Duration,
    ) -> Result<Infallible, Status> {
        let mut usage_period = Duration::ZERO;
        let mut sampled_at = Instant::now();
        let mut described_at = Instant::now();

        loop {
            sleep(period).await;
            let now = Some(timestamp(SystemTime::now()));
            let mut request = HeartbeatRequest {
                session_id: session_id.to_owned(),
                sent_at: now,
                tls: self.description.tls.clone(),
                tunnel_keys: self.description.tunnel_keys.clone(),
                disk_stamp: DISK_STAMP,
                ..HeartbeatRequest::default()
            };

            if sampled_at.elapsed() >= usage_period {
                sampled_at = Instant::now();
                request.usage = Some(UsageSample { timestamp: now, ..UsageSample::default() });
                request.tasks = self.state().task_usage();
            }
            if described_at.elapsed() >= DESCRIPTION_INTERVAL {
                described_at = Instant::now();
                request.description = Some(self.description.clone());
            }

            let limit = CALL_TIMEOUT.min(period * MAX_MISSED_HEARTBEATS);
            let response = with_timeout(limit, client.heartbeat(request)).await?.into_inner();
            period = to_std_or(response.period.as_ref(), DEFAULT_PERIOD);
            usage_period = to_std_or(response.usage_period.as_ref(), DEFAULT_PERIOD);
        }
    }

    async fn receive_assignments(
        &self,
        mut client: Client,
        session_id: &str,
        applied: &watch::Sender<u64>,
    ) -> Result<Infallible, Status> {
        let known_digests = self.state().shared.digests();
        let request = AssignmentsRequest { session_id: session_id.to_owned(), known_digests };
        let mut stream = client.assignments(request).await?.into_inner();

        loop {
            let message = next_message(&mut stream).await?;
            let version = message.results_in;
            if self.state().apply(message) {
                self.tasks_changed.send_replace(());
            }
            applied.send_replace(version);
        }
    }

    async fn report_statuses(
        &self,
        mut client: Client,
        session_id: &str,
    ) -> Result<Infallible, Status> {
        let mut changes = self.tasks_changed.subscribe();
        loop {
            let updates = self.state().unreported_statuses();
            if !updates.is_empty() {
                let session_id = session_id.to_owned();
                let request = UpdateTaskStatusRequest { session_id, updates: updates.clone() };
                with_timeout(CALL_TIMEOUT, client.update_task_status(request)).await?;
                self.state().mark_reported(&updates);
            }
            // The agent owns the sender.
            let _ = changes.changed().await;
        }
    }

    /// Stops each task that should no longer run, once no node routes to it.
    async fn stop_tasks(&self, mut client: Client, session_id: &str) -> Result<Infallible, Status> {
        let mut changes = self.tasks_changed.subscribe();
        loop {
            let drain = self.state().next_drain();
            let Some(drain) = drain else {
                let _ = changes.changed().await;
                continue;
            };

            let task_id = drain.task_id.clone();
            let request = AwaitDrainedRequest { session_id: session_id.to_owned(), ..drain };
            if !client.await_drained(request).await?.into_inner().has_requests {
                self.state().set_task_state(&task_id, TaskState::Shutdown);
                self.tasks_changed.send_replace(());
            }
        }
    }
}

/// Acknowledges the latest version of the assignments whenever it changes.
async fn report_applied(
    mut client: Client,
    session_id: &str,
    mut versions: watch::Receiver<u64>,
) -> Result<Infallible, Status> {
    loop {
        versions.changed().await.map_err(|_| Status::unavailable("the session has ended"))?;
        let version = *versions.borrow_and_update();
        let session_id = session_id.to_owned();
        let request = NetworksAppliedRequest { session_id, version, ..Default::default() };
        client.networks_applied(request).await?;
    }
}

async fn discard_messages(mut messages: Streaming<SessionMessage>) -> Result<Infallible, Status> {
    loop {
        next_message(&mut messages).await?;
    }
}

async fn next_message<T>(stream: &mut Streaming<T>) -> Result<T, Status> {
    stream.message().await?.ok_or_else(|| Status::unavailable("the manager closed the stream"))
}

async fn with_timeout<T>(
    limit: Duration,
    call: impl Future<Output = Result<T, Status>>,
) -> Result<T, Status> {
    timeout(limit, call).await.map_err(|_| Status::deadline_exceeded("no response"))?
}
