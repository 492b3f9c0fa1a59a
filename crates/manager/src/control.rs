//! The control API, with one module per object kind and one function per operation.
//!
//! Handlers apply defaults, validate the request, resolve names to IDs and check for conflicts inside the write
//! transaction, so reconcilers can assume that stored specs are valid. Reads are linearizable. Mutating requests are
//! idempotent per request ID. Handlers do not modify tasks; the `reconcile` passes apply the new specs.

use swarm_access::managers::Managers;
use swarm_api::*;
use swarm_controller::clock::Clock;
use swarm_raft_store::Store;
use tonic::{Request, Response, Status};

mod acme;
mod age_key;
mod api_client;
pub(crate) mod attachments;
pub(crate) mod audit;
mod audit_resource;
mod backup_target;
mod canary;
mod certificate;
mod cluster;
mod config;
mod context;
mod daemon_port;
pub(crate) mod diagnose;
mod dns_provider;
mod dry_run;
mod filter;
pub(crate) mod image_authorization;
mod in_use;
pub(crate) mod incident;
pub mod metrics;
mod network;
mod node;
pub(crate) mod node_proxy;
pub mod node_volumes;
mod notification;
mod operator;
mod rebalance;
mod redact;
pub(crate) mod registry;
pub(crate) mod registry_content;
mod route;
pub(crate) mod route_status;
pub(crate) mod scanner;
mod secret;
mod secret_config;
pub(crate) mod service;
pub(crate) mod snapshot;
mod sops;
mod stack;
mod stack_quota;
mod status;
mod task;
#[cfg(test)]
mod tests;
mod trust_key;
mod trust_policy;
pub(crate) mod volume;
pub mod watch;

use context::ControlContext;
pub use context::{AgeKeyPair, EncryptedFile, KeyCodec, KeyMaterial, Sops, SopsError};

/// Implementation of the control gRPC service.
pub struct Control {
    context: ControlContext,
}

impl Control {
    /// Creates a control service backed by `store`.
    pub fn new(store: Store, managers: Managers, clock: Clock) -> Self {
        Self { context: ControlContext::new(store, managers, clock) }
    }

    /// Sets the sources of evidence for the trust policy.
    pub(crate) fn with_admission(mut self, admission: crate::admission::Admission) -> Self {
        self.context.set_admission(admission);
        self
    }

    /// Enables the decryption of SOPS files.
    pub(crate) fn with_sops(mut self, sops: Option<std::sync::Arc<dyn Sops>>) -> Self {
        self.context.sops = sops;
        self
    }

    /// Enables the creation and import of keys for image signatures.
    pub(crate) fn with_key_codec(mut self, codec: Option<std::sync::Arc<dyn KeyCodec>>) -> Self {
        self.context.key_codec = codec;
        self
    }

    /// Sets the source of the measurements of canary releases.
    pub(crate) fn with_canaries(mut self, canaries: crate::canary::CanaryStatuses) -> Self {
        self.context.canaries = canaries;
        self
    }

    /// Enables the methods that call other nodes.
    pub(crate) fn with_credentials(mut self, credentials: swarm_ca::Credentials) -> Self {
        self.context.credentials = Some(credentials.clone());
        self.context.backup_reader = Some(std::sync::Arc::new(credentials));
        self
    }
}

/// Implements the gRPC service by mapping each RPC to a handler function.
macro_rules! control {
    ($($call:ident($request:ident) -> $response:ident = $($verb:ident)::+;)*) => {
        impl control_server::Control for Control {
            $(async fn $call(
                &self,
                request: Request<$request>,
            ) -> Result<Response<$response>, Status> {
                let context = self.context.for_request(stringify!($call), &request)?;
                swarm_api::audit::set_object(&request, |message| {
                    audit_resource::describe(message, &context.store.view()).unwrap_or_default()
                });
                let response = $($verb)::+(&context, request.into_inner()).await;
                let mut response = response.map_err(Status::from)?;
                redact::response(&mut response, context.client.as_ref());
                Ok(Response::new(response))
            })*
        }
    };
}

