//! The manager's gRPC routing table. Defines which services are forwarded to the leader and which are served locally.

use std::sync::Arc;

use swarm_access::authorize::{AuthService, Authorizer};
use swarm_access::managers::Managers;
use swarm_access::managers::replica_read::ReplicaReadGate;
use swarm_api::attachments_server::AttachmentsServer;
use swarm_api::audit_server::AuditServer;
use swarm_api::backups_server::BackupsServer;
use swarm_api::clusters_server::ClustersServer;
use swarm_api::configs_server::ConfigsServer;
use swarm_api::diagnostics_server::DiagnosticsServer;
use swarm_api::dispatcher_server::DispatcherServer;
use swarm_api::engine_proxy_server::EngineProxyServer;
use swarm_api::file_replica_server::FileReplicaServer;
use swarm_api::gitops_server::GitopsServer;
use swarm_api::image_authorization_server::ImageAuthorizationServer;
use swarm_api::ingress_server::IngressServer;
use swarm_api::log_broker_server::LogBrokerServer;
use swarm_api::logs_server::LogsServer;
use swarm_api::networks_server::NetworksServer;
use swarm_api::node_ca_server::NodeCaServer;
use swarm_api::node_recovery_server::NodeRecoveryServer;
use swarm_api::node_trust_server::NodeTrustServer;
use swarm_api::node_volumes_server::NodeVolumesServer;
use swarm_api::nodes_server::NodesServer;
use swarm_api::notifications_server::NotificationsServer;
use swarm_api::problems_server::ProblemsServer;
use swarm_api::raft_membership_server::RaftMembershipServer;
use swarm_api::raft_server::RaftServer;
use swarm_api::registry_server::RegistryServer;
use swarm_api::scanner_control_server::ScannerControlServer;
use swarm_api::scheduling_server::SchedulingServer;
use swarm_api::secrets_server::SecretsServer;
use swarm_api::services_server::ServicesServer;
use swarm_api::snapshots_server::SnapshotsServer;
use swarm_api::stacks_server::StacksServer;
use swarm_api::tasks_server::TasksServer;
use swarm_api::trust_server::TrustServer;
use swarm_api::usage_server::UsageServer;
use swarm_api::volumes_server::VolumesServer;
use swarm_api::vulnerabilities_server::VulnerabilitiesServer;
use swarm_api::watch_server::WatchServer;
use swarm_identity::ca::{NodeCa, RecoveryService};
use tonic::service::Routes;

use super::ManagerInner;
use crate::control::Control;
use crate::control::attachments::AttachmentService;
use crate::control::audit::AuditService;
use crate::control::diagnose::DiagnosticsService;
use crate::control::image_authorization::ImageAuthorizationService;
use crate::control::node_proxy::EngineProxyService;
use crate::control::node_volumes::NodeVolumesService;
use crate::control::scanner::ScannerService;
use crate::control::snapshot::SnapshotService;
use crate::control::watch::WatchService;
use crate::file_replication::FileReplication;
use crate::leader::dispatcher::DispatcherService;
use crate::leader::logs::{LogBrokerService, LogsService};
use crate::leader::proxy::LeaderProxy;
use crate::leader::usage::UsageService;
use crate::problems::rpc::ProblemService;
use crate::raft::membership::MembershipService;
use crate::raft::service::{MAX_MESSAGE_SIZE, RaftService};
use crate::scanner::ClusterScanner;
use crate::vulnerability::VulnerabilityService;

/// Maximum size of an agent request, in bytes. Fits a batch of task statuses.
const MAX_REQUEST_SIZE: usize = 8 << 20;

/// Maximum size of a log message, in bytes. Nodes send less than 1 MiB at a time, and several messages may be buffered
/// for a slow subscriber.
const MAX_LOG_MESSAGE_SIZE: usize = 2 << 20;

