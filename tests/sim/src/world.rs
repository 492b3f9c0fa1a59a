//! Simulated hosts and network. Every event is recorded in the trace, and every observed replica
//! state is checked against the invariants.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use swarm_api::id::IdBuf;
use swarm_api::time::UnixTime;
use swarm_controller::Statuses;
use swarm_controller::clock::Clock;
use swarm_raft_store::simulation::{SimulatedCpu, SimulatedDisk, state_digest};
use swarm_raft_store::{Member, Replica, ReplicaConfig};
use tokio::sync::{broadcast, mpsc};
use tokio_util::sync::CancellationToken;

use crate::conditions::NetworkConditions;
use crate::disk_latency::DiskLatency;
use crate::external::ExternalSystems;
use crate::host::{Host, Instance, ObservedState, addr, node_id};
use crate::invariant::{Invariants, Observation};
use crate::proxy::Proxies;
use crate::trace::Trace;
use crate::volume::VolumeDisks;

/// Wall clock time at the start of a run.
const START_TIME: UnixTime = UnixTime::from_nanos(1_700_000_000_000_000_000);
/// Number of exit reports that a manager can lag behind.
const MAX_PENDING_EXITS: usize = 64;

/// Configuration of the simulated hosts.
#[derive(Debug, Clone)]
pub struct Settings {
    pub host_count: usize,
    /// Number of log entries between snapshots.
    pub snapshot_every: u64,
    /// Minimum and maximum election timeout.
    pub election_timeout: (Duration, Duration),
    pub disk_latency: DiskLatency,
    /// Whether the disks acknowledge syncs without persisting the data.
    pub lying_disks: bool,
    /// Whether to run full managers instead of only replicas.
    pub full_managers: bool,
    /// Whether full managers also run the controllers that do not depend on leadership. One of them
    /// replaces `snapshot_every` with the cluster's setting.
    pub manager_controllers: bool,
    /// Maximum wall clock offset of a host.
    pub max_clock_skew: Duration,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            host_count: 5,
            snapshot_every: 40,
            election_timeout: ReplicaConfig::ELECTION_TIMEOUT,
            disk_latency: DiskLatency::default(),
            lying_disks: false,
            full_managers: false,
            manager_controllers: false,
            max_clock_skew: Duration::from_secs(3600),
        }
    }
}

impl Settings {
    /// Creates an empty disk.
    pub fn new_disk(&self, rng: &mut StdRng) -> SimulatedDisk {
        let disk = SimulatedDisk::new(self.disk_latency.sampler(rng));
        if self.lying_disks { disk.ignoring_sync() } else { disk }
    }
}

/// State of a simulation run, shared by all of its tasks.
pub struct World {
    pub trace: Trace,
    pub settings: Settings,
    rng: Mutex<StdRng>,
    conditions: Mutex<NetworkConditions>,
    pub hosts: Mutex<Vec<Host>>,
    pub invariants: Mutex<Invariants>,
    pub volumes: Mutex<VolumeDisks>,
    pub external: Mutex<ExternalSystems>,
    pub proxies: Mutex<Proxies>,
    /// Whether each registered controller has started a job, by name. Recorded only with
    /// [`Settings::manager_controllers`].
    pub controller_has_run: Mutex<BTreeMap<&'static str, bool>>,
    /// Real directory for the files outside the store, which do not suffer from power failures.
    files_dir: PathBuf,
    violation: Mutex<Option<String>>,
    /// Whether agent and task faults are injected.
    faults_enabled: AtomicBool,
    /// Queue of hosts with a failed manager.
    pub failed_hosts:
        (mpsc::UnboundedSender<usize>, tokio::sync::Mutex<mpsc::UnboundedReceiver<usize>>),
    /// Reports that a manager has exited, as the observing host and the host of that manager.
    pub exits: broadcast::Sender<(usize, usize)>,
    /// Cancelled when an invariant is violated.
    pub aborted: CancellationToken,
}

