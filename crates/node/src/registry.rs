//! The cluster's own registry as this node uses it, by the managers' last word. Every node publishes its port, so it is reached
//! on the loopback address.

use std::net::Ipv4Addr;
use std::sync::Arc;

use swarm_agent::session_state::SessionState;
use swarm_engine::image::{KnownRegistries, KnownRegistry, RegistryAuth};
use tokio::sync::watch;

/// None while the node is in no cluster, or in one without a registry.
pub fn known(session: watch::Receiver<SessionState>) -> KnownRegistries {
    KnownRegistries::new(Arc::new(move |host| find(&session.borrow(), host)))
}

fn find(session: &SessionState, host: &str) -> Option<KnownRegistry> {
    let registry = session.message.as_ref()?.registry.as_ref()?;
    let known = registry.hosts.iter().find(|known| *known == host)?;
    let (_, port) = known.rsplit_once(':')?;
    let auth = registry.auth.as_ref();
    Some(KnownRegistry {
        address: format!("{}:{port}", Ipv4Addr::LOCALHOST),
        certificate: registry.certificate_pem.clone().into_bytes(),
        auth: auth.and_then(|it| RegistryAuth::new(&it.username, &it.password, &it.identity_token)),
    })
}

#[cfg(test)]
mod tests {
    use swarm_api::{ClusterRegistry, SessionMessage};

    use super::*;

    #[test]
    fn the_registry_is_known_by_each_of_its_names_and_reached_on_this_node() {
        let auth = swarm_api::RegistryAuth { username: "u".into(), ..Default::default() };
        let registry = ClusterRegistry {
            hosts: vec!["localhost:5000".into(), "m1:5000".into()],
            auth: Some(auth),
            ..ClusterRegistry::default()
        };
        let message = SessionMessage { registry: Some(registry), ..SessionMessage::default() };
        let session = SessionState { message: Some(message), ..SessionState::default() };
        assert_eq!(find(&session, "m1:5000").unwrap().address, "127.0.0.1:5000");
        assert!(find(&session, "m1:5001").is_none() && find(&session, "m1").is_none());
        assert!(find(&SessionState::default(), "m1:5000").is_none());
    }
}
