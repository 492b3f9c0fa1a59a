//! Operations on a single lab. Mutating operations lock the lab, so multiple processes can use it
//! concurrently.

use std::fs::File;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::time::Duration;

use ipnet::Ipv4Net;
use nix::sys::signal::Signal;

use crate::cgroup;
use crate::daemon;
use crate::error::LabError;
use crate::fault::{Fault, FaultKind, disk};
use crate::host;
use crate::layout::Layout;
use crate::lock::{self, LockGuard};
use crate::mounts;
use crate::network;
use crate::progress::{ProgressCallback, ProgressEvent};
use crate::record::{HostRecord, LabRecord};
use crate::removal;
use crate::status::{HostState, HostStatus};
use crate::subnet;
use crate::tool::spawn_error;

/// Handle to a lab. Holds no open files.
#[derive(Debug, Clone)]
pub struct Lab {
    pub(crate) layout: Layout,
    pub(crate) record: LabRecord,
}

impl Lab {
    pub(crate) fn new(layout: Layout, record: LabRecord) -> Self {
        Self { layout, record }
    }

    /// Returns the lab name.
    pub fn name(&self) -> &str {
        &self.record.name
    }

    /// Returns the directory that contains the lab's files.
    pub fn dir(&self) -> &Path {
        &self.layout.dir
    }

    /// Returns the subnet shared by all hosts.
    pub fn subnet(&self) -> Ipv4Net {
        self.record.subnet
    }

    /// Returns the machine's address on the lab subnet, which is reachable from the hosts.
    pub fn machine_address(&self) -> Ipv4Addr {
        subnet::machine_address(&self.record.subnet)
    }

    /// Returns the machine's IPv6 address, which it has if any host has one.
    pub fn machine_ipv6_address(&self) -> Ipv6Addr {
        subnet::to_ipv6(self.machine_address())
    }

    /// Returns the address at which the machine reaches a host, even behind a router.
    pub fn address(&self, host: &str) -> Result<IpAddr, LabError> {
        Ok(self.record.lab_address(self.record.host(host)?))
    }

    /// Returns the source address that hosts at other sites see.
    pub fn public_address(&self, host: &str) -> Result<IpAddr, LabError> {
        Ok(self.record.public_address(self.record.host(host)?))
    }

    /// Returns the address of a host's interface.
    pub fn local_address(&self, host: &str) -> Result<IpAddr, LabError> {
        Ok(self.record.local_address(self.record.host(host)?))
    }

    /// Returns a host's IPv6 address, if it has one.
    pub fn ipv6_address(&self, host: &str) -> Result<Option<Ipv6Addr>, LabError> {
        Ok(self.record.ipv6_address(self.record.host(host)?))
    }

    /// Returns the path to a host's configuration file, which is initially empty.
    pub fn config_path(&self, host: &str) -> Result<PathBuf, LabError> {
        Ok(self.layout.config_path(&self.record.host(host)?.name))
    }

    /// Returns the configured hosts in creation order.
    pub fn hosts(&self) -> &[HostRecord] {
        &self.record.hosts
    }

    /// Returns the current status of all hosts.
    pub fn status(&self) -> Result<Vec<HostStatus>, LabError> {
        let connected = if mounts::is_pinned_namespace(&self.layout.bridge_pin()) {
            network::connected_hosts(&self.layout)?
        } else {
            Default::default()
        };

        let clone =
            self.record.clone_host.iter().filter(|host| host::is_up(&self.layout, &host.name));
        let statuses = self.record.hosts.iter().chain(clone).map(|host| HostStatus {
            host: host.clone(),
            address: self.record.lab_address(host),
            state: self.host_state(&host.name),
            is_link_down: !connected.contains(&host.name),
        });
        Ok(statuses.collect())
    }

    fn host_state(&self, host: &str) -> HostState {
        match daemon::running_pid(&self.layout, host) {
            Some(pid) => HostState::Running(pid),
            None if host::is_up(&self.layout, host) => HostState::Stopped,
            None => HostState::Down,
        }
    }

    /// Returns the path to a host's control socket, as accessible from the machine.
    pub fn socket_path(&self, host: &str) -> Result<PathBuf, LabError> {
        Ok(self.layout.socket_path(&self.record.host(host)?.name))
    }

