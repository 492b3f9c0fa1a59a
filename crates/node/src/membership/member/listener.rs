//! The port on which a member serves other nodes.

use anyhow::{Context, Result, bail};
use swarm_agent::PeerService;
use swarm_api::NodeRole;
use swarm_api::id::IdBuf;
use swarm_budget::Pool;
use swarm_overlay_net::PortHolder;
use swarm_rpc::manager_discovery_server::ManagerDiscoveryServer;
use swarm_rpc::node_engine_server::NodeEngineServer;
use swarm_rpc::peer_server::PeerServer;
use swarm_rpc::volume_data_server::VolumeDataServer;
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tonic::service::Routes;

use super::{Member, MemberInner, NOT_A_MANAGER};
use crate::address::listen::{MissingAddress, listen};
use crate::engine_service::EngineService;
use crate::membership::announce::AnnounceService;
use crate::server::cluster_port::ClusterPort;
use crate::server::reverse::ReverseConnections;
use crate::server::router::Router;
use crate::state::settings::Settings;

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
const MANAGER_STARTING: &str = "the manager on this node is starting";

impl Member {
    /// Serves other nodes. Manager calls are rejected until the manager has started.
    pub(super) fn serve(&self, listener: TcpListener) {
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
                crate::membership::unlock::key_handover(host),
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
}

/// Binds the listener for other nodes.
pub async fn bind_cluster_port(settings: &Settings) -> Result<TcpListener> {
    bind(settings, MissingAddress::Reject).await
}

pub(super) async fn bind(settings: &Settings, missing: MissingAddress) -> Result<TcpListener> {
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
