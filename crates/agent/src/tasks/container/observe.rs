//! Observes the application in a running task: its sockets, the limits that it has reached, full
//! mounts and unknown names. The managers derive problems from that.
//!
//! Every change is a write to the replicated store, so the observations are conditions that change
//! rarely, and not measurements. Ports and mounts are read only for tasks that have them.

mod condition;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::{Duration, UNIX_EPOCH};

use swarm_api::service::readiness::{ContainerPort, ContainerPorts};
use swarm_api::{ListeningSockets, Task, TaskObservations, TaskState};
use swarm_engine::cgroup::usage::Throttling;
use swarm_engine::{HealthState, NetworkMounts, Phase, Pressure, PressureSources};
use swarm_overlay_net::kernel::netns::NetNs;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, timeout};

use self::condition::ReachedLimit;
use super::ContainerController;
use crate::networks::listeners::Listeners;

/// Bounds of the interval between samples. It grows with the age of the task, because most changes
/// happen while the application starts.
const MIN_INTERVAL: Duration = Duration::from_secs(1);
const MAX_INTERVAL: Duration = Duration::from_secs(15);
const INTERVAL_DIVISOR: u32 = 8;
/// Time after its start in which the sockets of a task without public ports are observed. A port
/// that opens later, as for a debugger, cannot be expected of a task that is starting.
const STARTUP_PERIOD: Duration = Duration::from_secs(5 * 60);
/// Timeout for reading the lookups of a task that has failed.
const LAST_NAMES_TIMEOUT: Duration = Duration::from_secs(1);
/// Time without a further OOM kill after which the earlier ones are no longer reported.
const OOM_RETENTION: Duration = Duration::from_secs(15 * 60);
/// Minimum time over which throttling is measured. Healthy applications have shorter bursts.
const THROTTLING_WINDOW: Duration = Duration::from_secs(20);
/// Length of a scheduling period under a CPU limit.
const CPU_PERIOD: Duration = Duration::from_millis(100);
/// Percentage of a window that must consist of throttled periods.
const THROTTLED_PERCENT: u32 = 75;

/// The unknown names of all tasks of the node, which one request to the DNS server returns.
#[derive(Default)]
pub struct UnknownNamesCache(tokio::sync::Mutex<Option<(Instant, NamesByTask)>>);

type NamesByTask = BTreeMap<String, Vec<String>>;

/// Turns the samples of one task into observations. Performs no I/O.
#[derive(Debug, Default)]
pub(super) struct Observer {
    pub(super) current: TaskObservations,
    first_sample_at: Option<Instant>,
    /// The kernel's count of OOM kills, and the time at which it last grew.
    last_oom_kill: Option<(u64, Instant)>,
    /// The counters at the start of the current throttling window.
    window: Option<(Throttling, Instant)>,
    network_mounts: NetworkMounts,
    /// The fixed sockets of the previous sample.
    previous_sockets: ListeningSockets,
    /// The ports that the image exposes, once they have been read.
    exposed_ports: Option<ContainerPorts>,
    open_files: ReachedLimit,
    pids: ReachedLimit,
    /// The kernel's count at the previous sample.
    denied_forks: u64,
    /// Earliest time of the next search for data in the anonymous volumes of a running container.
    pub(super) data_due_at: Option<Instant>,
}

impl Observer {
    /// Continues from the observations that a previous daemon has reported for `task`.
    pub(super) fn resume(task: &Task) -> Self {
        let current = task.observations().cloned().unwrap_or_default();
        let previous_sockets = task.listening().cloned().unwrap_or_default();
        Self { current, previous_sockets, ..Self::default() }
    }

    fn next_interval(&mut self, now: Instant) -> Duration {
        let age = now - *self.first_sample_at.get_or_insert(now);
        (age / INTERVAL_DIVISOR).clamp(MIN_INTERVAL, MAX_INTERVAL)
    }

    fn is_starting_up(&self, now: Instant) -> bool {
        self.first_sample_at.is_none_or(|time| now - time < STARTUP_PERIOD)
    }

    /// Records the fixed sockets of a task without public ports. One that is not on a `known` port
    /// counts only if the previous sample had it too, because it may be open only for a moment.
    fn record_fixed_sockets(&mut self, mut sockets: ListeningSockets, known: &ContainerPorts) {
        let previous = std::mem::replace(&mut self.previous_sockets, sockets.clone());
        for (addresses, earlier, protocol) in [
            (&mut sockets.addresses, previous.addresses, "tcp"),
            (&mut sockets.udp_addresses, previous.udp_addresses, "udp"),
            (&mut sockets.sctp_addresses, previous.sctp_addresses, "sctp"),
        ] {
            addresses.retain(|address| {
                let number = address.rsplit(':').next().unwrap_or_default();
                let port = ContainerPort::parse(&format!("{number}/{protocol}"));
                earlier.contains(address) || port.is_some_and(|port| known.contains(&port))
            });
        }
        self.current.listening = (sockets != ListeningSockets::default()).then_some(sockets);
    }

