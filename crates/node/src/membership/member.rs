//! A running cluster member: the listener for other nodes, the agent and, on a manager node, the
//! manager.
//!
//! The member applies updates from the managers to its role, the manager list and the root CAs.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use swarm_agent::doctor::Doctor;
use swarm_agent::images::fetch::Fetcher;
use swarm_agent::session_state::SessionState;
use swarm_agent::{Agent, AgentConfig, NodeInfo, PeerService};
use swarm_api::NodeRole;
use swarm_api::id::IdBuf;
use swarm_budget::Pool;
use swarm_ca::{Credentials, Identity};
use swarm_controller::clock::Clock;
use swarm_manager::raft::discovery::AnnounceResult;
use swarm_manager::{Manager, ManagerConfig, ManagerError, Mode, NodeStorage, StoreError};
use swarm_overlay_net::{NodeNet, PortHolder};
use swarm_rpc::manager_discovery_server::ManagerDiscoveryServer;
use swarm_rpc::node_engine_server::NodeEngineServer;
use swarm_rpc::peer_server::PeerServer;
use swarm_rpc::volume_data_server::VolumeDataServer;
use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tonic::service::Routes;

use crate::address::host::{HostAddresses, lookup_all};
use crate::address::listen::{MissingAddress, listen};
use crate::address::node::{own_addr, refresh_settings, secondary_addr};
use crate::docker;
use crate::engine_service::EngineService;
use crate::features::{self, ExternalSystems};
use crate::host::{Host, NO_CLUSTER, STOPPING};
use crate::membership::announce::AnnounceService;
use crate::membership::certificate::CertificateRenewer;
use crate::membership::cleanup::clean_up;
use crate::membership::clock;
use crate::membership::join_alias;
use crate::membership::key_store::NodeKeyStore;
use crate::membership::manager_search;
use crate::membership::managers::KnownManagers;
use crate::membership::public_address;
use crate::server::cluster_port::ClusterPort;
use crate::server::reverse::ReverseConnections;
use crate::server::router::Router;
use crate::sops::SopsProcess;
use crate::state::settings::{RequestedAddresses, Settings};

/// Services available to other nodes even if this node is not a manager.
const PEER_SERVICES: [&str; 7] = [
    "/swarm.v1.Peer/",
    "/swarm.v1.ManagerDiscovery/",
    "/swarm.v1.NodeEngine/",
    "/swarm.v1.NodeMigration/",
    "/swarm.v1.NodeUpgrade/",
    "/swarm.v1.RegistryStorage/",
    "/swarm.v1.VolumeData/",
];
const NOT_A_MANAGER: &str = "This node is not a swarm manager. Worker nodes can't be used to view \
                             or modify cluster state. Please run this command on a manager node or \
                             promote the current node to a manager.";
const CLONE: &str = "this host is a copy of another node: \
                     run 'swarmctl cluster leave' and 'swarmctl join' to use it";
const MANAGER_STOPPING: &str = "this node is being demoted to a worker";
const MANAGER_STARTING: &str = "the manager on this node is starting";
/// Delay before retrying a failed role change.
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// Handle to a running membership. Clones share the same state.
#[derive(Clone)]
pub struct Member {
    inner: Arc<MemberInner>,
    tracker: TaskTracker,
}

struct MemberInner {
    host: Arc<Host>,
    credentials: Credentials,
    certificate_renewer: Arc<CertificateRenewer>,
    managers: Arc<KnownManagers>,
    agent: Agent,
    net: NodeNet,
    cancel: CancellationToken,
}

impl Member {
    /// Resumes the stored membership using the host's current addresses.
    pub async fn resume(host: &Arc<Host>, identity: Identity, saved: Settings) -> Result<Self> {
        let settings = current_settings(host, &saved);
        if settings != saved {
            tracing::info!(
                advertised = &settings.advertise_addr,
                local = &settings.data_path_addr,
                "node addresses changed"
            );
            host.state_dir.save_settings(&settings).context("failed to save node addresses")?;
        }

        // The daemon must start without its address, so that `doctor` can report that.
        let listener = bind(&settings, MissingAddress::Accept).await?;
        let manager_addrs = other_manager_addrs(&settings);
        let member = Self::open(host, identity, settings, listener).await?;

        // The manager of a known clone would take over if the original happened to be down now.
        let is_clone = member.session().borrow().is_clone;
        if is_clone {
            host.manager_routes.reject_with(CLONE);
        } else if member.identity().role == NodeRole::Manager {
            let result = member.inner.start_manager(Mode::Restart { manager_addrs }).await;
            result.map_err(|error| explain_start_failure(error, host))?;
        }

        member.spawn_background_tasks().await;
        Ok(member)
    }