    /// Returns the `SWARM_HOST` value (`unix:///…`) for a host.
    pub fn socket_url(&self, host: &str) -> Result<String, LabError> {
        Ok(format!("unix://{}", self.socket_path(host)?.display()))
    }

    /// Returns the path to a host's Engine API socket, as accessible from the machine.
    pub fn docker_socket_path(&self, host: &str) -> Result<PathBuf, LabError> {
        Ok(self.layout.docker_socket_path(&self.record.host(host)?.name))
    }

    /// Returns the parent cgroup of a host's containers.
    pub fn host_cgroup(&self, host: &str) -> String {
        self.layout.host_cgroup(host)
    }

    /// Returns the path to a host's daemon log.
    pub fn log_path(&self, host: &str) -> Result<PathBuf, LabError> {
        Ok(self.layout.log_path(&self.record.host(host)?.name))
    }

    /// Acquires the lock that serializes cluster setup (`init` and `join`). Does not block other
    /// lab operations.
    pub fn lock_cluster_setup(
        &self,
        progress: ProgressCallback<'_>,
    ) -> Result<LockGuard, LabError> {
        let path = self.layout.dir.join("init.lock");
        File::create(&path).map_err(LabError::with_path("create", &path))?;

        let guard = lock::acquire(&path, || {
            progress(ProgressEvent::Waiting { lab: self.record.name.clone() });
        })?;
        guard.ok_or_else(|| self.not_found())
    }

    /// Creates missing hosts and starts stopped daemons, for example after a reboot.
    pub fn up(&self, progress: ProgressCallback<'_>) -> Result<(), LabError> {
        let _guard = self.lock(progress)?;
        self.create_missing(progress)
    }

    /// Like [`Lab::up`], but the caller must already hold the lab lock.
    pub(crate) fn create_missing(&self, progress: ProgressCallback<'_>) -> Result<(), LabError> {
        daemon::validate(&self.record, &self.layout)?;

        create_network(&self.layout, &self.record)?;
        progress(ProgressEvent::NetworkUp {
            subnet: self.record.subnet.to_string(),
            machine: self.machine_address().to_string(),
        });

        for host in &self.record.hosts {
            self.create_host(host)?;
            progress(ProgressEvent::HostUp {
                host: host.name.clone(),
                address: self.record.lab_address(host).to_string(),
            });
        }

        network::wait_forwarding(&self.layout)?;
        network::reserve_neighbors(&self.layout, &self.record)?;
        self.refresh_link_faults()?;
        crate::reboot::start_helper(&self.layout, &self.record)?;

        for host in &self.record.hosts {
            let pid = self.start_locked(host)?;
            progress(ProgressEvent::DaemonStarted { host: host.name.clone(), pid });
        }
        Ok(())
    }

    /// Creates a host if it is down, and starts its daemon if it is stopped.
    pub(crate) fn boot(&self, host: &str) -> Result<(), LabError> {
        let host = self.record.host(host)?;
        let _guard = self.lock(&|_| ())?;

        self.create_host(host)?;
        network::wait_forwarding(&self.layout)?;
        self.start_locked(host).map(drop)
    }

    /// Creates and connects the namespaces of a host that is down. The caller must hold the lab
    /// lock.
    fn create_host(&self, host: &HostRecord) -> Result<(), LabError> {
        self.create_disk(host)?;
        if host::is_up(&self.layout, &host.name) {
            return Ok(());
        }

        host::create(&self.layout, &host.name)?;
        network::interface::connect(&self.layout, &self.record, host)?;
        host::mark_ready(&self.layout, &host.name)
    }

    /// Creates a host's files, and mounts its disk if it is separate.
    pub(crate) fn create_disk(&self, host: &HostRecord) -> Result<(), LabError> {
        host::write_files(&self.layout, host, &self.record)?;
        match self.record.disk_size_mib {
            Some(size_mib) => disk::mount(&self.layout, &host.name, size_mib),
            None => Ok(()),
        }
    }

    /// Starts the daemon unless it is running, and returns its PID. The caller must hold the lab
    /// lock.
    fn start_locked(&self, host: &HostRecord) -> Result<i32, LabError> {
        match daemon::running_pid(&self.layout, &host.name) {
            Some(pid) => Ok(pid),
            None => daemon::start(&self.layout, &self.record, host),
        }
    }

