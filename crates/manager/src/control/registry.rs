//! The registry that the cluster runs for itself. Every node receives its names and certificate with its session. Only managers
//! receive the login.

use swarm_api::image::ImageRef;
use swarm_api::*;

use super::context::{ControlContext, stored_cluster};
use crate::error::ApiError;
use crate::level::refuse_lost;

/// Every node is told of all names.
const HOSTS_MAX: usize = 256;
/// Most bytes of the certificate, which has all names as well.
const CERTIFICATE_MAX: usize = 64 << 10;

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
    request.registry.as_ref().map_or(Ok(()), check)?;
    let written = context.write_once(|tx| {
        refuse_lost(tx.view(), std::iter::once(&level::REGISTRY))?;
        let mut cluster = stored_cluster(tx.view())?.clone();
        if let (Some(known), Some(_)) = (&cluster.registry, &request.registry) {
            let host = known.hosts.first().map_or("", String::as_str);
            let text = format!("the swarm has a registry already, {host}: remove it first");
            return Err(ApiError::Taken(text));
        }
        cluster.registry.clone_from(&request.registry);
        Ok(tx.update(cluster)?)
    });
    written.await.map(|_| SetRegistryResponse {})
}

fn check(registry: &ClusterRegistry) -> Result<(), ApiError> {
    let invalid = |text: String| Err(ApiError::Invalid(text));
    if registry.hosts.is_empty() || registry.hosts.len() > HOSTS_MAX {
        return invalid(format!("a registry has 1 to {HOSTS_MAX} names"));
    }
    // Any image will do, because only its registry counts.
    let is_host = |host: &str| {
        ImageRef::parse(&format!("{host}/image")).is_ok_and(|image| image.domain == host)
            && host.rsplit_once(':').is_some()
    };
    if let Some(host) = registry.hosts.iter().find(|host| !is_host(host)) {
        return invalid(format!("invalid name of a registry \"{host}\": want HOST:PORT"));
    }
    if registry.certificate_pem.len() > CERTIFICATE_MAX {
        return invalid(format!("its certificate is longer than {CERTIFICATE_MAX} bytes"));
    }
    if registry.auth.as_ref().is_none_or(|auth| auth.username.is_empty()) {
        return invalid("a registry without a login would be open to everybody".into());
    }
    Ok(())
}
