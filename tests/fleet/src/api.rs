//! The leader's read API on a Unix socket. It runs on separate threads, as in the daemon.
#![expect(clippy::unwrap_used, reason = "benchmark code")]

use std::path::PathBuf;
use std::sync::Arc;

use swarm_access::managers::Managers;
use swarm_control::Control;
use swarm_control::watch::WatchService;
use swarm_controller::clock::Clock;
use swarm_manager::simulation::{LeaderState, UsageService};
use swarm_raft_store::Replica;
use swarm_rpc::clusters_server::ClustersServer;
use swarm_rpc::configs_server::ConfigsServer;
use swarm_rpc::networks_server::NetworksServer;
use swarm_rpc::nodes_server::NodesServer;
use swarm_rpc::scheduling_server::SchedulingServer;
use swarm_rpc::secrets_server::SecretsServer;
use swarm_rpc::services_server::ServicesServer;
use swarm_rpc::stacks_server::StacksServer;
use swarm_rpc::tasks_server::TasksServer;
use swarm_rpc::usage_server::UsageServer;
use swarm_rpc::volumes_server::VolumesServer;
use swarm_rpc::watch_server::WatchServer;
use tokio::net::UnixListener;
use tokio::sync::watch;
use tokio_stream::wrappers::UnixListenerStream;
use tonic::service::Routes;
use tonic::transport::Server;

/// Serves the control, watch and usage services on `socket` until dropped.
pub async fn serve(socket: PathBuf, replica: Replica, leader_state: watch::Receiver<LeaderState>) {
    let store = replica.store();
    let managers = Managers::Replicated(replica);
    let control = Control::new(store.clone(), managers.clone(), Clock::system());
    let connections = UnixListenerStream::new(UnixListener::bind(socket).unwrap());
    Server::builder()
        .add_routes(control_routes(control))
        .add_service(WatchServer::new(WatchService::new(store, managers)))
        .add_service(UsageServer::new(UsageService { leader_state }))
        .serve_with_incoming(connections)
        .await
        .unwrap();
}

/// Returns the core services of the control API, without authorization.
pub fn control_routes(control: Control) -> Routes {
    let control = Arc::new(control);
    Routes::default()
        .add_service(ClustersServer::from_arc(control.clone()))
        .add_service(NodesServer::from_arc(control.clone()))
        .add_service(ServicesServer::from_arc(control.clone()))
        .add_service(TasksServer::from_arc(control.clone()))
        .add_service(SchedulingServer::from_arc(control.clone()))
        .add_service(NetworksServer::from_arc(control.clone()))
        .add_service(VolumesServer::from_arc(control.clone()))
        .add_service(SecretsServer::from_arc(control.clone()))
        .add_service(ConfigsServer::from_arc(control.clone()))
        .add_service(StacksServer::from_arc(control))
}
