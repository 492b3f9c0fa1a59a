//! Runs the node's HTTP proxy according to the assignments, and collects its reports.

mod polling;
mod traffic;
mod wake;

use std::collections::BTreeSet;
use std::io;
use std::os::fd::AsFd;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use swarm_api::{DiskPressure, HttpTraffic, disk_pressure::Level};
use swarm_http_proxy::Scheme;
use swarm_http_proxy::supervisor::{Desired, ProxySupervisor};
pub use swarm_http_proxy::supervisor::{ProcessConfig, Report};
pub use swarm_http_proxy::{ProcessMetrics, RouteMetrics, protocol::PROGRAM};
use tokio::net::UnixDatagram;
use tokio::sync::{Notify, watch};
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use self::polling::Polling;
use self::traffic::TrafficBuffer;
use crate::assignment::Assignments;
use crate::networks::Networks;
use crate::networks::drain::{AppliedVersion, ProxyState};
use crate::session_state::SessionState;

/// Time for which a heartbeat waits for the proxy's traffic. A late result is sent with the next
/// heartbeat.
const TRAFFIC_TIMEOUT: Duration = Duration::from_millis(200);
/// Time for which a scrape waits for the supervisor.
const METRICS_TIMEOUT: Duration = Duration::from_secs(2);
/// Time for which a host shutdown waits for the proxy's connections after the tasks have stopped.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum size of the error in the node's description. It can quote the proxy, and the managers
/// reject a large description.
const MAX_ERROR_BYTES: usize = 1024;

/// Configuration of the node's HTTP proxy.
#[derive(Clone, Debug)]
pub struct HttpProxyConfig {
    /// The process to run. Its command line must end with the log format, because `log_dir` is
    /// appended as the next argument.
    pub process: ProcessConfig,
    /// Directory of the access log.
    pub log_dir: PathBuf,
}

/// Handle to the node's HTTP proxy. Clones share the same state.
#[derive(Clone)]
pub struct HttpProxy {
    shared: Arc<Shared>,
}

struct Shared {
    /// Locked only on blocking threads, because the supervisor's methods block.
    supervisor: Mutex<ProxySupervisor>,
    /// Notified when a process of the proxy exits.
    exited: Arc<Notify>,
    /// Receives the IDs of the services that the proxy wants the managers to wake.
    wake_requests: UnixDatagram,
    traffic: Mutex<TrafficBuffer>,
    state: watch::Sender<ProxyState>,
    /// The errors of `state` in one line, if it has any.
    error: watch::Sender<Option<String>>,
    host_shutdown: CancellationToken,
}

/// The state from which the proxy's configuration is derived.
pub(crate) struct Inputs {
    pub assignments: watch::Receiver<Option<Arc<Assignments>>>,
    pub disk_pressure: watch::Receiver<DiskPressure>,
    pub networks: Networks,
}

impl HttpProxy {
    pub(crate) fn new(config: HttpProxyConfig) -> io::Result<Self> {
        let (wake_requests, wake_sender) = UnixDatagram::pair()?;
        let exited = Arc::new(Notify::new());
        let notify = exited.clone();

        let mut process = config.process;
        process.command.push(config.log_dir.into());
        let supervisor =
            ProxySupervisor::new(process, wake_sender.into_std()?, move || notify.notify_one());

        let shared = Shared {
            supervisor: Mutex::new(supervisor),
            exited,
            wake_requests,
            traffic: Mutex::default(),
            state: watch::Sender::default(),
            error: watch::Sender::default(),
            host_shutdown: CancellationToken::new(),
        };
        Ok(Self { shared: Arc::new(shared) })
    }

    /// Subscribes to the applied version and the proxy's problems.
    pub fn state(&self) -> watch::Receiver<ProxyState> {
        self.shared.state.subscribe()
    }

    /// Subscribes to the error for the node's description.
    pub(crate) fn error(&self) -> watch::Receiver<Option<String>> {
        self.shared.error.subscribe()
    }

