//! Maps the RPCs of the `Secrets` service to their handlers and audited objects.

use swarm_api::Secret;

use crate::audit_resource::{describe_existing, describe_new, spec_name};
use crate::{Control, age_key, secret};

crate::control_service! {
    impl secrets_server::Secrets for Control;

    create_secret(CreateSecretRequest) -> CreateSecretResponse = secret::create,
        audit |request, _|
            describe_new::<Secret>(spec_name(request.spec.as_ref(), |s| &s.annotations));
    list_secrets(ListSecretsRequest) -> ListSecretsResponse = secret::list;
    get_secret(GetSecretRequest) -> GetSecretResponse = secret::get;
    update_secret(UpdateSecretRequest) -> UpdateSecretResponse = secret::update,
        audit |request, view| describe_existing::<Secret>(view, &request.secret_id);
    remove_secret(RemoveSecretRequest) -> RemoveSecretResponse = secret::remove,
        audit |request, view| describe_existing::<Secret>(view, &request.secret);
    update_secret_data(UpdateSecretDataRequest) -> UpdateDataResponse = secret::update_data,
        audit |request, view| describe_existing::<Secret>(view, &request.secret);
    ensure_age_key(EnsureAgeKeyRequest) -> EnsureAgeKeyResponse = age_key::ensure,
        audit |request, _| age_key::describe(request);
}