impl World {
    pub fn new(seed: u64, settings: Settings, files_dir: &Path, verbose: bool) -> Arc<World> {
        let mut rng = StdRng::seed_from_u64(seed);
        let skew = i64::try_from(settings.max_clock_skew.as_nanos()).unwrap_or(i64::MAX);
        let hosts = (0..settings.host_count).map(|_| Host {
            disk: settings.new_disk(&mut rng),
            processor: SimulatedCpu::default(),
            instance: None,
            start_count: 0,
            powered_generation: 0,
            clock_skew_ns: rng.random_range(-skew..=skew),
            observed: ObservedState::default(),
        });
        let hosts = hosts.collect();

        let (sender, failed_hosts) = mpsc::unbounded_channel();
        Arc::new(World {
            trace: Trace::new(verbose),
            settings,
            rng: Mutex::new(rng),
            conditions: Mutex::default(),
            hosts: Mutex::new(hosts),
            invariants: Mutex::default(),
            volumes: Mutex::default(),
            external: Mutex::default(),
            proxies: Mutex::default(),
            controller_has_run: Mutex::default(),
            files_dir: files_dir.to_owned(),
            violation: Mutex::default(),
            faults_enabled: AtomicBool::new(false),
            failed_hosts: (sender, tokio::sync::Mutex::new(failed_hosts)),
            exits: broadcast::Sender::new(MAX_PENDING_EXITS),
            aborted: CancellationToken::new(),
        })
    }

    /// Calls a closure with the run's random number generator.
    pub fn with_rng<T>(&self, f: impl FnOnce(&mut StdRng) -> T) -> T {
        f(&mut self.rng.lock())
    }

    /// Returns `true` with the given probability.
    pub fn chance(&self, probability: f64) -> bool {
        self.with_rng(|rng| rng.random_bool(probability))
    }

    /// Returns a random duration from a range of milliseconds.
    pub fn random_millis(&self, range: std::ops::Range<u64>) -> Duration {
        Duration::from_millis(self.with_rng(|rng| rng.random_range(range)))
    }

