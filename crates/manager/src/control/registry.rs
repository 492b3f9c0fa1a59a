//! Configuration of the cluster registry. Every node receives the hostnames and certificate in its session; only
//! managers receive the credentials.

use swarm_api::*;
use swarm_reference::ImageRef;

use super::context::{ControlContext, stored_cluster};
use crate::error::ApiError;
use crate::feature_gate::require_support;

/// Maximum number of registry hostnames. The full list is sent to every node.
const MAX_HOSTS: usize = 256;
/// Maximum size in bytes of the certificate, which includes all hostnames.
const MAX_CERTIFICATE_BYTES: usize = 64 << 10;

pub async fn get(
    context: &ControlContext,
    _: GetRegistryRequest,
) -> Result<GetRegistryResponse, ApiError> {
    let view = context.view().await?;
    Ok(GetRegistryResponse { registry: stored_cluster(&view)?.registry.clone() })
}

pub async fn set(
    context: &ControlContext,
    request: SetRegistryRequest,
) -> Result<SetRegistryResponse, ApiError> {
    request.registry.as_ref().map_or(Ok(()), validate)?;
    let commit = context.write_idempotent(|tx| {
        require_support(tx.view(), std::iter::once(&feature_gate::REGISTRY))?;
        let mut cluster = stored_cluster(tx.view())?.clone();
        if let (Some(existing), Some(_)) = (&cluster.registry, &request.registry) {
            let host = existing.hosts.first().map_or("", String::as_str);
            let message = format!("the swarm already has a registry at {host}: remove it first");
            return Err(ApiError::AlreadyExists(message));
        }
        cluster.registry.clone_from(&request.registry);
        Ok(tx.update(cluster)?)
    });
    commit.await.map(|_| SetRegistryResponse {})
}

fn validate(registry: &ClusterRegistry) -> Result<(), ApiError> {
    let invalid = |message: String| Err(ApiError::Invalid(message));
    if registry.hosts.is_empty() || registry.hosts.len() > MAX_HOSTS {
        return invalid(format!("a registry must have 1 to {MAX_HOSTS} hostnames"));
    }
    // The image name is a placeholder; only the registry domain is validated.
    let is_host = |host: &str| {
        ImageRef::parse(&format!("{host}/image")).is_ok_and(|image| image.registry == host)
            && host.rsplit_once(':').is_some()
    };
    if let Some(host) = registry.hosts.iter().find(|host| !is_host(host)) {
        return invalid(format!("invalid registry host \"{host}\": expected HOST:PORT"));
    }
    if registry.certificate_pem.len() > MAX_CERTIFICATE_BYTES {
        return invalid(format!("registry certificate exceeds {MAX_CERTIFICATE_BYTES} bytes"));
    }
    if registry.auth.as_ref().is_none_or(|auth| auth.username.is_empty()) {
        return invalid("registry credentials are required to prevent anonymous access".into());
    }
    Ok(())
}
