//! Starts a container: it gets addresses, a network namespace, names and ports of the host, and then runs.

use std::collections::HashSet;
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::time::Instant;

use swarm_engine::{
    ContainerState, NetworkMode as EngineNetwork, Phase, SecretEnv, SecretFile, Sharing,
    Surroundings,
};
use swarm_overlay_net::{Attachment, HostPort, NetError};
use tokio::sync::oneshot;

use crate::containers::Containers;
use crate::error::{ContainersError, Result};
use crate::links::Linked;
use crate::network::Network;
use crate::settings::{Endpoint, Failure, NetworkMode, PortRange, Settings};

/// The address that stands for the host in a container's hosts file.
const HOST_GATEWAY: &str = "host-gateway";
/// The exit code of a container that did not start, unless its command was the reason. Docker has the same.
const NOT_STARTED: i32 = 128;

impl Containers {
    /// Starts a container on somebody's request.
    pub async fn start(&self, reference: &str) -> Result<()> {
        let id = self.own(reference)?.id;
        let run = self.run(&id);
        let _changing = run.changing.lock().await;
        self.call_off_restart(&id);
        self.start_held(&id).await
    }

    /// Does the same with files and variables that are in memory only, and only for this run.
    pub async fn start_with(
        &self,
        reference: &str,
        files: Vec<SecretFile>,
        env: SecretEnv,
    ) -> Result<()> {
        let run = self.run(&self.own(reference)?.id);
        run.state.lock().files = files;
        run.state.lock().secret_env = env;
        self.start(reference).await
    }

    /// Like [`Containers::start`]. The caller holds the container's lock, as for all below.
    pub(crate) async fn start_held(&self, id: &str) -> Result<()> {
        let renew = |settings: &mut Settings| {
            (settings.restarts, settings.was_stopped) = (0, false);
        };
        let started = self.begin(id, renew).await;
        if started.is_ok() {
            self.run(id).state.lock().pause = None;
        }
        let is_left = |container: ContainerState| {
            container.phase != Phase::Running && Settings::of(&container).remove_at_end
        };
        if started.is_err() && self.own(id).is_ok_and(is_left) {
            self.discard(id).await;
        }
        started
    }

    /// Starts a container that does not run, after a change of its settings.
    pub(crate) async fn begin(&self, id: &str, change: impl FnOnce(&mut Settings)) -> Result<()> {
        let container = self.own(id)?;
        if container.phase == Phase::Running {
            let text = format!("container {} is already running", container.name);
            return Err(ContainersError::WrongState(text));
        }
        // It may be started so soon after its end that nothing has followed yet.
        let mut settings = self.free_as(&container, &Settings::of(&container)).await;
        change(&mut settings);
        settings.failure = None;
        let begun = self.begin_with(&container, &mut settings).await;
        if let Err(error) = &begun {
            let mut settings = self.free_as(&container, &settings).await;
            let (code, message) = (error.exit_code().unwrap_or(NOT_STARTED), error.to_string());
            settings.failure = Some(Failure { code, message });
            self.note_settings(id, &settings).await;
        }
        begun
    }

    async fn begin_with(&self, container: &ContainerState, settings: &mut Settings) -> Result<()> {
        let id = &container.id;
        settings.has_begun = true;
        for endpoint in &mut settings.endpoints {
            // A network may be made after the containers that name it.
            if let Ok(network) = self.network(&endpoint.network) {
                (endpoint.network, endpoint.cluster) = (network.id, None);
            }
        }
        let network = self.reserve_network(container, settings).await?;
        self.inner.host_names.refresh().await;
        let pid = match &settings.pid {
            None => container.spec().pid.clone(),
            Some(other) => Sharing::Other(self.process_of(other, "pid")?),
        };
        let linked = self.linked(&container.name, settings).await?;
        let secret_env = std::mem::take(&mut self.run(id).state.lock().secret_env);
        let mut surroundings = Surroundings {
            hostname: None,
            address: settings.endpoints.iter().find_map(|e| e.address).map(IpAddr::V4),
            hosts: self.hosts(settings, &linked).await?,
            env: linked.iter().flat_map(|other| other.environment(&container.name)).collect(),
            resolv_conf: self.resolv_conf(settings, &network),
            network,
            pid,
            ipc: container.spec().ipc.clone(),
            files: std::mem::take(&mut self.run(id).state.lock().files),
            secret_env,
            kept: Some(settings.to_value()),
        };
        if let NetworkMode::Container(other) = &settings.network {
            // With its network, it has the names that belong to it.
            let other = self.inner.engine.inspect(other)?;
            surroundings.hostname = Some(other.plan().hostname.clone());
            surroundings.address = other.spec().address;
            surroundings.hosts.clone_from(&other.spec().hosts);
            surroundings.resolv_conf.clone_from(&other.spec().resolv_conf);
        }
        let engine = &self.inner.engine;
        let (tell, told) = oneshot::channel();
        let connect = async {
            let connected = self.connect_new(container, settings).await;
            // The set-up may have failed before.
            let _ = tell.send(connected.is_ok());
            connected
        };
        let connected = async { told.await.unwrap_or(false) };
        let (connected, set_up) =
            tokio::join!(connect, engine.set_up_in(id, surroundings, connected));
        connected?;
        set_up?;
        // It is known only now which ports it has got.
        self.note_settings(id, settings).await;
        engine.start(id).await?;
        self.run(id).state.lock().began = Some(Instant::now());
        Ok(())
    }

