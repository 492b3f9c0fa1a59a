//! The cluster's CA for routes. It is created with the cluster, so that clients can trust it before
//! the first route exists.

use std::time::SystemTime;

use swarm_api::Cluster;
use swarm_ca::CaError;
use swarm_ca::http::HttpAuthority;

/// Returns the cluster's CA for routes, if it exists.
pub fn authority(cluster: &Cluster) -> Option<HttpAuthority> {
    let certificate_pem = cluster.certificates.as_ref()?.ca_pem.clone();
    let key_pem = cluster.keys.as_ref()?.certificates.as_ref()?.ca_key_pem.clone().into();
    (!certificate_pem.is_empty()).then_some(HttpAuthority { certificate_pem, key_pem })
}

/// Generates the cluster's CA for routes, unless it exists.
pub fn add_authority(cluster: &mut Cluster, now: SystemTime) -> Result<(), CaError> {
    if authority(cluster).is_none() {
        let HttpAuthority { certificate_pem, key_pem } = HttpAuthority::generate(&cluster.id, now)?;
        cluster.certificates.get_or_insert_default().ca_pem = certificate_pem;
        let keys = cluster.keys.get_or_insert_default().certificates.get_or_insert_default();
        keys.ca_key_pem = key_pem.to_string();
    }
    Ok(())
}