    fn record(&mut self, pressure: &Pressure, now: Instant) {
        if pressure.oom_kills > self.last_oom_kill.map_or(0, |(count, _)| count) {
            self.last_oom_kill = Some((pressure.oom_kills, now));
        }
        let recent = self.last_oom_kill.filter(|(_, time)| now - *time < OOM_RETENTION);
        self.current.oom_kills = recent.map_or(0, |(count, _)| count);

        let (start, started_at) = *self.window.get_or_insert((pressure.throttling, now));
        let elapsed = now - started_at;
        if elapsed >= THROTTLING_WINDOW {
            let periods =
                pressure.throttling.throttled_periods.saturating_sub(start.throttled_periods);
            let throttled = CPU_PERIOD.saturating_mul(periods.try_into().unwrap_or(u32::MAX));
            self.current.cpu_throttled = throttled >= elapsed / 100 * THROTTLED_PERCENT;
            self.window = Some((pressure.throttling, now));
        }

        let paths = pressure.full_mounts.iter();
        self.current.full_mounts = paths.map(|path| path.display().to_string()).collect();
        let unresponsive = pressure.unresponsive_mount.as_ref();
        self.current.unresponsive_mount =
            unresponsive.map(|path| path.display().to_string()).unwrap_or_default();

        self.record_processes(pressure, now);
    }

    fn record_processes(&mut self, pressure: &Pressure, now: Instant) {
        let limit = self.open_files.record(pressure.open_files_limit, now);
        self.current.open_files_limit = limit.unwrap_or(0);

        let denied = (pressure.denied_forks > self.denied_forks).then_some(pressure.denied_forks);
        self.denied_forks = pressure.denied_forks;
        self.current.pids_limit_reached = self.pids.record(denied, now).is_some();
    }
}

impl ContainerController {
    /// Returns the latest observations, or `None` if there is nothing to report.
    pub(super) fn current_observations(&self) -> Option<TaskObservations> {
        let mut observations = self.observer.lock().current.clone();
        observations.checks.clone_from(&self.verdicts.borrow());
        if let Some(container) = self.find_container() {
            observations.health_checked = container.health != HealthState::None;
            if let Phase::Exited(exit) = container.phase {
                observations.oom_kills = exit.oom_kills;
            }
        }

        observations.truncate();
        (observations != TaskObservations::default()).then_some(observations)
    }

    /// Samples the running container until its observations differ from `reported`.
    pub(super) async fn sample_until_changed(&self, reported: Option<TaskObservations>) {
        let resources = self.task.spec.as_ref().and_then(|spec| spec.resources.as_ref());
        let limits = resources.and_then(|resources| resources.limits.as_ref());
        let sources = PressureSources {
            cpu: limits.is_some_and(|limits| limits.nano_cpus > 0),
            network_mounts: self.observer.lock().network_mounts.clone(),
        };

        loop {
            let interval = self.observer.lock().next_interval(Instant::now());
            // An update waits for the result of a changed check, so that ends the interval early.
            let _ = timeout(interval, self.readiness_check_changed()).await;

            Box::pin(self.observe_readiness()).await;
            if self.has_sandbox() {
                self.observe_names(interval).await;
            }
            self.observe_pressure(sources.clone()).await;
            if let Some(container) = self.find_container() {
                Box::pin(self.observe_data(&container)).await;
            }
            if self.current_observations() != reported {
                return;
            }
        }
    }

    /// Records the sockets that matter for `check` or for a diagnosis, if they can be listed.
    pub(super) async fn observe_sockets(&self, check: &swarm_api::ReadinessCheck) {
        let mut known = self.task.public_ports();
        known.extend(check.container_ports());
        let is_public = !known.is_empty();
        let has_network = self.first_network_target().is_some() || self.joins_network();
        let may_have_clients = has_network || check.must_listen;
        let is_needed = is_public || (may_have_clients && self.is_starting_up());
        if !is_needed {
            return;
        }

        let Some(listeners) = self.list_sockets().await else { return };
        if is_public {
            self.observer.lock().current.listening = Some(listeners.all(&known));
            return;
        }

        if !listeners.is_empty() {
            known.extend(self.exposed_ports().await);
        }
        self.observer.lock().record_fixed_sockets(listeners.fixed(&known), &known);
    }

    /// Returns the ports in the last observation to which other containers can connect.
    pub(super) fn observed_open_ports(&self) -> ContainerPorts {
        let observer = self.observer.lock();
        observer.current.listening.as_ref().map(ListeningSockets::open_ports).unwrap_or_default()
    }

    pub(super) fn is_starting_up(&self) -> bool {
        if self.task.state() != TaskState::Running {
            return self.observer.lock().is_starting_up(Instant::now());
        }

        // A previous daemon has started the task, and its period does not begin again.
        let started_at = self.find_container().and_then(|container| container.started_at);
        let started_at = UNIX_EPOCH + Duration::from_nanos(started_at.unwrap_or_default());
        started_at.elapsed().is_ok_and(|age| age < STARTUP_PERIOD)
    }

