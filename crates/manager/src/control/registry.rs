//! The registry that the cluster runs for itself. Every node receives its names and certificate with its session. Only managers
//! receive the login.

use swarm_api::image::ImageRef;
use swarm_api::*;

use super::context::{ControlContext, stored_cluster};
use crate::error::ApiError;
use crate::feature_gate::require_support;

/// Every node is told of all names.
const MAX_HOSTS: usize = 256;
/// Most bytes of the certificate, which has all names as well.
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
    let commit = context.write_once(|tx| {
        require_support(tx.view(), std::iter::once(&feature_gate::REGISTRY))?;
        let mut cluster = stored_cluster(tx.view())?.clone();
        if let (Some(existing), Some(_)) = (&cluster.registry, &request.registry) {
            let host = existing.hosts.first().map_or("", String::as_str);
            let message = format!("the swarm has a registry already, {host}: remove it first");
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
        return invalid(format!("a registry has 1 to {MAX_HOSTS} names"));
    }
    // Any image will do, because only its registry counts.
    let is_host = |host: &str| {
        ImageRef::parse(&format!("{host}/image")).is_ok_and(|image| image.domain == host)
            && host.rsplit_once(':').is_some()
    };
    if let Some(host) = registry.hosts.iter().find(|host| !is_host(host)) {
        return invalid(format!("invalid name of a registry \"{host}\": want HOST:PORT"));
    }
    if registry.certificate_pem.len() > MAX_CERTIFICATE_BYTES {
        return invalid(format!("its certificate is longer than {MAX_CERTIFICATE_BYTES} bytes"));
    }
    if registry.auth.as_ref().is_none_or(|auth| auth.username.is_empty()) {
        return invalid("a registry without a login would be open to everybody".into());
    }
    Ok(())
}
