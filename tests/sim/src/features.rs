//! The features of a simulated manager. The list mirrors the daemon's.

use std::path::PathBuf;
use std::sync::Arc;

use swarm_access::audit::Recorder;
use swarm_access::managers::Managers;
use swarm_api::ApiClient;
use swarm_backup::Backup;
use swarm_ca::Caller;
use swarm_client::Client;
use swarm_control::{Control, ControlContext};
use swarm_gitops::{Gitops, Syncer};
use swarm_history::History;
use swarm_ingress::Ingress;
use swarm_manager::feature::{Environment, Feature, Features};
use swarm_manager::simulation::feature_routes;
use swarm_notifications::Notifications;
use swarm_raft_store::Replica;
use swarm_registry::Registry;
use swarm_rpc::services_server::ServicesServer;
use swarm_rpc::stacks_server::StacksServer;
use swarm_trust::Trust;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tonic::body::Body;
use tonic::codegen::http::Request;
use tonic::service::Routes;
use tower::ServiceExt;

use crate::external::{ExternalClient, Offline};
use crate::host::node_id;
use crate::world::World;

/// Creates the features for one run of a host's manager.
pub fn register(
    world: &Arc<World>,
    host: usize,
    replica: &Replica,
    terminated: &CancellationToken,
) -> Features {
    let env = Environment {
        replica: replica.clone(),
        clock: world.clock(host),
        node_id: node_id(host),
        state_dir: world.state_dir(host),
        peers: None,
        audit_recorder: Recorder::new(node_id(host)),
        cancel: terminated.clone(),
    };

    let external = Arc::new(ExternalClient(Arc::clone(world)));
    let (syncer_tx, syncer) = watch::channel(None);
    let list: Vec<Box<dyn Feature>> = vec![
        Box::new(Ingress::new(external.clone())),
        Box::new(Backup::new(&env, Arc::new(Offline), external.clone(), snapshot_dir(world, host))),
        Box::new(Trust::new(&env, Arc::new(Offline), Arc::new(Offline), external.clone())),
        Box::new(Registry::new(&env, external.clone()).with_storage(external.clone())),
        Box::new(Gitops::new(syncer)),
        Box::new(Notifications::new(external)),
        Box::new(History::in_memory(&env)),
    ];

    let managers = Managers::Replicated(replica.clone());
    let features = Features::new(ControlContext::new(replica.store(), managers, env.clock), list);
    syncer_tx.send_replace(Some(Arc::new(new_syncer(world, &features))));
    features
}

pub fn snapshot_dir(world: &World, host: usize) -> PathBuf {
    world.state_dir(host).join("snapshots")
}

/// Returns a syncer that reads the simulated Git repository and calls this manager in process.
fn new_syncer(world: &Arc<World>, features: &Features) -> Syncer {
    let control = Arc::new(Control::from(features.core().context.clone()));
    let routes = feature_routes(features)
        .add_service(ServicesServer::from_arc(control.clone()))
        .add_service(StacksServer::from_arc(control));

    let admin = Client::in_process(routes.clone());
    let clients =
        Arc::new(move |identity: ApiClient| client_with_identity(routes.clone(), identity));
    Syncer::new(ExternalClient(Arc::clone(world)), clients, admin)
}

fn client_with_identity(routes: Routes, identity: ApiClient) -> Client {
    Client::in_process(routes.map_request(move |mut request: Request<Body>| {
        request.extensions_mut().insert(Caller::Client { client_id: identity.id.clone() });
        request
    }))
}