    /// Gives the container addresses, and says where its network will be, which [`Containers::connect_new`] makes.
    async fn reserve_network(
        &self,
        container: &ContainerState,
        settings: &mut Settings,
    ) -> Result<EngineNetwork> {
        match &settings.network {
            NetworkMode::Own => {
                let net = self.net().await?;
                for network in self.networks_of(settings).values() {
                    net.apply(network.table()).await?;
                }
                self.assign_addresses(&container.id, settings)?;
                self.join_cluster(container, settings).await?;
            }
            // A namespace of its own has 127.0.0.1 at least.
            NetworkMode::None => {}
            NetworkMode::Host => return Ok(EngineNetwork::Host),
            NetworkMode::Container(other) => return self.network_of(other),
        }
        let file = self.net().await?.sandbox_file(&Self::sandbox(&container.id));
        Ok(EngineNetwork::Namespace(file))
    }

    /// Makes the network of a container that has one of its own, while the container is set up.
    async fn connect_new(&self, container: &ContainerState, settings: &mut Settings) -> Result<()> {
        let (net, sandbox) = match settings.network {
            NetworkMode::Own | NetworkMode::None => {
                (self.net().await?, Self::sandbox(&container.id))
            }
            NetworkMode::Host | NetworkMode::Container(_) => return Ok(()),
        };
        if settings.network == NetworkMode::None {
            net.create_sandbox(&sandbox, Vec::new(), Vec::new()).await?;
            return Ok(());
        }
        let ports = self.wanted_ports(container, settings).await;
        let mut first_free = ports.iter().map(|port| port.published.0).collect::<Vec<_>>();
        let made = loop {
            let host_ports = ports.iter().zip(&first_free).map(|(port, published)| HostPort {
                host_ip: port.host_ip,
                published: *published,
                target: port.target,
                protocol: port.protocol,
            });
            let made =
                net.create_sandbox(&sandbox, attachments(settings), host_ports.collect()).await;
            let Err(NetError::PortTaken { port, holder, .. }) = &made else { break made? };
            // The next port of a range may be free.
            let ranges = ports.iter().zip(&mut first_free);
            let range =
                ranges.into_iter().find(|(range, at)| *at == port && **at < range.published.1);
            match range {
                Some((_, at)) => *at += 1,
                None => {
                    return Err(ContainersError::PortTaken { port: *port, holder: holder.clone() });
                }
            }
        };
        settings.bound = made.host_ports;
        self.publish_names(settings).await?;
        self.serve_names(&container.id, settings).await
    }

    /// Gives the container an address in each of its networks, which it has until it is released.
    pub(crate) fn assign_addresses(&self, id: &str, settings: &mut Settings) -> Result<()> {
        self.check_addresses(settings)?;
        let networks = self.networks_of(settings);
        for endpoint in &settings.endpoints {
            networks
                .get(&endpoint.network)
                .map_or(Ok(()), |n| self.check_fixed6(id, n, endpoint))?;
        }
        let mut all = self.inner.addresses.lock();
        for endpoint in &mut settings.endpoints {
            let Some(network) = networks.get(&endpoint.network) else { continue };
            let taken = all.entry(network.id.clone()).or_default();
            let is_taken = |address: Ipv4Addr| taken.get(&address).is_some_and(|user| user != id);
            let present = endpoint
                .address
                .filter(|address| taken.get(address).is_some_and(|user| user == id));
            endpoint.address = match endpoint.fixed.or(present) {
                Some(fixed) if is_taken(fixed) => {
                    return Err(ContainersError::Invalid("Address already in use".to_owned()));
                }
                Some(fixed) => Some(fixed),
                None => network.free_address(is_taken),
            };
            let Some(address) = endpoint.address else {
                let text = format!("no available IPv4 addresses in network {}", network.name);
                return Err(ContainersError::Invalid(text));
            };
            taken.insert(address, id.to_owned());
        }
        Ok(())
    }

    /// Fails if the container is always to have an address that it cannot have. A network may be made after it.
    pub(crate) fn check_addresses(&self, settings: &Settings) -> Result<()> {
        for endpoint in &settings.endpoints {
            if let (Some(fixed), Ok(network)) = (endpoint.fixed, self.network(&endpoint.network)) {
                network.check_fixed(fixed)?;
            }
        }
        Ok(())
    }