    /// Starts a host's daemon if it is not running, and returns its PID. The daemon has bound its
    /// control socket or exited by then, so a client that connects next waits for the startup.
    pub fn start(&self, host: &str) -> Result<i32, LabError> {
        let pid = self.spawn(host)?;
        daemon::wait_bound(&self.layout, &self.record.host(host)?.name)?;
        Ok(pid)
    }

    fn spawn(&self, host: &str) -> Result<i32, LabError> {
        let (record, _guard) = self.lock_host(host)?;
        self.start_locked(record)
    }

    /// Sends SIGTERM to a host's daemon and waits for it to exit. Containers keep running.
    pub fn stop(&self, host: &str) -> Result<(), LabError> {
        let (record, _guard) = self.lock_host(host)?;
        daemon::terminate(&self.layout, &record.name, Signal::SIGTERM)
    }

    /// Sends SIGKILL to a host's daemon. Other processes on the host are not affected.
    pub fn kill(&self, host: &str) -> Result<(), LabError> {
        let (record, _guard) = self.lock_host(host)?;
        daemon::terminate(&self.layout, &record.name, Signal::SIGKILL)
    }

    /// Cuts a host's power: disables its link, kills its processes, and removes its namespaces,
    /// cgroups and runtime directory. Writes in the machine's page cache are not lost. [`Lab::up`]
    /// boots the host again.
    pub fn power_off(&self, host: &str) -> Result<(), LabError> {
        let (record, _guard) = self.lock_host(host)?;

        network::set_link_up(&self.layout, &record.name, false)?;
        host::cleanup(&self.layout, &record.name)?;

        let failures = cgroup::remove(&self.layout.host_cgroup(&record.name));
        if !failures.is_empty() {
            return Err(LabError::PartialRemoval { lab: self.record.name.clone(), failures });
        }

        removal::remove_dir(&self.layout.run_dir(&record.name))
    }

    /// Waits until a host's daemon accepts connections on its control socket.
    pub fn wait_ready(&self, host: &str, timeout: Duration) -> Result<(), LabError> {
        daemon::wait_ready(&self.layout, &self.record.host(host)?.name, timeout)
    }

    /// Assigns a new address in the lab subnet to a host, without restarting its daemon. If the
    /// host is behind a router, the router gets the address and forgets its connections.
    pub fn set_address(&mut self, host: &str, address: Ipv4Addr) -> Result<(), LabError> {
        let net = self.record.subnet;
        let valid_range = subnet::host_range(&net);
        let owner = self.record.hosts.iter().find(|other| other.address == address);
        if let Some(owner) = owner {
            let message = format!("address {address} is already in use by host {}", owner.name);
            return Err(LabError::Invalid(message));
        }
        if !valid_range.contains(&address) {
            let message = format!(
                "invalid host address {address}: expected {} to {}",
                valid_range.start(),
                valid_range.end()
            );
            return Err(LabError::Invalid(message));
        }

        self.change_addresses(host, |entry| entry.address = address)
    }

    /// Assigns an unused public address to a host, like [`Lab::set_address`], and returns it.
    pub fn renumber(&mut self, host: &str) -> Result<IpAddr, LabError> {
        let owner = self.record.address_owner(self.record.host(host)?).clone();
        let valid_range = subnet::host_range(&self.record.subnet);
        let candidates = self.record.subnet.hosts().filter(|address| valid_range.contains(address));
        let used: Vec<Ipv4Addr> = self.hosts().iter().map(|host| host.address).collect();

        self.set_address(&owner.name, next_unused(candidates, &used, owner.address)?)?;
        self.public_address(host)
    }

    /// Assigns an unused private address to a host behind a router, and returns it.
    pub fn renumber_private(&mut self, host: &str) -> Result<IpAddr, LabError> {
        let entry = self.record.host(host)?;
        let (Some(index), Some(current)) = (self.record.router_of(entry), entry.private_address)
        else {
            return Err(LabError::Invalid(format!("host {host} has no private address")));
        };

        let candidates = subnet::private_addresses(self.record.private_subnet(index));
        let used: Vec<_> = self.hosts().iter().filter_map(|host| host.private_address).collect();
        let address = next_unused(candidates, &used, current)?;

        self.change_addresses(host, |entry| entry.private_address = Some(address))?;
        Ok(address.into())
    }

