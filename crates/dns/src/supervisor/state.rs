//! Reconciles the desired zones and tasks with the running `swarmd-dns` processes. All functions
//! are blocking.
//!
//! Container queries are never dropped. The daemon keeps a duplicate of each socket, so if the
//! server dies, queries are buffered until its replacement reads them. After an upgrade, the old
//! server keeps serving a task until all of the task's zones are loaded; the new server then takes
//! over the same sockets.

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use swarm_supervisor::{BinaryId, Supervisor};
use tokio::sync::Notify;

use super::DnsProcessConfig;
use super::process::{Process, Sockets, VersionedZone, find_processes};
use crate::protocol::{Ipv6Relay, WorkerSpec};
use crate::{Zone, ZoneChange};

/// Separator between the task ID and the port in a relay name.
pub(super) const PORT_SEPARATOR: char = '/';

/// Result of a health check.
#[derive(Debug, Default)]
pub struct HealthCheck {
    /// Whether the server had exited and was restarted.
    pub restarted: bool,
    /// Tasks that need new sockets, with the affected worker.
    pub needs_sockets: Vec<(String, WorkerSpec)>,
}

/// Desired zones and workers, and the server processes that serve them.
pub(super) struct SupervisorState {
    supervisor: Supervisor,
    /// Directory that contains the control sockets.
    dir: PathBuf,
    /// Identity of the current server binary. A server running this binary replaces servers that
    /// run any other.
    binary_id: BinaryId,
    processes: Vec<Process>,
    /// Zones by network ID.
    zones: HashMap<String, VersionedZone>,
    /// Desired workers by name.
    workers: HashMap<String, Worker>,
    /// Whether a server has already run the current binary. If so, the next start is a restart.
    has_run: bool,
    /// Whether the server was restarted since the last health check.
    restarted: bool,
}

struct Worker {
    spec: WorkerSpec,
    /// `None` if the sockets have not been opened yet or were lost.
    sockets: Option<Sockets>,
    /// Whether the sockets were closed unexpectedly.
    sockets_lost: bool,
}

impl SupervisorState {
    /// Restores the workers from any servers that are already running.
    pub fn open(config: DnsProcessConfig, process_exited: Arc<Notify>) -> io::Result<Self> {
        let DnsProcessConfig { command, dir } = config;
        let supervisor = Supervisor::new(command).on_exit(move || process_exited.notify_one());
        let mut processes = find_processes(&dir, &supervisor)?;

        let mut workers = HashMap::new();
        for process in &mut processes {
            for (id, spec) in process.workers.clone() {
                let sockets = Some(process.sockets(&id)?);
                workers.insert(id, Worker { spec, sockets, sockets_lost: false });
            }
        }

        Ok(Self {
            binary_id: supervisor.binary_id()?,
            supervisor,
            dir,
            processes,
            zones: HashMap::new(),
            workers,
            has_run: false,
            restarted: false,
        })
    }

    pub fn set_zone(&mut self, network: String, zone: Zone) -> io::Result<()> {
        if self.zones.get(&network).is_some_and(|existing| existing.zone == zone) {
            return Ok(());
        }

        let entry = VersionedZone { zone, version: rand::random(), last_change: None };
        self.zones.insert(network, entry);
        self.reconcile()
    }

    /// Updates an existing zone.
    pub fn update_zone(&mut self, network: &str, change: ZoneChange) -> io::Result<()> {
        let Some(entry) = self.zones.get_mut(network) else {
            return Err(io::Error::other("cannot update a zone that has not been created"));
        };

        entry.zone.apply(change.clone());
        let base_version = std::mem::replace(&mut entry.version, rand::random());
        entry.last_change = Some((base_version, change));
        self.reconcile()
    }

    pub fn remove_zone(&mut self, network: &str) -> io::Result<()> {
        self.zones.remove(network);
        for process in &mut self.processes {
            if process.zone_versions.contains_key(network) {
                process.remove_zone(network)?;
            }
        }
        Ok(())
    }

    /// Returns the networks that have a zone, including zones created by a previous daemon.
    pub fn networks(&self) -> Vec<String> {
        let inherited = self.processes.iter().flat_map(|process| process.zone_versions.keys());
        self.zones.keys().chain(inherited).cloned().collect()
    }

    pub fn ipv6_relays(&self) -> Vec<Ipv6Relay> {
        let mut relays = Vec::new();
        for worker in self.workers.values() {
            if let WorkerSpec::Ipv6Relay(relay) = &worker.spec {
                relays.push(*relay);
            }
        }
        relays
    }

    /// Creates or reconfigures a worker. Returns whether it already has sockets.
    pub fn start_worker(&mut self, name: String, spec: WorkerSpec) -> io::Result<bool> {
        let sockets = self.workers.remove(&name).and_then(|worker| worker.sockets);
        let has_sockets = sockets.is_some();
        self.workers.insert(name, Worker { spec, sockets, sockets_lost: false });

        self.reconcile()?;
        Ok(has_sockets)
    }

    pub fn update_worker(&mut self, name: &str, spec: WorkerSpec) -> io::Result<()> {
        let Some(worker) = self.workers.get_mut(name) else { return Ok(()) };
        worker.spec = spec;
        self.reconcile()
    }

    pub fn set_sockets(&mut self, name: &str, sockets: Sockets) -> io::Result<()> {
        // The worker may have been removed concurrently.
        let Some(worker) = self.workers.get_mut(name) else { return Ok(()) };
        worker.sockets = Some(sockets);
        worker.sockets_lost = false;
        self.reconcile()
    }

    pub fn remove_task(&mut self, id: &str) -> io::Result<()> {
        let old_len = self.workers.len();
        self.workers.retain(|name, _| name != id && task_id(name) != id);
        if self.workers.len() == old_len { Ok(()) } else { self.reconcile() }
    }