    /// Starts a membership with a new identity, as a manager if `mode` is set and otherwise as a
    /// worker.
    pub async fn start(
        host: &Arc<Host>,
        identity: Identity,
        settings: Settings,
        listener: TcpListener,
        mode: Option<Mode>,
    ) -> Result<Self> {
        let member = Self::open(host, identity, settings, listener).await?;
        if let Some(mode) = mode
            && let Err(error) = member.inner.start_manager(mode).await
        {
            member.stop().await;
            if let Err(error) = crate::network::reset_data_path(member.net()).await {
                tracing::warn!(%error, "failed to leave the data path");
            }
            return Err(error);
        }

        member.spawn_background_tasks().await;
        Ok(member)
    }

    /// Starts all components except the manager.
    async fn open(
        host: &Arc<Host>,
        identity: Identity,
        settings: Settings,
        listener: TcpListener,
    ) -> Result<Self> {
        clock::resume(&host.state_dir, identity.issued_at());

        let credentials = Credentials::new(identity);

        // The node connects to its own port locally, because a NAT router may not support
        // hairpinning.
        if let Some(local) = own_addr(&settings) {
            credentials.set_alias(&settings.advertise_addr, Some(&local.to_string()));
        }

        let join_addresses = lookup_all(&settings.join_addrs).await;
        host.secondary_addr.send_replace(secondary_addr(&settings, &HostAddresses::read(&[])));
        let net = host.network.open_for_member(&settings).await?;

        let node_info = NodeInfo::new(
            host.args.hostname.clone(),
            settings.data_path_addr.clone(),
            settings.advertise_addr.clone(),
            host.config.labels(),
            host.generic_resources.clone(),
        )
        .with_endpoints(settings.public_addr, host.secondary_addr.subscribe())
        .with_client_endpoints(
            docker::client_addrs(&host.args, &settings),
            host.args.client_ports(),
        )
        .with_certificate_names(host.args.certificate_names())
        .with_plugins(host.engine.plugins().clone());

        let managers =
            Arc::new(KnownManagers::new(credentials.clone(), host.state_dir.clone(), settings));

        let agent = Agent::start(AgentConfig {
            credentials: credentials.clone(),
            engine: host.engine.clone(),
            net: net.clone(),
            node_info,
            state_dir: host.state_dir.agent_dir(),
            run_dir: host.args.run_dir.clone(),
            managers: managers.watch_addresses(),
            join_addresses,
            sandboxes: host.network.sandboxes.clone(),
            disk_pressure: host.disk_pressure.clone(),
            attachments: host.attachments.clone(),
            docker_sockets: docker::task_sockets(&host.args),
            volume_program: host.volume_program.clone(),
            retention_time: || Clock::system().retention_time().into(),
            http_proxy: host.network.http_proxy.clone(),
            host_checks: crate::problems::for_agent(host.clone()),
        })
        .await?;

        host.exit_on_failure(agent.fatal_error());
        host.traces.trace_tasks(&agent.local_state());

        let renewer = CertificateRenewer::new(credentials.clone(), host.state_dir.clone());
        let inner = MemberInner {
            host: host.clone(),
            credentials,
            certificate_renewer: Arc::new(renewer),
            managers,
            agent,
            net,
            cancel: host.cancel.child_token(),
        };
        let member = Self { inner: Arc::new(inner), tracker: TaskTracker::new() };
        member.serve(listener);
        Ok(member)
    }

