//! Resolves the cluster registry and the pull-through caches from the latest session message. Every
//! node publishes their ports, so they are reached on the loopback address.

use std::net::Ipv4Addr;
use std::sync::Arc;

use swarm_agent::session_state::SessionState;
use swarm_image::{RegistryAuth, TrustedRegistries, TrustedRegistry};
use tokio::sync::watch;

/// Returns a lookup for the cluster registry. The lookup returns `None` if the node is not in a
/// cluster or the cluster has no registry.
pub fn lookup(session: watch::Receiver<SessionState>) -> TrustedRegistries {
    let cache_session = session.clone();
    TrustedRegistries::new(Arc::new(move |host| find_registry(&session.borrow(), host)))
        .with_caches(Arc::new(move |host| find_cache(&cache_session.borrow(), host)))
}

fn find_cache(session: &SessionState, upstream: &str) -> Option<TrustedRegistry> {
    let caches = &session.message.as_ref()?.registry_caches;
    let cache = caches.iter().find(|cache| cache.upstream == upstream)?;
    Some(on_loopback(cache.port, &cache.certificate_pem, cache.auth.as_ref()))
}

fn find_registry(session: &SessionState, host: &str) -> Option<TrustedRegistry> {
    let registry = session.message.as_ref()?.registry.as_ref()?;
    let name = registry.hosts.iter().find(|name| *name == host)?;
    let (_, port) = name.rsplit_once(':')?;
    Some(on_loopback(port.parse().ok()?, &registry.certificate_pem, registry.auth.as_ref()))
}

fn on_loopback(
    port: u32,
    certificate_pem: &str,
    auth: Option<&swarm_api::RegistryAuth>,
) -> TrustedRegistry {
    TrustedRegistry {
        address: format!("{}:{port}", Ipv4Addr::LOCALHOST),
        certificate: certificate_pem.as_bytes().to_vec(),
        auth: auth.and_then(|auth| {
            RegistryAuth::new(&auth.username, &auth.password, &auth.identity_token)
        }),
    }
}

#[cfg(test)]
mod tests {
    use swarm_api::ClusterRegistry;
    use swarm_rpc::SessionMessage;

    use super::*;

    #[test]
    fn resolves_each_registry_host_to_loopback() {
        let auth = swarm_api::RegistryAuth { username: "u".into(), ..Default::default() };
        let registry = ClusterRegistry {
            hosts: vec!["localhost:5000".into(), "m1:5000".into()],
            auth: Some(auth),
            ..ClusterRegistry::default()
        };
        let message = SessionMessage { registry: Some(registry), ..SessionMessage::default() };
        let session = SessionState { message: Some(message), ..SessionState::default() };
        assert_eq!(find_registry(&session, "m1:5000").unwrap().address, "127.0.0.1:5000");
        assert!(
            find_registry(&session, "m1:5001").is_none() && find_registry(&session, "m1").is_none()
        );
        assert!(find_registry(&SessionState::default(), "m1:5000").is_none());
    }
}
