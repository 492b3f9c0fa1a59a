//! The manager's gRPC routing table. Defines which services are forwarded to the leader and which
//! are served locally.

use std::sync::Arc;

use swarm_access::authorize::Authorizer;
use swarm_access::managers::Managers;
use swarm_access::managers::replica_read::ReplicaReadGate;
use swarm_control::Control;
use swarm_control::attachments::AttachmentService;
use swarm_control::audit::AuditService;
use swarm_control::diagnose::DiagnosticsService;
use swarm_control::image_authorization::ImageAuthorizationService;
use swarm_control::node_proxy::EngineProxyService;
use swarm_control::node_volumes::NodeVolumesService;
use swarm_control::reverse::ReverseService;
use swarm_control::sign_in::SignInService;
use swarm_control::watch::WatchService;
use swarm_identity::ca::{NodeCa, RecoveryService};
use swarm_rpc::attachments_server::AttachmentsServer;
use swarm_rpc::audit_server::AuditServer;
use swarm_rpc::authentication_server::AuthenticationServer;
use swarm_rpc::clusters_server::ClustersServer;
use swarm_rpc::configs_server::ConfigsServer;
use swarm_rpc::diagnostics_server::DiagnosticsServer;
use swarm_rpc::dispatcher_server::DispatcherServer;
use swarm_rpc::engine_proxy_server::EngineProxyServer;
use swarm_rpc::image_authorization_server::ImageAuthorizationServer;
use swarm_rpc::log_broker_server::LogBrokerServer;
use swarm_rpc::logs_server::LogsServer;
use swarm_rpc::networks_server::NetworksServer;
use swarm_rpc::node_ca_server::NodeCaServer;
use swarm_rpc::node_recovery_server::NodeRecoveryServer;
use swarm_rpc::node_volumes_server::NodeVolumesServer;
use swarm_rpc::nodes_server::NodesServer;
use swarm_rpc::problems_server::ProblemsServer;
use swarm_rpc::raft_membership_server::RaftMembershipServer;
use swarm_rpc::raft_server::RaftServer;
use swarm_rpc::reverse_connections_server::ReverseConnectionsServer;
use swarm_rpc::scheduling_server::SchedulingServer;
use swarm_rpc::secrets_server::SecretsServer;
use swarm_rpc::services_server::ServicesServer;
use swarm_rpc::snapshots_server::SnapshotsServer;
use swarm_rpc::stacks_server::StacksServer;
use swarm_rpc::tasks_server::TasksServer;
use swarm_rpc::usage_server::UsageServer;
use swarm_rpc::users_server::UsersServer;
use swarm_rpc::volumes_server::VolumesServer;
use swarm_rpc::watch_server::WatchServer;
use tonic::service::Routes;

use super::ManagerInner;
use crate::feature::services::{Middleware, Services};
use crate::leader::dispatcher::DispatcherService;
use crate::leader::logs::{LogBrokerService, LogsService};
use crate::leader::usage::UsageService;
use crate::problems::rpc::ProblemService;
use crate::raft::membership::MembershipService;
use crate::raft::service::{MAX_MESSAGE_SIZE, RaftService};
use crate::snapshot::service::SnapshotService;

/// Maximum size of an agent request, in bytes. Fits a batch of task statuses.
const MAX_REQUEST_SIZE: usize = 8 << 20;

/// Maximum size of a log message, in bytes. Nodes send less than 1 MiB at a time, and several
/// messages may be buffered for a slow subscriber.
const MAX_LOG_MESSAGE_SIZE: usize = 2 << 20;

/// Maximum size of a message of a reverse connection, in bytes. Nodes send at most 64 KiB of data.
const MAX_REVERSE_CHUNK_SIZE: usize = 128 << 10;

