//! A running cluster member: the listener for other nodes, the agent and, on a manager node, the
//! manager.
//!
//! This file starts and stops them. `role` applies the managers' updates while they run.

mod listener;
mod role;

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use anyhow::{Context, Result};
use swarm_agent::doctor::Doctor;
use swarm_agent::images::fetch::Fetcher;
use swarm_agent::session_state::SessionState;
use swarm_agent::{Agent, AgentConfig, NodeInfo};
use swarm_api::NodeRole;
use swarm_ca::{Credentials, Identity};
use swarm_controller::clock::Clock;
use swarm_manager::raft::discovery::AnnounceResult;
use swarm_manager::{Manager, Mode};
use swarm_overlay_net::NodeNet;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use self::listener::bind;
pub use self::listener::bind_cluster_port;
use self::role::explain_start_failure;
use crate::address::host::{HostAddresses, lookup_all};
use crate::address::listen::MissingAddress;
use crate::address::node::{own_addr, refresh_settings, secondary_addr};
use crate::docker;
use crate::host::{Host, NO_CLUSTER, STOPPING};
use crate::membership::certificate::CertificateRenewer;
use crate::membership::cleanup::clean_up;
use crate::membership::clock;
use crate::membership::join_alias;
use crate::membership::manager_search;
use crate::membership::managers::KnownManagers;
use crate::membership::public_address;
use crate::state::settings::{RequestedAddresses, Settings};

const NOT_A_MANAGER: &str = "This node is not a swarm manager. Worker nodes can't be used to view \
                             or modify cluster state. Please run this command on a manager node or \
                             promote the current node to a manager.";
const CLONE: &str = "this host is a copy of another node: \
                     run 'swarmctl cluster leave' and 'swarmctl join' to use it";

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
