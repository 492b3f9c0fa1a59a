//! Secret handlers. Secret data is sent only to nodes with tasks that use it and never appears in
//! responses.

mod rpc;

use swarm_access::error::ApiError;
use swarm_api::object::Stored;
use swarm_rpc::prelude::*;

use crate::context::ControlContext;
use crate::operator::ownership::stack_name;
use crate::page::Page;
use crate::{filter, redact, secret_config, sops};

pub async fn create(
    context: &ControlContext,
    request: CreateSecretRequest,
) -> Result<CreateSecretResponse, ApiError> {
    let mut spec = request.spec;
    if let Some(spec) = &mut spec {
        let stack = stack::namespace(spec.annotations.as_ref()).to_owned();
        sops::decrypt_secret(context, &stack, spec).await?;
    }

    let secret =
        secret_config::create(context, |id| Secret { id, spec, ..Secret::default() }).await?;
    Ok(CreateSecretResponse { secret: Some(redact::secret(secret)) })
}

pub async fn list(
    context: &ControlContext,
    request: ListSecretsRequest,
) -> Result<ListSecretsResponse, ApiError> {
    let filter = filter::compile(request.filters.as_ref())?;
    let page = Page::start(context, request.cursor.as_deref()).await?;

    let secrets = page
        .remaining::<Secret>()
        .filter(|secret| filter.matches(*secret, &[secret.name()]))
        .cloned()
        .map(redact::secret);
    let (secrets, info) = page.fill(secrets);
    Ok(ListSecretsResponse { secrets, page: info })
}

pub async fn get(
    context: &ControlContext,
    request: GetSecretRequest,
) -> Result<GetSecretResponse, ApiError> {
    let view = context.view().await?;
    let secret = view.resolve::<Secret>(&request.secret)?.clone();
    Ok(GetSecretResponse { secret: Some(redact::secret(secret)) })
}

/// Replaces the labels of a secret. Its data is changed with [`update_data`].
pub async fn update(
    context: &ControlContext,
    request: UpdateSecretRequest,
) -> Result<UpdateSecretResponse, ApiError> {
    let desired = request.spec.map(|spec| Secret { spec: Some(spec), ..Secret::default() });
    let secret =
        secret_config::update(context, &request.secret_id, request.version, desired).await?;
    Ok(UpdateSecretResponse { secret: Some(redact::secret(secret)) })
}

/// Stores new data under the name of a secret, and updates the services that use it.
pub async fn update_data(
    context: &ControlContext,
    request: UpdateSecretDataRequest,
) -> Result<UpdateDataResponse, ApiError> {
    let UpdateSecretDataRequest { secret: reference, data, sops: sops_source } = request;
    let view = context.view().await?;
    let current = crate::stack::current_version::<Secret>(&view, &reference)?;
    let stack = stack_name(current);

    // The stack of the secret determines which keys may decrypt the data.
    let mut spec = SecretSpec { data, sops: sops_source, ..SecretSpec::default() };
    sops::decrypt_secret(context, stack, &mut spec).await?;

    crate::stack::update_data::<Secret>(context, &reference, stack, &spec.data).await
}

pub async fn remove(
    context: &ControlContext,
    request: RemoveSecretRequest,
) -> Result<RemoveSecretResponse, ApiError> {
    crate::stack::remove_file::<Secret>(context, &request.secret, request.may_remove_stack).await?;
    Ok(RemoveSecretResponse {})
}