    /// Changes the record of a host, and applies the result to the host and its router.
    fn change_addresses(
        &mut self,
        host: &str,
        change: impl Fn(&mut HostRecord),
    ) -> Result<(), LabError> {
        let (_, _guard) = self.lock_host(host)?;

        let mut record = self.record.clone();
        record.hosts.iter_mut().filter(|entry| entry.name == host).for_each(change);

        network::interface::readdress(&self.layout, &self.record, &record, host)?;
        if let Some(index) = record.router_of(record.host(host)?) {
            network::router::create(&self.layout, &record, index)?;
        }
        record.save(&self.layout.dir)?;
        self.record = record;

        // Every host lists the address in its `/etc/hosts`.
        for host in &self.record.hosts {
            host::write_files(&self.layout, host, &self.record)?;
        }
        self.refresh_link_faults()
    }

    /// Disables a host's network link. The control socket remains accessible.
    pub fn disconnect(&self, host: &str) -> Result<(), LabError> {
        let (record, _guard) = self.lock_host(host)?;
        network::set_link_up(&self.layout, &record.name, false)
    }

    /// Re-enables a host's network link. Does not remove partitions.
    pub fn reconnect(&self, host: &str) -> Result<(), LabError> {
        let (record, _guard) = self.lock_host(host)?;
        network::set_link_up(&self.layout, &record.name, true)?;
        network::wait_forwarding(&self.layout)
    }

    /// Partitions the network so that hosts can only reach members of the same group. Unlisted
    /// hosts form an additional group. Replaces any existing partition. All hosts remain reachable
    /// from the machine.
    pub fn partition(&self, groups: &[Vec<String>]) -> Result<(), LabError> {
        let mut groups = self.with_unlisted_group(groups)?;
        drop(self.lock_network()?);
        self.heal(|fault| fault.kind == FaultKind::Partition)?;

        // Separating each of the other groups from all hosts also isolates the last one.
        groups.pop();
        for hosts in groups {
            self.inject(&Fault { kind: FaultKind::Partition, hosts })?;
        }
        Ok(())
    }

    /// Validates the groups of a partition and adds a group for all unlisted hosts.
    fn with_unlisted_group(&self, groups: &[Vec<String>]) -> Result<Vec<Vec<String>>, LabError> {
        let mut listed: Vec<&str> = Vec::new();
        for name in groups.iter().flatten() {
            let host = self.record.host(name)?.name.as_str();
            if listed.contains(&host) {
                return Err(LabError::Invalid(format!(
                    "host {host} is listed more than once in the partition"
                )));
            }
            listed.push(host);
        }

        let names = self.record.hosts.iter().map(|host| host.name.clone());
        let unlisted: Vec<String> = names.filter(|name| !listed.contains(&name.as_str())).collect();
        let mut groups = groups.to_vec();
        groups.push(unlisted);
        groups.retain(|group| !group.is_empty());

        if groups.len() < 2 {
            return Err(LabError::Invalid(
                "a partition requires at least two groups of hosts".into(),
            ));
        }
        Ok(groups)
    }

    /// Heals all faults and re-enables all links.
    pub fn heal_all(&self) -> Result<(), LabError> {
        self.heal(|_| true)?;

        let _guard = self.lock_network()?;
        for host in &self.record.hosts {
            network::set_link_up(&self.layout, &host.name, true)?;
        }
        network::wait_forwarding(&self.layout)
    }

    /// Returns a command that runs `executable` on a host. The caller configures arguments and I/O.
    pub fn command(&self, host: &str, executable: &str) -> Result<Command, LabError> {
        let host = self.record.host(host)?;
        self.require_up(host)?;

        let mut command = host::nsenter_command(&self.layout, &host.name);
        command.arg(executable).env("SWARM_HOST", local_socket_url());
        Ok(command)
    }