/// Builds the routes for all gRPC services of the manager.
pub fn routes(inner: &ManagerInner) -> Routes {
    let store = inner.replica.store();
    let clock = &inner.clock;
    let recorder = &inner.audit_recorder;
    let cluster_id = inner.credentials.identity().cluster_id.clone();
    let authorizer = Authorizer::new(store.clone(), cluster_id)
        .with_recorder(recorder.clone())
        .with_unknown_nodes(inner.problems.unknown_nodes.clone());
    let managers = Managers::Replicated(inner.replica.clone());
    let leader_state = &inner.leader_state;

    let control = Arc::new(Control::from(inner.features.core().context.clone()));
    let membership = MembershipService::new(
        store.clone(),
        managers.clone(),
        inner.credentials.clone(),
        clock.clone(),
    );
    let audit = AuditService {
        store: store.clone(),
        managers: managers.clone(),
        recorder: recorder.clone(),
        clock: clock.clone(),
    };
    let ca = Arc::new(NodeCa::new(store.clone(), clock.clone()));
    let recovery = NodeRecoveryServer::new(RecoveryService(ca.clone()));
    let snapshots = SnapshotService::new(inner.replica.clone(), clock.clone());
    let diagnostics =
        DiagnosticsService::new(store.clone(), managers.clone(), inner.credentials.clone());
    let engine_proxy = EngineProxyServer::new(EngineProxyService {
        store: store.clone(),
        managers: managers.clone(),
        credentials: inner.credentials.clone(),
    });
    let attachments = AttachmentService::new(store.clone(), clock.clone());
    let volumes = NodeVolumesService::new(store.clone(), managers.clone(), clock.clone());
    let images = ImageAuthorizationService { store: store.clone() };
    let problems = ProblemService { list: inner.problems.clone(), managers: managers.clone() };
    let watch = WatchService::new(store, managers.clone());
    let dispatcher = DispatcherService::new(leader_state.clone());
    let logs = LogsService::new(inner.replica.store(), leader_state.clone(), managers.clone());
    let broker = LogBrokerService::new(leader_state.clone());
    let usage = UsageService { leader_state: leader_state.clone() };
    let replica_reads = ReplicaReadGate::new(inner.replica.clone(), inner.peers.clone());

    let mut services = Services::new(Some(Middleware {
        leader_state: leader_state.clone(),
        authorizer,
        managers,
        peers: inner.peers.clone(),
        replica_reads,
        not_ready: inner.not_ready.clone(),
    }));
    services.add_local(raft_server(inner));
    services.add_local(recovery);
    services.add_local(engine_proxy);
    services.add_local(
        ReverseConnectionsServer::new(ReverseService::new(inner.replica.store()))
            .max_decoding_message_size(MAX_REVERSE_CHUNK_SIZE),
    );

    services.add_forwarded(RaftMembershipServer::new(membership));
    services.add_forwarded(ClustersServer::from_arc(control.clone()));
    services.add_forwarded(UsersServer::from_arc(control.clone()));
    services.add_forwarded(AuthenticationServer::new(SignInService::new(&control)));
    services.add_forwarded(NodesServer::from_arc(control.clone()));
    services.add_forwarded(ServicesServer::from_arc(control.clone()));
    services.add_forwarded(TasksServer::from_arc(control.clone()));
    services.add_forwarded(SchedulingServer::from_arc(control.clone()));
    services.add_forwarded(NetworksServer::from_arc(control.clone()));
    services.add_forwarded(VolumesServer::from_arc(control.clone()));
    services.add_forwarded(SecretsServer::from_arc(control.clone()));
    services.add_forwarded(ConfigsServer::from_arc(control.clone()));
    services.add_forwarded(StacksServer::from_arc(control.clone()));
    services.add_forwarded(AuditServer::new(audit));
    services.add_forwarded(NodeCaServer::from_arc(ca));
    services.add_forwarded(WatchServer::new(watch));
    services.add_forwarded(SnapshotsServer::new(snapshots));
    services.add_forwarded(DiagnosticsServer::new(diagnostics));
    services.add_forwarded(AttachmentsServer::new(attachments));
    services.add_forwarded(NodeVolumesServer::new(volumes));
    services.add_forwarded(ImageAuthorizationServer::new(images));
    services.add_forwarded(ProblemsServer::new(problems));
    services.add_forwarded(UsageServer::new(usage));
    services.add_forwarded(LogsServer::new(logs));
    services.add_forwarded(
        DispatcherServer::new(dispatcher).max_decoding_message_size(MAX_REQUEST_SIZE),
    );
    services.add_forwarded(
        LogBrokerServer::new(broker).max_decoding_message_size(MAX_LOG_MESSAGE_SIZE),
    );

    inner.features.add_services(&mut services);
    services.into_routes()
}

fn raft_server(inner: &ManagerInner) -> RaftServer<RaftService> {
    RaftServer::new(RaftService::new(inner.replica.clone()))
        .max_decoding_message_size(MAX_MESSAGE_SIZE)
        .max_encoding_message_size(MAX_MESSAGE_SIZE)
}