    /// Returns whether the task's sockets can be distinguished from those of other tasks.
    pub(super) fn has_own_sockets(&self) -> bool {
        self.has_sandbox() || self.joins_network() || self.first_network_target() == Some("host")
    }

    async fn list_sockets(&self) -> Option<Listeners> {
        if self.has_sandbox() {
            let listing =
                self.node.networks.run_in_sandbox(self.task.id(), Listeners::in_namespace);
            return listing.await.ok()?;
        }
        if !self.has_own_sockets() {
            return None;
        }

        // The task shares its namespace, so only the sockets of its processes are its own.
        let pids = self.node.engine.processes(&self.find_container()?.id).await.ok()?;
        self.run_in_shared_namespace(move || Listeners::of_processes(&pids)).await?
    }

    /// Runs `work` in the network namespace of the joined service, or else in that of the host.
    pub(super) async fn run_in_shared_namespace<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        if !self.joins_network() {
            return spawn_blocking(work).await.ok();
        }

        let path = PathBuf::from(format!("/proc/{}/ns/net", self.find_container()?.pid?));
        let namespace = NetNs::open(&path).ok()?;
        namespace.run(work).await.ok()
    }

    /// Returns the ports that the task's image exposes. The image is read only once, because parsing
    /// it costs more than the sample that needs the ports.
    pub(super) async fn exposed_ports(&self) -> ContainerPorts {
        if let Some(ports) = &self.observer.lock().exposed_ports {
            return ports.clone();
        }

        let reference = self.container_spec().map(|spec| spec.image.clone()).unwrap_or_default();
        let Ok(image) = self.node.engine.images().get(&reference).await else {
            return ContainerPorts::new();
        };

        let names = image.config.exposed_ports.keys();
        let ports: ContainerPorts = names.filter_map(|name| ContainerPort::parse(name)).collect();
        self.observer.lock().exposed_ports = Some(ports.clone());
        ports
    }

    /// Records the lookups of a task that has failed. A stalled DNS server must not delay the report
    /// of the failure.
    pub(super) async fn observe_last_names(&self) {
        let _ = timeout(LAST_NAMES_TIMEOUT, self.observe_names(Duration::ZERO)).await;
    }

    /// Records the names that the task has looked up in vain, as they were at most `max_age` ago.
    async fn observe_names(&self, max_age: Duration) {
        let mut cache = self.node.unknown_names.0.lock().await;
        if cache.as_ref().is_none_or(|(read_at, _)| read_at.elapsed() >= max_age) {
            // Other checks report a DNS server that does not respond.
            let names = self.node.networks.sandboxes().dns().unknown_names().await;
            *cache = Some((Instant::now(), names.unwrap_or_default()));
        }

        let names = cache.as_ref().and_then(|(_, by_task)| by_task.get(&self.task.id));
        self.observer.lock().current.unknown_names = names.cloned().unwrap_or_default();
    }

    async fn observe_pressure(&self, sources: PressureSources) {
        let Some(container) = self.find_container() else { return };
        let pressure = match self.node.engine.pressure(&container, sources).await {
            Ok(pressure) => pressure,
            Err(error) => {
                tracing::debug!(task = %self.task.id, %error, "failed to sample limits");
                return;
            }
        };

        self.observer.lock().record(&pressure, Instant::now());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pressure(oom_kills: u64, throttled_periods: u64) -> Pressure {
        let throttling = Throttling { throttled_periods, ..Throttling::default() };
        Pressure { oom_kills, throttling, ..Pressure::default() }
    }

    #[test]
    fn reports_sustained_throttling_but_not_a_burst() {
        let start = Instant::now();
        let mut observer = Observer::default();
        for (seconds, periods, expected) in
            [(0, 0, false), (10, 100, false), (20, 100, false), (40, 290, true), (60, 300, false)]
        {
            observer.record(&pressure(0, periods), start + Duration::from_secs(seconds));
            assert_eq!(observer.current.cpu_throttled, expected, "after {seconds}s");
        }
    }

    #[test]
    fn unknown_port_counts_only_in_consecutive_samples() {
        let known = [ContainerPort::Tcp(1)].into();
        let mut observer = Observer::default();
        for (sample, expected) in [("[::]:1 [::]:2 [::]:3", 1), ("[::]:1 [::]:2 [::]:4", 2)] {
            let addresses = sample.split(' ').map(String::from).collect();
            let sockets = ListeningSockets { addresses, ..ListeningSockets::default() };
            observer.record_fixed_sockets(sockets, &known);
            assert_eq!(observer.current.listening.as_ref().unwrap().addresses.len(), expected);
        }
    }

    #[test]
    fn oom_kills_expire_unless_they_continue() {
        let start = Instant::now();
        let mut observer = Observer::default();
        for (minutes, kills, expected) in
            [(0, 1, 1), (10, 2, 2), (20, 2, 2), (30, 2, 0), (31, 3, 3)]
        {
            observer.record(&pressure(kills, 0), start + Duration::from_secs(minutes * 60));
            assert_eq!(observer.current.oom_kills, expected, "after {minutes}m");
        }
    }
}
