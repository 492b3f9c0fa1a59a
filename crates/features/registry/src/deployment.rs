//! The cluster registry. Every node receives its hostnames and certificate in its session; only
//! managers receive the credentials. The registry and each cache are an [`Instance`], which the
//! [`controller`] keeps up to date.

pub(crate) mod cache;
pub(crate) mod controller;
mod files;
mod hosts;
mod instance;
mod service_spec;

use swarm_access::error::ApiError;
use swarm_api::stack::REGISTRY_NAME;
use swarm_control::context::{ControlContext, stored_cluster};
use swarm_raft_store::View;
use swarm_rpc::prelude::*;

use self::instance::Instance;

/// Maximum number of hostnames that a request may add to those of the managers.
const MAX_EXTRA_NAMES: usize = 64;

pub async fn get(
    context: &ControlContext,
    _: GetRegistryRequest,
) -> Result<GetRegistryResponse, ApiError> {
    let view = context.view().await?;
    Ok(GetRegistryResponse { registry: stored_cluster(&view)?.registry.clone() })
}

/// Creates the registry with its service and secrets.
pub async fn create(
    context: &ControlContext,
    request: CreateRegistryRequest,
) -> Result<CreateRegistryResponse, ApiError> {
    let options = request.options.unwrap_or_default();
    let spec = service_spec::build(REGISTRY_NAME, &options)?;
    validate_names(&request.names)?;

    let host = hosts::with_port(hosts::LOOPBACK_NAMES[0], options.port);
    let registry = ClusterRegistry {
        hosts: vec![host.clone()],
        auth: Some(files::generate_credentials(host)),
        ..ClusterRegistry::default()
    };
    let state =
        RegistryState { spec: Some(spec), extra_names: request.names, ..RegistryState::default() };

    let commit = context.write_idempotent(|tx| {
        reject_existing(tx.view())?;
        let mut cluster = stored_cluster(tx.view())?.clone();
        cluster.registry = Some(registry.clone());
        Instance::create(context, tx, cluster, REGISTRY_NAME, state.clone())
    });
    commit.await?;

    let service_id = context.store.view().resolve::<Service>(REGISTRY_NAME)?.id.clone();
    Ok(CreateRegistryResponse { service_id })
}

/// Removes the registry with its service and secrets.
pub async fn remove(
    context: &ControlContext,
    _: RemoveRegistryRequest,
) -> Result<RemoveRegistryResponse, ApiError> {
    let commit = context.write_idempotent(|tx| {
        let mut cluster = stored_cluster(tx.view())?.clone();
        cluster.registry = None;
        instance::remove(tx, cluster, REGISTRY_NAME)
    });
    commit.await.map(|_| RemoveRegistryResponse {})
}

/// Returns the expiry of the registry's certificate in seconds since the Unix epoch.
pub fn certificate_expiry(view: &View) -> Option<i64> {
    Some(view.cluster()?.registry.as_ref()?.certificate_expires_at?.seconds)
}

fn reject_existing(view: &View) -> Result<(), ApiError> {
    let Some(existing) = &stored_cluster(view)?.registry else { return Ok(()) };
    let host = existing.hosts.first().map_or("", String::as_str);
    Err(ApiError::AlreadyExists(format!(
        "the swarm already has a registry at {host}: remove it with 'swarmctl registry destroy'"
    )))
}

fn validate_names(names: &[String]) -> Result<(), ApiError> {
    if names.len() > MAX_EXTRA_NAMES {
        let message = format!("a registry can have at most {MAX_EXTRA_NAMES} additional hostnames");
        return Err(ApiError::Invalid(message));
    }

    match names.iter().find(|name| !hosts::is_valid_name(name)) {
        Some(name) => Err(ApiError::Invalid(format!(
            "invalid registry hostname {name:?}: expected a DNS name or an IP address, without a \
             port"
        ))),
        None => Ok(()),
    }
}