    /// Serves other nodes. Manager calls are rejected until the manager has started.
    fn serve(&self, listener: TcpListener) {
        let MemberInner { host, credentials, managers, agent, cancel, .. } = &*self.inner;
        match credentials.identity().role {
            NodeRole::Manager => host.manager_routes.set_unavailable(MANAGER_STARTING),
            NodeRole::Worker => host.manager_routes.reject_with(NOT_A_MANAGER),
        }

        let peer = PeerService::new(&host.engine, agent);
        let announce = AnnounceService::new(managers.clone(), credentials.clone());
        let docker = host.docker_handler.clone();
        let engine = EngineService::for_managers(docker, managers.local_node_id(), agent.session());
        let routes = Routes::new(PeerServer::new(peer))
            .add_service(ManagerDiscoveryServer::new(announce))
            .add_service(NodeEngineServer::new(engine))
            .add_service(swarm_registry::storage_service::server(
                host.engine.clone(),
                agent.session(),
            ))
            .add_service(swarm_migration::node::server(self.migration_host()))
            .add_service(swarm_upgrade::node::server(
                &host.args.state_dir,
                super::unlock::key_handover(host),
                agent.session(),
                host.engine.clone(),
                self.net().clone(),
                swarm_upgrade::node::HostControl::new(
                    host.args.run_dir.clone(),
                    host.args.reboot_command.clone(),
                ),
            ))
            .add_service(VolumeDataServer::new(agent.volumes().service()));

        let router = Router::new(routes, &PEER_SERVICES, host.manager_routes.clone())
            .with_metrics(host.rpc_metrics.clone());
        let port = ClusterPort::new(
            credentials.clone(),
            router,
            host.budgets.clone(),
            agent.session(),
            cancel.clone(),
        );

        // The port serves reverse connections in addition to the ones that its TCP listener
        // accepts.
        let (accepted, incoming) = mpsc::channel(1);
        self.tracker.spawn(port.serve(listener, incoming));

        let reverse = ReverseConnections {
            credentials: credentials.clone(),
            session: agent.session(),
            managers: managers.watch_addresses(),
            transfer_runtime: host.budgets.runtime(Pool::Transfer).clone(),
        };
        self.tracker.spawn(cancel.clone().run_until_cancelled_owned(reverse.run(accepted)));
    }

    /// Returns the resources for this node's part in a migration from Docker Swarm.
    fn migration_host(&self) -> swarm_migration::node::Host {
        let MemberInner { host, credentials, agent, cancel, .. } = &*self.inner;
        swarm_migration::node::Host {
            node_id: IdBuf::new(&credentials.identity().node_id),
            engine: host.engine.clone(),
            session: agent.session(),
            assignments: agent.assignments(),
            fetcher: agent.fetcher(),
            networks: agent.networks().clone(),
            dockerd_socket: host.args.dockerd_socket.clone(),
            state_dir: host.state_dir.agent_dir(),
            volume_program: host.volume_program.clone(),
            transfer_runtime: host.budgets.runtime(Pool::Transfer).clone(),
            tasks: self.tracker.clone(),
            cancel: cancel.clone(),
        }
    }

    /// Publishes the manager addresses and spawns the tasks that apply session updates, check
    /// addresses, renew the certificate, and store the cluster version and the time.
    async fn spawn_background_tasks(&self) {
        self.inner.managers.publish_addresses().await;
        self.inner.host.local_state.send_replace(Some(self.inner.agent.local_state()));

        let inner = self.inner.clone();
        self.tracker.spawn(async move {
            inner.cancel.run_until_cancelled(inner.apply_session_updates()).await;
        });

        let inner = self.inner.clone();
        self.tracker.spawn(async move {
            inner.cancel.run_until_cancelled(inner.forward_session()).await;
        });

        let inner = self.inner.clone();
        self.tracker.spawn(async move {
            let session = inner.agent.session();
            let tracking = join_alias::maintain(&inner.credentials, &inner.managers, session);
            inner.cancel.run_until_cancelled(tracking).await;
        });

        let inner = self.inner.clone();
        self.tracker.spawn(async move {
            let MemberInner { credentials, managers, agent, cancel, .. } = &*inner;
            cancel.run_until_cancelled(manager_search::run(credentials, managers, agent)).await;
        });

        let inner = self.inner.clone();
        self.tracker.spawn(async move {
            let MemberInner { host, credentials, managers, agent, cancel, .. } = &*inner;
            let learned = &host.address_learned;
            let checking =
                public_address::maintain(credentials, managers, agent.session(), learned);
            cancel.run_until_cancelled(checking).await;
        });

        let inner = self.inner.clone();
        self.tracker.spawn(async move {
            let renewing = inner.certificate_renewer.run(inner.managers.watch_addresses());
            inner.cancel.run_until_cancelled(renewing).await;
        });

        self.tracker.spawn(crate::state::version::follow_cluster_version(
            self.inner.host.state_dir.clone(),
            self.inner.agent.session(),
            self.inner.cancel.clone(),
        ));

        let state_dir = self.inner.host.state_dir.clone();
        self.tracker.spawn(clock::store_checkpoints(state_dir, self.inner.cancel.clone()));
    }

    pub fn identity(&self) -> Arc<Identity> {
        self.inner.credentials.identity()
    }

    /// Subscribes to the session state.
    pub fn session(&self) -> watch::Receiver<SessionState> {
        self.inner.agent.session()
    }

    /// Returns the local manager, if any.
    pub async fn manager(&self) -> Option<Manager> {
        self.inner.managers.local_manager().await
    }

    pub async fn settings(&self) -> Settings {
        self.inner.managers.settings().await
    }