    /// Returns the proxy's counters, or `None` if it is not running or does not respond.
    pub async fn metrics(&self) -> Option<ProcessMetrics> {
        let shared = self.shared.clone();
        let metrics = spawn_blocking(move || {
            let mut supervisor = shared.supervisor.try_lock_for(METRICS_TIMEOUT)?;
            supervisor.metrics()
        });
        metrics.await.ok().flatten()
    }

    /// Describes the processes, and the hosts and backends that they serve.
    pub(crate) fn describe(&self, assignments: &Assignments) -> String {
        let state = self.shared.state.borrow().clone();
        let config = &assignments.http;
        let mut lines = vec![format!("{state:#?}"), format!("{:#?}", config.settings)];

        for service in config.services.values() {
            let routes: Vec<String> = service
                .routes
                .iter()
                .map(|route| format!("{}{}:{}", route.host, route.path, route.port))
                .collect();
            lines.push(format!(
                "service {}: {routes:?}, {:?}, split {:?}",
                service.service_name, service.backends, service.split
            ));
        }
        for certificate in config.certificates.values() {
            lines.push(format!("certificate {:?}", certificate.hosts));
        }

        lines.join("\n") + "\n"
    }

    /// Returns the traffic since the previous call.
    pub(crate) async fn take_traffic(&self) -> Vec<HttpTraffic> {
        if self.shared.state.borrow().report.process_count == 0 {
            return Vec::new();
        }

        // The result passes through the buffer, so that it is not lost if it arrives after the
        // timeout.
        let shared = self.shared.clone();
        let collect = spawn_blocking(move || {
            if let Some(mut supervisor) = shared.supervisor.try_lock_for(TRAFFIC_TIMEOUT) {
                let traffic = supervisor.take_traffic();
                shared.traffic.lock().add(traffic);
            }
        });
        let _ = timeout(TRAFFIC_TIMEOUT, collect).await;

        self.shared.traffic.lock().take()
    }

    /// Closes the proxy's ports, so that clients connect to other nodes. Requests in progress
    /// continue.
    pub fn begin_host_shutdown(&self) {
        self.shared.host_shutdown.cancel();
    }

    /// Waits for a limited time until the proxy has exited after [`Self::begin_host_shutdown`].
    pub async fn wait_exited(&self) {
        let mut state = self.state();
        let exited = state.wait_for(|state| state.report.process_count == 0);
        let _ = timeout(SHUTDOWN_TIMEOUT, exited).await;
    }

    /// Forwards the proxy's wake requests to the managers until canceled.
    pub(crate) async fn forward_wake_requests(
        self,
        session: watch::Receiver<SessionState>,
        cancel: CancellationToken,
    ) {
        cancel.run_until_cancelled(wake::forward(&self.shared.wake_requests, session)).await;
    }

    /// Applies the assignments until canceled. The proxy keeps running afterwards.
    pub(crate) async fn run(self, mut inputs: Inputs, cancel: CancellationToken) {
        let mut networks_applied = inputs.networks.applied();
        let mut polling = Polling::default();
        let mut opened_ports = None;

        loop {
            let is_shutting_down = self.shared.host_shutdown.is_cancelled();
            let report = self.reconcile(&mut inputs, is_shutting_down).await;
            if opened_ports.as_ref() != Some(&report.ports) {
                match inputs.networks.set_proxy_ports(report.ports.clone()).await {
                    Ok(()) => opened_ports = Some(report.ports.clone()),
                    Err(error) => tracing::warn!(%error, "failed to open the ports of the proxy"),
                }
            }

            let is_assigned = inputs
                .assignments
                .borrow()
                .as_ref()
                .is_some_and(|latest| latest.http.settings.is_some());
            // Without a proxy to run, stop or repair, only an event can require another pass.
            let is_unused = !is_assigned && report.process_count == 0 && report.errors.is_empty();
            let interval = polling.next_interval(report);

            tokio::select! {
                () = cancel.cancelled() => return,
                Ok(()) = inputs.assignments.changed() => {}
                // The proxy may be waiting for the ingress network, or that network may have been
                // replaced.
                Ok(()) = networks_applied.changed(), if is_assigned => {}
                () = self.shared.exited.notified() => {}
                () = self.shared.host_shutdown.cancelled(), if !is_shutting_down => {}
                () = sleep(interval), if !is_unused => {}
            }
        }
    }