    /// Runs a command on a host and returns its output and exit status.
    pub fn exec(&self, host: &str, argv: &[&str]) -> Result<Output, LabError> {
        let [executable, arguments @ ..] = argv else {
            return Err(LabError::Invalid("no command specified".into()));
        };

        let mut command = self.command(host, executable)?;
        command.args(arguments).output().map_err(|error| spawn_error(&command, error))
    }

    /// Runs `f` on a new thread in a host's network namespace. Sockets created by `f` belong to
    /// that host.
    pub fn run_in_netns<T: Send>(
        &self,
        host: &str,
        f: impl FnOnce() -> T + Send,
    ) -> Result<T, LabError> {
        let host = self.record.host(host)?;
        self.require_up(host)?;
        host::run_in_netns(&self.layout.namespace_pin(&host.name, "net"), f)
    }

    /// Removes the lab and all of its resources, invalidating this handle.
    pub fn down(&self, progress: ProgressCallback<'_>) -> Result<(), LabError> {
        let _guard = self.lock(progress)?;
        removal::remove(&self.layout, &self.record.name, progress)?;

        // Remove the root directory if this was the last lab; fails otherwise.
        if let Some(root) = self.layout.dir.parent() {
            let _ = std::fs::remove_dir(root);
        }
        Ok(())
    }

    fn lock(&self, progress: ProgressCallback<'_>) -> Result<LockGuard, LabError> {
        lock::lock_lab(&self.layout, &self.record.name, progress)?.ok_or_else(|| self.not_found())
    }

    pub(crate) fn not_found(&self) -> LabError {
        LabError::NoSuchLab(self.record.name.clone())
    }

    /// Locks the lab and checks that `host` is up.
    fn lock_host(&self, host: &str) -> Result<(&HostRecord, LockGuard), LabError> {
        let record = self.record.host(host)?;
        let guard = self.lock(&|_| ())?;
        self.require_up(record)?;
        Ok((record, guard))
    }

    /// Locks the lab and checks that all hosts are up.
    fn lock_network(&self) -> Result<LockGuard, LabError> {
        let guard = self.lock(&|_| ())?;
        for host in &self.record.hosts {
            self.require_up(host)?;
        }
        Ok(guard)
    }

    fn require_up(&self, host: &HostRecord) -> Result<(), LabError> {
        if host::is_up(&self.layout, &host.name) {
            return Ok(());
        }
        Err(LabError::Invalid(format!(
            "host {} in lab {:?} is down: start the lab again",
            host.name, self.record.name
        )))
    }
}

/// Returns the first unused candidate after `current`, wrapping around. Repeated changes therefore
/// do not return to the previous address.
fn next_unused(
    candidates: impl Iterator<Item = Ipv4Addr>,
    used: &[Ipv4Addr],
    current: Ipv4Addr,
) -> Result<Ipv4Addr, LabError> {
    let unused = candidates.filter(|address| !used.contains(address));
    unused
        .min_by_key(|address| (*address < current, *address))
        .ok_or_else(|| LabError::Invalid("the subnet has no unused address".into()))
}

/// Returns the `SWARM_HOST` value for use inside a host.
fn local_socket_url() -> String {
    format!("unix://{}/{}", crate::layout::HOST_RUN_DIR, crate::layout::SOCKET_FILE)
}

/// Creates any missing parts of the lab network. Fails if the subnet now overlaps a route on the
/// machine, because the cluster cannot change its addresses.
pub(crate) fn create_network(layout: &Layout, record: &LabRecord) -> Result<(), LabError> {
    let pins = layout.pin_dir();
    std::fs::create_dir_all(&pins).map_err(LabError::with_path("create", &pins))?;
    mounts::make_private(&pins)?;

    if !mounts::is_pinned_namespace(&layout.bridge_pin()) {
        // A link left by a previous bridge would make the lab's subnet appear to be in use.
        network::remove_machine_link(layout)?;
        let routes = network::routes()?;
        if let Some(other) = routes.iter().find(|net| subnet::overlaps(net, &record.subnet)) {
            return Err(LabError::Invalid(format!(
                "lab {:?} uses subnet {}, which overlaps an existing route on this machine \
                 ({other})",
                record.name, record.subnet
            )));
        }
    }

    network::create(layout, record)
}

#[cfg(test)]
mod tests;