    /// Returns the current network conditions.
    pub fn conditions(&self) -> MutexGuard<'_, NetworkConditions> {
        self.conditions.lock()
    }

    /// Returns a host's wall clock time.
    pub fn now(&self, host: usize) -> UnixTime {
        let skew = self.hosts.lock()[host].clock_skew_ns;
        let elapsed = Duration::from_millis(u64::try_from(self.trace.elapsed_ms()).unwrap_or(0));
        UnixTime::from_nanos(START_TIME.as_nanos() + skew) + elapsed
    }

    /// Steps a host's wall clock by `seconds`.
    pub fn step_clock(&self, host: usize, seconds: i64) {
        self.trace.record(format!("the clock of {} steps by {seconds} s", node_id(host)));
        self.hosts.lock()[host].clock_skew_ns += seconds * 1_000_000_000;
    }

    /// Returns a host's wall clock.
    pub fn clock(self: &Arc<Self>, host: usize) -> Clock {
        let world = Arc::clone(self);
        Clock::new(move || world.now(host).into())
    }

    /// Returns the directory for the files of a host's manager. It may not exist yet.
    pub fn state_dir(&self, host: usize) -> PathBuf {
        self.files_dir.join(node_id(host))
    }

    /// Returns whether agent and task faults are injected.
    pub fn faults_enabled(&self) -> bool {
        self.faults_enabled.load(Ordering::Relaxed)
    }

    pub fn set_faults_enabled(&self, faults_enabled: bool) {
        self.faults_enabled.store(faults_enabled, Ordering::Relaxed);
    }

    /// Waits for a manager to fail and returns its host.
    pub async fn next_failed_host(&self) -> usize {
        match self.failed_hosts.1.lock().await.recv().await {
            Some(host) => host,
            // Unreachable: the world owns the sender.
            None => std::future::pending().await,
        }
    }

    /// Returns the manager running on a host.
    pub fn instance(&self, host: usize) -> Option<Instance> {
        self.hosts.lock()[host].instance.clone()
    }

    /// Returns a host's current CPU delay.
    pub fn cpu_delay(&self, host: usize) -> Duration {
        self.hosts.lock()[host].processor.wakeup_delay()
    }

    /// Returns whether this generation of a host is still powered on.
    pub fn is_powered(&self, host: usize, generation: u32) -> bool {
        self.hosts.lock()[host].powered_generation == generation
    }

    /// Returns the hosts with a running manager.
    pub fn running_hosts(&self) -> Vec<usize> {
        let hosts = self.hosts.lock();
        (0..hosts.len()).filter(|host| hosts[*host].instance.is_some()).collect()
    }

    /// Returns the manager that claims leadership of the highest term.
    pub fn leader(&self) -> Option<(usize, Instance)> {
        let mut claims = Vec::new();
        for host in self.running_hosts() {
            let Some(instance) = self.instance(host) else { continue };
            if let Some(status) = instance.replica.status()
                && status.is_leader
            {
                claims.push((status.current_term, host, instance));
            }
        }

        let (_, host, instance) =
            claims.into_iter().max_by_key(|(term, host, _)| (*term, *host))?;
        Some((host, instance))
    }

    /// Returns the replica's member entry, or `None` if it has no Raft ID yet.
    pub fn member(&self, host: usize, replica: &Replica) -> Option<Member> {
        let raft_id = replica.raft_id()?;
        Some(Member { raft_id, node_id: IdBuf::new(node_id(host)), addr: addr(host) })
    }

    /// Checks a host's current state against the invariants.
    pub fn observe(&self, host: usize) {
        let mut hosts = self.hosts.lock();
        let Host { instance: Some(instance), observed, .. } = &mut hosts[host] else { return };
        let Some(status) = instance.replica.status() else { return };
        let view = instance.replica.store().view();

        let restarted = observed.generation != instance.generation;
        if !restarted && observed.status == status && observed.version == view.version() {
            return;
        }
        if restarted {
            *observed =
                ObservedState { generation: instance.generation, ..ObservedState::default() };
        }

        self.external.lock().observe(&view);
        if self.settings.manager_controllers {
            self.record_controller_runs(&instance.controller_statuses);
        }

        let first_new = refresh_log(observed, &instance.replica);
        let store_digest =
            (restarted || observed.version != view.version()).then(|| state_digest(&view));

        let obs = Observation {
            host,
            previous: observed,
            status: &status,
            new_entries: &observed.log[first_new..],
            view: &view,
            store_digest,
        };
        let outcome = self.invariants.lock().check(&obs);

        if restarted
            || observed.status.is_leader != status.is_leader
            || observed.status.voters != status.voters
        {
            self.trace.record(format!("{} {status:?}", node_id(host)));
        }

        observed.status = status;
        observed.version = view.version();
        drop(hosts);

        if let Err(reason) = outcome {
            self.report_violation(reason);
        }
    }

    fn record_controller_runs(&self, statuses: &Statuses) {
        let mut has_run = self.controller_has_run.lock();
        for status in statuses.list() {
            *has_run.entry(status.name).or_default() |= status.runs > 0 || status.running > 0;
        }
    }

    /// Checks an RPC against the invariants.
    pub fn observe_rpc(&self, rpc: &swarm_raft_store::simulation::RpcSummary) {
        if let Err(reason) = self.invariants.lock().observe_rpc(rpc) {
            self.report_violation(reason);
        }
    }

    /// Records an invariant violation and aborts the run.
    pub fn report_violation(&self, reason: String) {
        self.trace.record(format!("VIOLATION {reason}"));
        self.violation.lock().get_or_insert(reason);
        self.aborted.cancel();
    }

    /// Returns the first violation, if any.
    pub fn violation(&self) -> Option<String> {
        self.violation.lock().clone()
    }

    /// Returns the index, store version and store digest of each running host.
    pub fn store_states(&self) -> Vec<(usize, u64, u64)> {
        let mut states = Vec::new();
        for host in self.running_hosts() {
            let Some(instance) = self.instance(host) else { continue };
            let view = instance.replica.store().view();
            states.push((host, view.version(), state_digest(&view)));
        }
        states
    }
}

/// Updates the observed log and returns the offset of the first new entry.
fn refresh_log(observed: &mut ObservedState, replica: &Replica) -> usize {
    let first_index = replica.entries_from(0).first().map_or(u64::MAX, |entry| entry.index);
    if let Some(last) = observed.log.last().copied() {
        let newer = replica.entries_from(last.index);
        if newer.first() == Some(&last) {
            let old_len = observed.log.len();
            observed.log.extend_from_slice(&newer[1..]);
            let purged = observed.log.iter().take_while(|entry| entry.index < first_index).count();
            observed.log.drain(..purged);
            return old_len.saturating_sub(purged);
        }
    }

    observed.log = replica.entries_from(0);
    0
}
