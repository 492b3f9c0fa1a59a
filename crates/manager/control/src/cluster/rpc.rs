//! Maps the RPCs of the `Clusters` service to their handlers and audited objects.

use swarm_api::NodeRole;

use crate::{Control, api_client, cluster};

crate::control_service! {
    impl clusters_server::Clusters for Control;

    get_cluster(GetClusterRequest) -> GetClusterResponse = cluster::get;
    update_cluster(UpdateClusterRequest) -> UpdateClusterResponse = cluster::update,
        audit |_, _| "cluster".into();
    get_unlock_key(GetUnlockKeyRequest) -> GetUnlockKeyResponse = cluster::keys::get_unlock_key,
        audit |_, _| "unlock key".into();
    get_recovery_key(GetRecoveryKeyRequest) -> GetRecoveryKeyResponse =
        cluster::keys::get_recovery_key,
        audit |_, _| "recovery key".into();
    rotate_root_ca(RotateRootCaRequest) -> RotateRootCaResponse = cluster::root_ca::rotate,
        audit |_, _| "root certificate".into();
    create_join_token(CreateJoinTokenRequest) -> CreateJoinTokenResponse =
        cluster::join_token::create,
        audit |request, _| match request.role() {
            NodeRole::Worker => format!("join token {:.12} (worker)", request.digest),
            NodeRole::Manager => format!("join token {:.12} (manager)", request.digest),
        };
    revoke_join_token(RevokeJoinTokenRequest) -> RevokeJoinTokenResponse =
        cluster::join_token::revoke,
        audit |request, _| format!("join token {:.12}", request.digest);
    create_api_client(CreateApiClientRequest) -> CreateApiClientResponse = api_client::create,
        audit |request, _| format!("client {}", request.name);
    resume_api_clients(ResumeApiClientsRequest) -> ResumeApiClientsResponse = super::suspension::resume,
        audit |request, _| super::suspension::describe(request);
    remove_api_client(RemoveApiClientRequest) -> RemoveApiClientResponse = api_client::remove,
        audit |request, view| api_client::describe(view, &request.client);
}