control! {
    get_cluster(GetClusterRequest) -> GetClusterResponse = cluster::get;
    update_cluster(UpdateClusterRequest) -> UpdateClusterResponse = cluster::update;
    get_unlock_key(GetUnlockKeyRequest) -> GetUnlockKeyResponse = cluster::keys::get_unlock_key;
    get_recovery_key(GetRecoveryKeyRequest) -> GetRecoveryKeyResponse =
        cluster::keys::get_recovery_key;
    rotate_root_ca(RotateRootCaRequest) -> RotateRootCaResponse = cluster::root_ca::rotate;
    create_join_token(CreateJoinTokenRequest) -> CreateJoinTokenResponse =
        cluster::join_token::create;
    revoke_join_token(RevokeJoinTokenRequest) -> RevokeJoinTokenResponse =
        cluster::join_token::revoke;
    create_api_client(CreateApiClientRequest) -> CreateApiClientResponse = api_client::create;
    remove_api_client(RemoveApiClientRequest) -> RemoveApiClientResponse = api_client::remove;
    get_registry(GetRegistryRequest) -> GetRegistryResponse = registry::get;
    remove_registry(RemoveRegistryRequest) -> RemoveRegistryResponse = registry::remove;
    create_registry(CreateRegistryRequest) -> CreateRegistryResponse = registry::create;
    create_registry_cache(CreateRegistryCacheRequest) -> CreateRegistryCacheResponse =
        registry::cache::create;
    remove_registry_cache(RemoveRegistryCacheRequest) -> RemoveRegistryCacheResponse =
        registry::cache::remove;
    list_stack_quotas(ListStackQuotasRequest) -> ListStackQuotasResponse = stack_quota::list;
    set_stack_quota(SetStackQuotaRequest) -> SetStackQuotaResponse = stack_quota::set;
    remove_stack_quota(RemoveStackQuotaRequest) -> RemoveStackQuotaResponse = stack_quota::remove;

    apply_stack(ApplyStackRequest) -> ApplyStackResponse = stack::apply;
    upload_stack_files(UploadStackFilesRequest) -> UploadStackFilesResponse = stack::upload;
    rollback_stack(RollbackStackRequest) -> RollbackStackResponse = stack::roll_back;
    remove_stack(RemoveStackRequest) -> RemoveStackResponse = stack::remove;
    list_stacks(ListStacksRequest) -> ListStacksResponse = stack::list;
    get_stack(GetStackRequest) -> GetStackResponse = stack::get;
    diff_stack(DiffStackRequest) -> DiffStackResponse = stack::compare;
    follow_stack(FollowStackRequest) -> FollowResponse = stack::follow::follow;
    unfollow_stack(UnfollowStackRequest) -> UnfollowStackResponse = stack::follow::unfollow;
    sync_stack(SyncStackRequest) -> FollowResponse = stack::follow::sync;
    suspend_stack(SuspendStackRequest) -> FollowResponse = stack::follow::suspend;
    resume_stack(ResumeStackRequest) -> FollowResponse = stack::follow::resume;
    report_stack_sync(ReportStackSyncRequest) -> ReportStackSyncResponse = stack::follow::report;

    create_notification_target(CreateNotificationTargetRequest)
        -> CreateNotificationTargetResponse = notification::create;
    list_notification_targets(ListNotificationTargetsRequest) -> ListNotificationTargetsResponse =
        notification::list;
    remove_notification_target(RemoveNotificationTargetRequest)
        -> RemoveNotificationTargetResponse = notification::remove;
    test_notification_target(TestNotificationTargetRequest) -> TestNotificationTargetResponse =
        notification::test;

    list_routes(ListRoutesRequest) -> ListRoutesResponse = route_status::list;
    list_certificates(ListCertificatesRequest) -> ListCertificatesResponse = certificate::list;
    renew_route_certificate(RenewRouteCertificateRequest) -> RenewRouteCertificateResponse =
        certificate::renew;
    enable_acme(EnableAcmeRequest) -> EnableAcmeResponse = acme::enable;
    disable_acme(DisableAcmeRequest) -> DisableAcmeResponse = acme::disable;
    set_dns_provider(SetDnsProviderRequest) -> SetDnsProviderResponse = dns_provider::set;
    remove_dns_provider(RemoveDnsProviderRequest) -> RemoveDnsProviderResponse =
        dns_provider::remove;

    add_trust_rule(AddTrustRuleRequest) -> AddTrustRuleResponse = trust_policy::add_rule;
    remove_trust_rule(RemoveTrustRuleRequest) -> RemoveTrustRuleResponse =
        trust_policy::remove_rule;
    test_trust_policy(TestTrustPolicyRequest) -> TestTrustPolicyResponse =
        trust_policy::evidence::test;
    get_trust_status(GetTrustStatusRequest) -> GetTrustStatusResponse = trust_policy::status::get;
    list_registry_images(ListRegistryImagesRequest) -> ListRegistryImagesResponse =
        registry_content::list;
    remove_registry_image(RemoveRegistryImageRequest) -> RemoveRegistryImageResponse =
        registry_content::remove;
    collect_registry_garbage(CollectRegistryGarbageRequest) -> CollectRegistryGarbageResponse =
        registry_content::collect_garbage;
    set_retention_rule(SetRetentionRuleRequest) -> RetentionResponse =
        registry_content::retention::set_rule;
    remove_retention_rule(RemoveRetentionRuleRequest) -> RetentionResponse =
        registry_content::retention::remove_rule;
    set_retention_schedule(SetRetentionScheduleRequest) -> RetentionResponse =
        registry_content::retention::set_schedule;

    list_nodes(ListNodesRequest) -> ListNodesResponse = node::list;
    get_node(GetNodeRequest) -> GetNodeResponse = node::get;
    update_node(UpdateNodeRequest) -> UpdateNodeResponse = node::update;
    remove_node(RemoveNodeRequest) -> RemoveNodeResponse = node::remove;

    create_service(CreateServiceRequest) -> CreateServiceResponse = service::create;
    list_services(ListServicesRequest) -> ListServicesResponse = service::list;
    get_service(GetServiceRequest) -> GetServiceResponse = service::get;
    update_service(UpdateServiceRequest) -> UpdateServiceResponse = service::update;
    remove_service(RemoveServiceRequest) -> RemoveServiceResponse = service::remove;
    batch_update_services(BatchUpdateServicesRequest) -> BatchUpdateServicesResponse =
        service::batch_update;
    get_canary(GetCanaryRequest) -> GetCanaryResponse = canary::get;
    promote_service(PromoteServiceRequest) -> PromoteServiceResponse = canary::promote;

    list_tasks(ListTasksRequest) -> ListTasksResponse = task::list;
    get_task(GetTaskRequest) -> GetTaskResponse = task::get;
    connect_task(ConnectTaskRequest) -> ConnectTaskResponse = task::connect::connect;
    disconnect_task(DisconnectTaskRequest) -> DisconnectTaskResponse = task::connect::disconnect;
    explain_placement(ExplainPlacementRequest) -> ExplainPlacementResponse = dry_run::explain;
    rebalance(RebalanceRequest) -> RebalanceResponse = rebalance::rebalance;
    simulate_change(SimulateChangeRequest) -> SimulateChangeResponse = dry_run::simulate;

    create_network(CreateNetworkRequest) -> CreateNetworkResponse = network::create;
    list_networks(ListNetworksRequest) -> ListNetworksResponse = network::list;
    get_network(GetNetworkRequest) -> GetNetworkResponse = network::get;
    update_network(UpdateNetworkRequest) -> UpdateNetworkResponse = network::update;
    get_address_usage(GetAddressUsageRequest) -> GetAddressUsageResponse = network::usage;
    remove_network(RemoveNetworkRequest) -> RemoveNetworkResponse = network::remove;

    list_volumes(ListVolumesRequest) -> ListVolumesResponse = volume::list::list;
    move_volume(MoveVolumeRequest) -> VolumeOperationResponse = volume::movement::start;
    backup_volume(BackupVolumeRequest) -> VolumeOperationResponse = volume::backup::back_up;
    verify_volume(VerifyVolumeRequest) -> VolumeOperationResponse = volume::backup::verify;
    restore_volume(RestoreVolumeRequest) -> VolumeOperationResponse = volume::restore::restore;
    cancel_volume_operation(CancelVolumeOperationRequest) -> VolumeOperationResponse =
        volume::operation::cancel;
    abandon_volume(AbandonVolumeRequest) -> AbandonVolumeResponse = volume::abandon::abandon;
    remove_volume(RemoveVolumeRequest) -> RemoveVolumeResponse = volume::removal::remove_volume;
    list_backups(ListBackupsRequest) -> ListBackupsResponse = volume::repository::list_backups;
    set_backup_target(SetBackupTargetRequest) -> SetBackupTargetResponse = backup_target::set;
    remove_backup_target(RemoveBackupTargetRequest) -> RemoveBackupTargetResponse =
        backup_target::remove;
    get_backup_repository(GetBackupRepositoryRequest) -> GetBackupRepositoryResponse =
        backup_target::get_repository;

    create_secret(CreateSecretRequest) -> CreateSecretResponse = secret::create;
    list_secrets(ListSecretsRequest) -> ListSecretsResponse = secret::list;
    get_secret(GetSecretRequest) -> GetSecretResponse = secret::get;
    update_secret(UpdateSecretRequest) -> UpdateSecretResponse = secret::update;
    remove_secret(RemoveSecretRequest) -> RemoveSecretResponse = secret::remove;
    update_secret_data(UpdateSecretDataRequest) -> UpdateDataResponse = secret::update_data;
    ensure_age_key(EnsureAgeKeyRequest) -> EnsureAgeKeyResponse = age_key::ensure;

    create_trust_key(CreateTrustKeyRequest) -> CreateTrustKeyResponse = trust_key::create;
    list_trust_keys(ListTrustKeysRequest) -> ListTrustKeysResponse = trust_key::list;
    update_trust_key(UpdateTrustKeyRequest) -> UpdateTrustKeyResponse = trust_key::update;
    remove_trust_key(RemoveTrustKeyRequest) -> RemoveTrustKeyResponse = trust_key::remove;

    create_config(CreateConfigRequest) -> CreateConfigResponse = config::create;
    list_configs(ListConfigsRequest) -> ListConfigsResponse = config::list;
    get_config(GetConfigRequest) -> GetConfigResponse = config::get;
    update_config(UpdateConfigRequest) -> UpdateConfigResponse = config::update;
    remove_config(RemoveConfigRequest) -> RemoveConfigResponse = config::remove;
    update_config_data(UpdateConfigDataRequest) -> UpdateDataResponse = config::update_data;
}