    /// Returns the total query count of all running servers.
    pub fn query_count(&mut self) -> io::Result<u64> {
        self.processes.iter_mut().map(Process::query_count).sum()
    }

    /// Returns the names that containers have recently looked up in vain, by task.
    pub fn unknown_names(&mut self) -> io::Result<BTreeMap<String, Vec<String>>> {
        // During an upgrade, one of the servers may not know the request.
        let [process] = self.processes.as_mut_slice() else { return Ok(BTreeMap::new()) };
        process.unknown_names()
    }

    /// Verifies that all servers are connected and up to date.
    pub fn check_health(&mut self) -> io::Result<HealthCheck> {
        if !self.processes.iter_mut().all(Process::is_connected) {
            self.rediscover()?;
        }
        self.reconcile()?;

        let mut needs_sockets = Vec::new();
        for (name, worker) in &self.workers {
            if worker.sockets_lost {
                needs_sockets.push((task_id(name).to_owned(), worker.spec.clone()));
            }
        }
        Ok(HealthCheck { restarted: std::mem::take(&mut self.restarted), needs_sockets })
    }

    /// Rediscovers the running servers and reloads their state. If a server has dropped a worker,
    /// the worker's sockets are marked as lost.
    fn rediscover(&mut self) -> io::Result<()> {
        // After a failure, a slow server must remain known, or a second one would be started.
        let found = find_processes(&self.dir, &self.supervisor)?;
        let previous = std::mem::replace(&mut self.processes, found);

        for old in &previous {
            // If a server has died, its workers' sockets are intact and go to its replacement.
            let Some(new) =
                self.processes.iter().find(|new| new.socket_path() == old.socket_path())
            else {
                continue;
            };

            // A running server drops a worker only if the worker has failed.
            for name in old.workers.keys() {
                if !new.workers.contains_key(name)
                    && let Some(worker) = self.workers.get_mut(name)
                {
                    worker.sockets = None;
                    worker.sockets_lost = true;
                }
            }
        }
        Ok(())
    }

    /// Sends any missing state to the servers.
    fn reconcile(&mut self) -> io::Result<()> {
        if self.push_state().is_ok() {
            return Ok(());
        }

        // A server may have died. Rediscover and send the full state to its replacement.
        self.rediscover()?;
        self.push_state()
    }

    /// Updates the current server, then stops outdated servers that have no workers left.
    fn push_state(&mut self) -> io::Result<()> {
        if self.workers.is_empty() && self.processes.is_empty() {
            return Ok(());
        }

        // Take the current server out of the list, so that the list holds only the other servers.
        let index = self.ensure_current_process()?;
        let mut current = self.processes.swap_remove(index);
        let result = self.push_state_to(&mut current);
        self.processes.push(current);
        result?;

        for process in std::mem::take(&mut self.processes) {
            if process.binary_id != self.binary_id && process.workers.is_empty() {
                process.stop_gracefully();
            } else {
                self.processes.push(process);
            }
        }
        Ok(())
    }

    /// Returns the index of the server running the current binary, starting it if necessary.
    fn ensure_current_process(&mut self) -> io::Result<usize> {
        let index = self.processes.iter().position(|process| process.binary_id == self.binary_id);
        if let Some(index) = index {
            self.has_run = true;
            return Ok(index);
        }

        let process = Process::start(&self.dir, &mut self.supervisor)?;
        // The binary may have been replaced since the daemon started.
        self.binary_id = process.binary_id;
        if self.has_run {
            self.restarted = true;
        }
        self.has_run = true;

        self.processes.push(process);
        Ok(self.processes.len() - 1)
    }

    /// Sends the zones and workers to `current`, takes over workers from outdated servers, and
    /// stops workers that are no longer needed.
    fn push_state_to(&mut self, current: &mut Process) -> io::Result<()> {
        for (network, entry) in &mut self.zones {
            if current.zone_versions.get(network) != Some(&entry.version) {
                current.set_zone(network, entry)?;
            }
            entry.last_change = None;
        }

        for (name, worker) in &self.workers {
            let Some(sockets) = &worker.sockets else { continue };
            let old_server =
                self.processes.iter_mut().find(|other| other.workers.contains_key(name));

            // After an upgrade, the new server has no zones until the daemon has sent them again.
            // If it took over earlier, it could not resolve names that the old server still knows.
            let is_up_to_date = current.workers.get(name) == Some(&worker.spec);
            if !is_up_to_date && (old_server.is_none() || worker.has_all_zones(&self.zones)) {
                current.start_worker(name, &worker.spec, sockets)?;
            }

            if let Some(old_server) = old_server
                && current.workers.contains_key(name)
            {
                old_server.stop_worker(name, false)?;
            }
        }

        for process in self.processes.iter_mut().chain([current]) {
            let stale: Vec<String> = process
                .workers
                .keys()
                .filter(|name| !self.workers.contains_key(*name))
                .cloned()
                .collect();
            for name in stale {
                process.stop_worker(&name, true)?;
            }
        }
        Ok(())
    }
}

impl Worker {
    /// Returns whether `zones` covers all networks that the worker resolves names in.
    fn has_all_zones(&self, zones: &HashMap<String, VersionedZone>) -> bool {
        match &self.spec {
            WorkerSpec::Resolver(scope) => scope.networks.iter().all(|id| zones.contains_key(id)),
            WorkerSpec::Relay(_) | WorkerSpec::Ipv6Relay(_) => true,
        }
    }
}

/// Returns the ID of the task that a worker belongs to.
fn task_id(worker_name: &str) -> &str {
    match worker_name.split_once(PORT_SEPARATOR) {
        Some((task, _port)) => task,
        None => worker_name,
    }
}