/// Builds the routes for all gRPC services of the manager.
pub fn routes(inner: &ManagerInner, scanner: Option<ClusterScanner>) -> Routes {
    let (store, clock, recorder) = (inner.replica.store(), &inner.clock, &inner.audit_recorder);
    let authorizer =
        Authorizer::new(store.clone(), inner.credentials.identity().cluster_id.clone());
    let authorizer = authorizer.with_recorder(recorder.clone());
    let managers = Managers::Replicated(inner.replica.clone());
    let leader_state = &inner.leader_state;

    let control = Arc::new(control(inner));
    let membership = MembershipService::new(store.clone(), managers.clone(), clock.clone());
    let audit = AuditService {
        store: store.clone(),
        managers: managers.clone(),
        recorder: recorder.clone(),
        clock: clock.clone(),
    };
    let ca = Arc::new(NodeCa::new(store.clone(), clock.clone()));
    let recovery = NodeRecoveryServer::new(RecoveryService(ca.clone()));
    let snapshots =
        SnapshotService::new(inner.replica.clone(), clock.clone(), inner.uploader.clone());
    let diagnostics = DiagnosticsService {
        store: store.clone(),
        managers: managers.clone(),
        credentials: inner.credentials.clone(),
    };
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
    let logs = LogsService::new(leader_state.clone(), managers);
    let broker = LogBrokerService::new(leader_state.clone());
    let usage = UsageService { leader_state: leader_state.clone(), clock: clock.clone() };
    let vulnerabilities = VulnerabilityService(inner.inventory.clone());
    let replica_reads = ReplicaReadGate::new(inner.replica.store(), inner.peers.clone());
    let proxies = ProxyFactory { inner, authorizer, replica_reads, scanner };

    proxies
        .add_scanner(Routes::new(AuthService::new(raft_server(inner), proxies.authorizer.clone())))
        .add_service(AuthService::new(recovery, proxies.authorizer.clone()))
        .add_service(AuthService::new(engine_proxy, proxies.authorizer.clone()))
        .add_service(proxies.wrap(RaftMembershipServer::new(membership)))
        .add_service(proxies.wrap(ClustersServer::from_arc(control.clone())))
        .add_service(proxies.wrap(NodesServer::from_arc(control.clone())))
        .add_service(proxies.wrap(ServicesServer::from_arc(control.clone())))
        .add_service(proxies.wrap(TasksServer::from_arc(control.clone())))
        .add_service(proxies.wrap(SchedulingServer::from_arc(control.clone())))
        .add_service(proxies.wrap(NetworksServer::from_arc(control.clone())))
        .add_service(proxies.wrap(VolumesServer::from_arc(control.clone())))
        .add_service(proxies.wrap(SecretsServer::from_arc(control.clone())))
        .add_service(proxies.wrap(ConfigsServer::from_arc(control.clone())))
        .add_service(proxies.wrap(StacksServer::from_arc(control.clone())))
        .add_service(proxies.wrap(GitopsServer::from_arc(control.clone())))
        .add_service(proxies.wrap(IngressServer::from_arc(control.clone())))
        .add_service(proxies.wrap(BackupsServer::from_arc(control.clone())))
        .add_service(proxies.wrap(TrustServer::from_arc(control.clone())))
        .add_service(proxies.wrap(RegistryServer::from_arc(control.clone())))
        .add_service(proxies.wrap(NotificationsServer::from_arc(control.clone())))
        .add_service(proxies.wrap(NodeTrustServer::from_arc(control)))
        .add_service(proxies.wrap(AuditServer::new(audit)))
        .add_service(proxies.wrap(NodeCaServer::from_arc(ca)))
        .add_service(proxies.wrap(WatchServer::new(watch)))
        .add_service(proxies.wrap(SnapshotsServer::new(snapshots)))
        .add_service(proxies.wrap(DiagnosticsServer::new(diagnostics)))
        .add_service(
            proxies.wrap(
                DispatcherServer::new(dispatcher).max_decoding_message_size(MAX_REQUEST_SIZE),
            ),
        )
        .add_service(proxies.wrap(AttachmentsServer::new(attachments)))
        .add_service(proxies.wrap(NodeVolumesServer::new(volumes)))
        .add_service(proxies.wrap(ImageAuthorizationServer::new(images)))
        .add_service(proxies.wrap(ProblemsServer::new(problems)))
        .add_service(proxies.wrap(UsageServer::new(usage)))
        .add_service(proxies.wrap(VulnerabilitiesServer::new(vulnerabilities)))
        .add_service(proxies.wrap(LogsServer::new(logs)))
        .add_service(
            proxies
                .wrap(LogBrokerServer::new(broker).max_decoding_message_size(MAX_LOG_MESSAGE_SIZE)),
        )
        .prepare()
}

fn raft_server(inner: &ManagerInner) -> RaftServer<RaftService> {
    RaftServer::new(RaftService::new(inner.replica.clone()))
        .max_decoding_message_size(MAX_MESSAGE_SIZE)
        .max_encoding_message_size(MAX_MESSAGE_SIZE)
}

fn control(inner: &ManagerInner) -> Control {
    let managers = Managers::Replicated(inner.replica.clone());
    let control = Control::new(inner.replica.store(), managers, inner.clock.clone());
    let control = control.with_sops(inner.sops.clone()).with_canaries(inner.canaries.clone());
    let control = control.with_admission(inner.admission.clone());
    let control = control.with_key_codec(inner.key_codec.clone());
    let control = control.with_checks(inner.problems.checks.clone());
    control.with_credentials(inner.credentials.clone())
}

/// Factory for [`LeaderProxy`] wrappers.
struct ProxyFactory<'a> {
    inner: &'a ManagerInner,
    authorizer: Authorizer,
    replica_reads: ReplicaReadGate,
    scanner: Option<ClusterScanner>,
}

impl ProxyFactory<'_> {
    /// Adds the services of the image scanners, if this manager can run them.
    fn add_scanner(&self, routes: Routes) -> Routes {
        let Some(scanner) = self.scanner.clone() else { return routes };
        let service = ScannerService::new(control(self.inner), scanner.clone());
        let files = FileReplication { scanner, inventory: self.inner.inventory.clone() };
        routes
            .add_service(self.wrap(ScannerControlServer::new(service)))
            .add_service(AuthService::new(FileReplicaServer::new(files), self.authorizer.clone()))
    }

    /// Wraps `service` in a leader proxy.
    fn wrap<S>(&self, service: S) -> LeaderProxy<S> {
        let ManagerInner { leader_state, peers, not_ready, .. } = self.inner;
        LeaderProxy::new(
            service,
            leader_state.clone(),
            self.authorizer.clone(),
            peers.clone(),
            self.replica_reads.clone(),
            not_ready.clone(),
        )
    }
}