    /// Probes the addresses for managers.
    pub async fn probe_managers(&self, addrs: &[String]) -> Vec<AnnounceResult> {
        self.inner.managers.probe(addrs).await
    }

    /// Returns this node's TLS credentials.
    pub fn credentials(&self) -> Credentials {
        self.inner.credentials.clone()
    }

    /// Returns the agent that runs this node's tasks.
    pub fn agent(&self) -> &Agent {
        &self.inner.agent
    }

    /// Returns the data plane.
    pub fn net(&self) -> &NodeNet {
        &self.inner.net
    }

    /// Returns the network diagnostics handle.
    pub fn doctor(&self) -> Doctor {
        self.inner.agent.doctor()
    }

    /// Returns the image fetcher.
    pub fn fetcher(&self) -> Fetcher {
        self.inner.agent.fetcher()
    }

    /// Stops the membership's services. Containers keep running, and [`Member::resume`] resumes the
    /// membership.
    pub async fn stop(&self) {
        let MemberInner { host, managers, agent, cancel, .. } = &*self.inner;

        // The manager is taken out first, so that no new caller gets it while it shuts down.
        let manager = managers.take_local_manager().await;
        let shutdown_manager = async {
            if let Some(manager) = manager {
                manager.shutdown().await;
            }
        };
        tokio::join!(agent.stop(), shutdown_manager);

        cancel.cancel();
        self.tracker.close();
        self.tracker.wait().await;

        host.session.send_replace(SessionState::default());
        host.local_state.send_replace(None);

        // A stopping daemon may be restarting, so clients get an error that they can retry.
        if host.cancel.is_cancelled() {
            host.manager_routes.set_unavailable(STOPPING);
        } else {
            host.manager_routes.reject_with(NO_CLUSTER);
        }
    }

    /// Leaves the cluster permanently and removes its resources from this host.
    pub async fn leave(self) -> Result<()> {
        self.inner.host.attachments.detach_all().await;
        let is_clone = self.session().borrow().is_clone;
        self.stop().await;

        // If the clone joins as a new node, its copies must not compete with those of the original.
        if is_clone {
            let engine = &self.inner.host.engine;
            swarm_agent::end_volume_operations(engine).await?;
            engine.volumes().unstamp_all().await?;
        }
        clean_up(&self.inner.host, &self.inner.net).await
    }
}

impl MemberInner {
    /// Starts the local manager, and routes manager calls to it.
    async fn start_manager(&self, mode: Mode) -> Result<()> {
        let state = &self.host.state_dir;
        let key_store = NodeKeyStore::new(state.clone(), self.certificate_renewer.clone());
        let systems = ExternalSystems::new(&self.host, &self.credentials, self.agent.fetcher())?;
        let config = ManagerConfig {
            credentials: self.credentials.clone(),
            state_dir: state.raft_dir(),
            advertise_addr: self.managers.settings().await.advertise_addr,
            data_keys: state
                .load_or_create_data_keys()
                .context("failed to read store encryption keys")?,
            clock: Clock::system(),
            storage: Some(NodeStorage {
                key_store: Arc::new(key_store),
                snapshot_dir: state.snapshot_dir(),
                sops: Arc::new(SopsProcess(self.host.stack_helper.clone())),
            }),
            features: Box::new(move |env| features::list(env, systems)),
            address_book: self.managers.address_book().clone(),
        };

        let manager = self.managers.start_local_manager(config, mode).await?;
        self.host.manager_routes.set(manager.routes());
        self.host.controllers.send_replace(manager.controller_statuses());
        self.host.exit_on_failure(manager.watch_fatal_error());
        self.host.traces.trace_cluster(&manager);
        Ok(())
    }

    /// Forwards the agent's session state to the rest of the daemon.
    async fn forward_session(&self) {
        let mut session = self.agent.session();
        loop {
            let state = session.borrow_and_update().clone();
            self.host.session.send_replace(state);
            if session.changed().await.is_err() {
                return;
            }
        }
    }

    /// Applies each session message, and retries a failed role change without waiting for the next.
    async fn apply_session_updates(&self) {
        let mut session = self.agent.session();
        loop {
            let message = session.borrow_and_update().message.clone();
            if let Some(message) = message {
                self.managers.apply_session(&message).await;
                self.certificate_renewer.apply_session(&message).await;

                let role = message.node.as_ref().map(|node| node.role());
                if let Some(role) = role
                    && let Err(error) = self.change_role(role).await
                {
                    let error = format!("{error:#}");
                    tracing::warn!(?role, error, "failed to change node role");
                    tokio::time::sleep(RETRY_DELAY).await;
                    continue;
                }
            }

            if session.changed().await.is_err() {
                return;
            }
        }
    }

