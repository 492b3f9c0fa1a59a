//! The leader's read API on a Unix socket. It runs on separate threads, as in the daemon.
#![expect(clippy::unwrap_used, reason = "benchmark code")]

use std::path::PathBuf;

use swarm_access::managers::Managers;
use swarm_api::control_server::ControlServer;
use swarm_api::usage_server::UsageServer;
use swarm_api::watch_server::WatchServer;
use swarm_controller::clock::Clock;
use swarm_manager::control::Control;
use swarm_manager::control::watch::WatchService;
use swarm_manager::simulation::{LeaderState, UsageService};
use swarm_raft_store::Replica;
use tokio::net::UnixListener;
use tokio::sync::watch;
use tokio_stream::wrappers::UnixListenerStream;
use tonic::transport::Server;

/// Serves the control, watch and usage services on `socket` until dropped.
pub async fn serve(socket: PathBuf, replica: Replica, leader_state: watch::Receiver<LeaderState>) {
    let (store, managers) = (replica.store(), Managers::Replicated(replica));
    let control = Control::new(store.clone(), managers.clone(), Clock::system());
    let connections = UnixListenerStream::new(UnixListener::bind(socket).unwrap());
    Server::builder()
        .add_service(ControlServer::new(control))
        .add_service(WatchServer::new(WatchService::new(store, managers)))
        .add_service(UsageServer::new(UsageService { leader_state, clock: Clock::system() }))
        .serve_with_incoming(connections)
        .await
        .unwrap();
}
