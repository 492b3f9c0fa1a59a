//! Pull-through caches. A registry in proxy mode has one upstream registry and rejects pushes, so
//! each has its own service.

use swarm_access::error::ApiError;
use swarm_api::stack::REGISTRY_CACHE_PREFIX;
use swarm_control::context::{ControlContext, stored_cluster};
use swarm_rpc::prelude::*;

use super::instance::{self, Instance};
use super::{files, hosts, service_spec};

/// Maximum number of caches. The full list is sent to every node.
const MAX_CACHES: usize = 16;
/// Maximum length of the part of a service name that identifies the upstream registry. Secret names
/// add a suffix to it.
const MAX_SLUG_LEN: usize = 32;
/// Maximum size in bytes of the CA certificates for an upstream registry.
const MAX_CA_BYTES: usize = 16 << 10;
/// Docker Hub's host in image references.
const DOCKER_HUB: &str = "docker.io";
const DOCKER_HUB_URL: &str = "https://registry-1.docker.io";

/// Creates a cache with its service and secrets.
pub async fn create(
    context: &ControlContext,
    request: CreateRegistryCacheRequest,
) -> Result<CreateRegistryCacheResponse, ApiError> {
    let CreateRegistryCacheRequest { options, upstream, url, upstream_ca_pem } = request;
    let options = options.unwrap_or_default();
    let url = upstream_url(&upstream, &url)?;
    let service = service_name(&upstream);

    let mut spec = service_spec::build(&service, &options)?;
    if !upstream_ca_pem.is_empty() {
        validate_ca(&upstream_ca_pem)?;
        let container = spec.task.get_or_insert_default().container.get_or_insert_default();
        container.env.push(format!("SSL_CERT_FILE={}/{}", files::DIRECTORY, files::UPSTREAM_CA));
    }

    let host = hosts::with_port(hosts::LOOPBACK_NAMES[0], options.port);
    let auth = Some(files::generate_credentials(host));
    let cache =
        RegistryCache { upstream, url, service, port: options.port, auth, ..Default::default() };
    let state = RegistryState { spec: Some(spec), upstream_ca_pem, ..RegistryState::default() };

    let commit = context.write_idempotent(|tx| {
        let mut cluster = stored_cluster(tx.view())?.clone();
        check_conflicts(&cluster, &cache.upstream)?;
        cluster.registry_caches.push(cache.clone());
        cluster.registry_caches.sort_by(|a, b| a.upstream.cmp(&b.upstream));
        Instance::create(context, tx, cluster, &cache.service, state.clone())
    });
    commit.await?;

    let service_id = context.store.view().resolve::<Service>(&cache.service)?.id.clone();
    Ok(CreateRegistryCacheResponse { service_id })
}

/// Removes a cache with its service and secrets. Its volume is kept.
pub async fn remove(
    context: &ControlContext,
    RemoveRegistryCacheRequest { upstream }: RemoveRegistryCacheRequest,
) -> Result<RemoveRegistryCacheResponse, ApiError> {
    let commit = context.write_idempotent(|tx| {
        let mut cluster = stored_cluster(tx.view())?.clone();
        let index = cluster.registry_caches.iter().position(|cache| cache.upstream == upstream);
        let index =
            index.ok_or_else(|| ApiError::NotFound(format!("no cache exists for {upstream}")))?;
        let cache = cluster.registry_caches.remove(index);
        instance::remove(tx, cluster, &cache.service)
    });
    commit.await.map(|_| RemoveRegistryCacheResponse {})
}

fn check_conflicts(cluster: &Cluster, upstream: &str) -> Result<(), ApiError> {
    if cluster.registry_caches.iter().any(|cache| cache.upstream == upstream) {
        return Err(ApiError::AlreadyExists(format!("a cache for {upstream} already exists")));
    }
    if cluster.registry.iter().flat_map(|registry| &registry.hosts).any(|host| host == upstream) {
        let message = format!("{upstream} is the cluster registry, which cannot have a cache");
        return Err(ApiError::Invalid(message));
    }
    if cluster.registry_caches.len() >= MAX_CACHES {
        return Err(ApiError::Invalid(format!("a swarm can have at most {MAX_CACHES} caches")));
    }
    Ok(())
}

/// Validates the upstream registry, and returns `url` or its default.
fn upstream_url(upstream: &str, url: &str) -> Result<String, ApiError> {
    if !hosts::is_registry_host(upstream) {
        return Err(ApiError::Invalid(format!(
            "invalid registry {upstream:?}: expected HOST[:PORT] as in image references, such as \
             docker.io"
        )));
    }

    let url = url.trim_end_matches('/');
    match url.split_once("://") {
        None if url.is_empty() && upstream == DOCKER_HUB => Ok(DOCKER_HUB_URL.to_owned()),
        None if url.is_empty() => Ok(format!("https://{upstream}")),
        Some(("http" | "https", host)) if swarm_reference::is_valid_host(host) => {
            Ok(url.to_owned())
        }
        // The error omits the value, which can contain a password.
        _ => Err(ApiError::Invalid(
            "invalid URL: expected http[s]://HOST[:PORT] without credentials or a path".into(),
        )),
    }
}

fn validate_ca(pem: &str) -> Result<(), ApiError> {
    if pem.len() <= MAX_CA_BYTES && pem.contains("-----BEGIN CERTIFICATE-----") {
        return Ok(());
    }
    Err(ApiError::Invalid(format!(
        "invalid CA file: expected certificates in PEM format, at most {MAX_CA_BYTES} bytes"
    )))
}

/// Returns the name of the cache's service, such as `registry-cache-docker-io`.
fn service_name(upstream: &str) -> String {
    let slug: String = upstream
        .chars()
        .take(MAX_SLUG_LEN)
        .map(|c| if c.is_ascii_alphanumeric() { c.to_ascii_lowercase() } else { '-' })
        .collect();
    format!("{REGISTRY_CACHE_PREFIX}{}", slug.trim_matches('-'))
}