    /// Applies the latest assignments once, and publishes and returns the supervisor's report.
    async fn reconcile(&self, inputs: &mut Inputs, is_shutting_down: bool) -> Report {
        let latest = inputs.assignments.borrow_and_update().clone();
        let applied = latest.as_deref().map(AppliedVersion::of).unwrap_or_default();
        let is_disk_critical =
            matches!(inputs.disk_pressure.borrow().level(), Level::Critical | Level::Full);

        let shared = self.shared.clone();
        let networks = inputs.networks.clone();
        let reconciled = spawn_blocking(move || {
            let mut supervisor = shared.supervisor.lock();
            if is_shutting_down {
                // The node's tasks stop next, and wait until the proxy has no requests to them. So
                // even a proxy that is retiring gets the latest configuration, if there is one.
                let config = latest.as_ref().map(|latest| &latest.http);
                let assigned_config = config.filter(|config| config.settings.is_some());
                return supervisor.retire(assigned_config);
            }

            match latest {
                Some(latest) => apply(&mut supervisor, &latest, &networks, is_disk_critical),
                // No assignments have arrived yet, so a previous daemon's proxy is left unchanged.
                None => supervisor.observe(),
            }
        });
        let report = match reconciled.await {
            Ok(report) => report,
            Err(error) => Report { errors: vec![error.to_string()], ..Report::default() },
        };

        let state = self.shared.state.borrow().next(applied, report);
        self.publish(state.clone());
        state.report
    }

    /// Logs the problems that are new, and notifies the subscribers of changes.
    fn publish(&self, state: ProxyState) {
        let known: BTreeSet<String> = problems(&self.shared.state.borrow()).cloned().collect();
        for problem in problems(&state).filter(|problem| !known.contains(*problem)) {
            tracing::warn!("HTTP proxy: {problem}");
        }

        let mut error = state.report.errors.join("; ");
        swarm_api::text::sanitize::truncate_middle(&mut error, MAX_ERROR_BYTES);

        let error = if error.is_empty() { None } else { Some(error) };
        set_if_different(&self.shared.error, error);
        set_if_different(&self.shared.state, state);
    }
}

fn problems(state: &ProxyState) -> impl Iterator<Item = &String> {
    state.report.errors.iter().chain(&state.report.config_errors)
}

fn set_if_different<T: PartialEq>(sender: &watch::Sender<T>, value: T) {
    sender.send_if_modified(|current| {
        let is_different = *current != value;
        *current = value;
        is_different
    });
}

/// Starts, configures or retires the proxy according to `assignments`. Blocking.
fn apply(
    supervisor: &mut ProxySupervisor,
    assignments: &Assignments,
    networks: &Networks,
    is_disk_critical: bool,
) -> Report {
    let Some([http, https]) = assignments.proxy_ports() else {
        // The proxy is not assigned to this node.
        let no_config = None;
        return supervisor.retire(no_config);
    };

    let mut config = assignments.http.clone();
    if is_disk_critical && let Some(settings) = &mut config.settings {
        Arc::make_mut(settings).access_log = false;
    }

    // A missing namespace is an error only after the networks of this session have been applied.
    // Read that state before the namespace. In the other order, networks that are applied between
    // the two reads would cause a false error.
    let are_networks_applied = networks.applied().borrow().session_id == assignments.session_id;
    let namespace = networks.ingress_namespace(assignments);
    let namespace = namespace.and_then(|namespace| namespace.as_fd().try_clone_to_owned().ok());
    let is_ingress_missing = are_networks_applied && namespace.is_none();

    let ports = [(Scheme::Http, http), (Scheme::Https, https)];
    let mut report = supervisor.reconcile(Desired { config, ports, namespace });

    if is_ingress_missing && report.process_count == 0 {
        report.errors.push("the ingress network is not available on this node".to_owned());
    }
    report
}

/// Stops the proxy when the node leaves its cluster. The agent must be stopped first.
pub async fn stop(config: ProcessConfig) -> io::Result<()> {
    spawn_blocking(move || swarm_http_proxy::supervisor::stop_all(&config)).await?
}