    /// Fails if the IPv6 address that the container is always to have is not to be had.
    fn check_fixed6(&self, id: &str, network: &Network, endpoint: &Endpoint) -> Result<()> {
        let Some(fixed) = endpoint.fixed6 else { return Ok(()) };
        let invalid = |text: String| Err(ContainersError::Invalid(text));
        if !network.subnet6.is_some_and(|subnet| subnet.contains(&fixed)) {
            let name = &network.name;
            return invalid(format!("{fixed} is in no IPv6 subnet of network {name}"));
        }
        let mut others = self.members(&network.id).into_iter().filter(|(other, _)| other.id != id);
        match others.find(|(_, there)| network.address6(there) == Some(fixed)) {
            Some((other, _)) => invalid(format!("address {fixed} is in use by {}", other.name)),
            None => Ok(()),
        }
    }

    /// The ports of the host that are to lead to the container.
    async fn wanted_ports(
        &self,
        container: &ContainerState,
        settings: &Settings,
    ) -> Vec<PortRange> {
        if !self.leads_out(settings) {
            return Vec::new();
        }
        let mut ports = settings.ports.clone();
        if settings.publish_all {
            let mut seen: HashSet<_> =
                ports.iter().map(|p| (p.target, p.protocol.name())).collect();
            for (target, protocol) in self.exposed(container).await {
                if seen.insert((target, protocol.name())) {
                    ports.push(PortRange { host_ip: None, published: (0, 0), target, protocol });
                }
            }
        }
        ports
    }

    /// The network of a container whose namespace another one shares.
    fn network_of(&self, reference: &str) -> Result<EngineNetwork> {
        let other = self.inner.engine.inspect(reference)?;
        if other.phase != Phase::Running {
            let text = format!("cannot join network of a non running container: {}", other.name);
            return Err(ContainersError::WrongState(text));
        }
        match &other.plan().network {
            EngineNetwork::None => Ok(EngineNetwork::Namespace(self.process_of(reference, "net")?)),
            network => Ok(network.clone()),
        }
    }

    /// The file of a namespace of a running container.
    fn process_of(&self, reference: &str, kind: &str) -> Result<PathBuf> {
        let other = self.inner.engine.inspect(reference)?;
        match other.pid.filter(|_| other.phase == Phase::Running) {
            Some(pid) => Ok(format!("/proc/{pid}/ns/{kind}").into()),
            None => {
                let text = format!("container {} is not running", other.name);
                Err(ContainersError::WrongState(text))
            }
        }
    }

    /// Lines of the hosts file: those that were asked for, and other containers by names of the container's own.
    async fn hosts(&self, settings: &Settings, linked: &[Linked]) -> Result<Vec<(IpAddr, String)>> {
        let mut lines = Vec::new();
        for (name, address) in &settings.hosts {
            let address = match address.as_str() {
                HOST_GATEWAY => self.host_address(settings).await?,
                text => text.parse().map_err(|_| {
                    let text = format!("invalid IP address in add-host: \"{text}\"");
                    ContainersError::Invalid(text)
                })?,
            };
            lines.push((address, name.clone()));
        }
        lines.extend(linked.iter().flat_map(Linked::hosts));
        Ok(lines)
    }

    /// The address at which the container reaches the host.
    async fn host_address(&self, settings: &Settings) -> Result<IpAddr> {
        let mut own = self.networks_of(settings).into_values();
        let own = own.find(|network| !network.is_internal).map(|network| network.net_id());
        let mut of_cluster = settings.endpoints.iter().filter_map(|e| e.cluster.as_ref());
        let of_cluster = || of_cluster.find(|network| !network.is_internal).map(|n| n.id.clone());
        match own.or_else(of_cluster) {
            Some(network) => Ok(self.net().await?.host_address(&network).await?.into()),
            None => Ok(Ipv4Addr::LOCALHOST.into()),
        }
    }

    fn resolv_conf(&self, settings: &Settings, network: &EngineNetwork) -> Option<String> {
        let host = self.inner.host_names.known();
        match network {
            EngineNetwork::Namespace(_) if settings.network != NetworkMode::None => {
                Some(host.of_container(&settings.dns).to_string())
            }
            _ if settings.dns == Default::default() => None,
            _ => Some(host.on_host(&settings.dns).to_string()),
        }
    }
}

/// The networks of a container for the data plane.
pub(crate) fn attachments(settings: &Settings) -> Vec<Attachment> {
    let attachment = |endpoint: &Endpoint| {
        let network_id = match &endpoint.cluster {
            Some(network) => network.id.clone(),
            None => format!("{}{}", swarm_overlay_net::NODE_PREFIX, endpoint.network),
        };
        let fixed6 = endpoint.fixed6.map(IpAddr::V6);
        let extra = endpoint.link_local.iter().copied().chain(fixed6).collect();
        let (address, mac) = (IpAddr::V4(endpoint.address?), endpoint.mac);
        Some(Attachment { network_id, address, mac, extra })
    };
    settings.endpoints.iter().filter_map(attachment).collect()
}