    /// Reconciles the certificate and the local manager with the role assigned by the cluster.
    ///
    /// A demotion stops the manager and then renews the certificate. A promotion renews the
    /// certificate first, because the manager needs it to join the Raft group.
    async fn change_role(&self, role: NodeRole) -> Result<()> {
        let is_manager = self.managers.local_manager().await.is_some();
        if self.credentials.identity().role == role && is_manager == (role == NodeRole::Manager) {
            return Ok(());
        }

        let settings = self.managers.settings().await;
        if role == NodeRole::Worker
            && let Some(manager) = self.managers.take_local_manager().await
        {
            // The node reports the role of its certificate, which is still a manager's. A client
            // could not tell a rejection from a failure of its request, so it retries for now.
            self.host.manager_routes.set_unavailable(MANAGER_STOPPING);
            self.managers.publish_addresses().await;
            manager.shutdown().await;

            // A failure must not leave a former manager in possession of the keys.
            match manager.save_before_demotion(self.host.state_dir.last_state_dir()).await {
                Ok(None) => {}
                Ok(Some(path)) => {
                    tracing::warn!(?path, "this manager has missed its demotion; saved its state");
                }
                Err(error) => tracing::error!(%error, "failed to save the state before a demotion"),
            }
        }

        // This must succeed before the renewal, which completes the demotion. A retry finds no
        // manager to stop, but may still find its data and keys.
        if role == NodeRole::Worker {
            let removal = self.host.state_dir.remove_manager_state();
            removal.context("failed to remove the Raft store")?;
            self.host.stack_helper.retain_checkouts(BTreeSet::new()).await;
        }

        if self.credentials.identity().role != role {
            // A demoted node has stopped its manager, so another one must issue the certificate.
            let managers = match role {
                NodeRole::Worker => other_manager_addrs(&settings),
                NodeRole::Manager => settings.managers.clone(),
            };
            self.certificate_renewer.renew(&managers).await?;
        }

        if role == NodeRole::Manager {
            self.start_manager(Mode::Join { manager_addrs: other_manager_addrs(&settings) })
                .await?;
            self.managers.publish_addresses().await;
        } else {
            self.host.manager_routes.reject_with(NOT_A_MANAGER);
        }

        tracing::info!(?role, "node role changed");
        Ok(())
    }
}

/// Suggests a recovery only for a corrupted store. Any other store is intact, for example one that
/// needs a newer daemon, and a recovery would discard the changes since the snapshot.
fn explain_start_failure(error: anyhow::Error, host: &Host) -> anyhow::Error {
    let cause = error.downcast_ref::<ManagerError>();
    if !matches!(
        cause,
        Some(ManagerError::Store(StoreError::Corrupted(_) | StoreError::Diverged(_)))
    ) {
        return error.context("failed to start the manager");
    }

    error.context(format!(
        "failed to start the manager (if no other manager has the state in {}, run 'swarmd \
         recover' to restore the cluster from a snapshot)",
        host.state_dir.raft_dir().display()
    ))
}

/// Binds the listener for other nodes.
pub async fn bind_cluster_port(settings: &Settings) -> Result<TcpListener> {
    bind(settings, MissingAddress::Reject).await
}

async fn bind(settings: &Settings, missing: MissingAddress) -> Result<TcpListener> {
    let addr = &settings.listen_addr;
    let parsed = addr.parse().with_context(|| format!("invalid listen address {addr}"))?;
    match listen(parsed, missing) {
        Err(error) if error.kind() == std::io::ErrorKind::AddrInUse => {
            let holder = crate::address::port::holder(parsed).await;
            let holder = holder.unwrap_or(PortHolder::Process(None));
            bail!(
                "failed to listen on {addr}: the port is already used by {holder}: stop it, or \
                 choose another port with --listen-addr"
            )
        }
        result => result.with_context(|| format!("failed to listen on {addr}")),
    }
}

/// Returns `saved` with the addresses that the node should have now.
pub fn current_settings(host: &Host, saved: &Settings) -> Settings {
    let others = other_manager_addrs(saved);
    let managers = others.iter().filter_map(|addr| addr.parse::<SocketAddr>().ok());
    let managers: Vec<IpAddr> = managers.map(|addr| addr.ip()).collect();

    let flags = RequestedAddresses::from_args(&host.args);
    refresh_settings(saved, &flags, &HostAddresses::read(&managers))
}

fn other_manager_addrs(settings: &Settings) -> Vec<String> {
    settings.managers.iter().filter(|addr| **addr != settings.advertise_addr).cloned().collect()
}
