//! Checks of the cluster registry and the pull-through caches.

use std::time::{Duration, SystemTime};

use swarm_api::stack::REGISTRY_NAME;
use swarm_api::time::{to_nanos, unix_nanos};
use swarm_api::{Cluster, Finding, Service};

/// Remaining validity below which a certificate is reported. The leader renews it months earlier.
const EXPIRY_WARNING: Duration = Duration::from_secs(30 * 24 * 3600);
const SEE_LOG: &str = "search the log of the leader for 'failed to reconcile registry'";

/// Returns the problems that the leader has failed to correct.
pub fn findings(cluster: &Cluster, services: &[Service], now: SystemTime) -> Vec<Finding> {
    let is_missing = |name: &str| services.iter().all(|service| service.spec_name() != name);
    let mut findings = Vec::new();
    let mut add = |subject: String, problem: String, remedy: &str| {
        findings.push(Finding { subject, problem, remedy: remedy.to_owned() });
    };
    if let Some(registry) = &cluster.registry {
        let expires_at = registry.certificate_expires_at.as_ref().map(to_nanos);
        if is_missing(REGISTRY_NAME) {
            // Only a registry that the managers have adopted has an expiry time.
            let remedy = match expires_at {
                Some(_) => SEE_LOG,
                None => "run 'swarmctl registry destroy' and 'swarmctl registry create'",
            };
            add("registry".into(), format!("service {REGISTRY_NAME} does not exist"), remedy);
        }
        if expires_at.is_some_and(|at| at < unix_nanos(now + EXPIRY_WARNING)) {
            let problem = "the certificate has expired or expires within 30 days";
            add("registry".into(), problem.into(), SEE_LOG);
        }
    }
    for cache in cluster.registry_caches.iter().filter(|cache| is_missing(&cache.service)) {
        let problem = format!("service {} does not exist", cache.service);
        add(format!("registry cache {}", cache.upstream), problem, SEE_LOG);
    }
    findings
}

#[cfg(test)]
mod tests {
    use swarm_api::time::timestamp;
    use swarm_api::{Annotations, ClusterRegistry, RegistryCache, ServiceSpec};

    use super::*;

    #[test]
    fn reports_missing_services_and_expiring_certificate() {
        let now = SystemTime::now();
        let certificate_expires_at = Some(timestamp(now + 2 * EXPIRY_WARNING));
        let cache =
            RegistryCache { upstream: "ghcr.io".into(), service: "c".into(), ..Default::default() };
        let cluster = Cluster {
            registry: Some(ClusterRegistry { certificate_expires_at, ..Default::default() }),
            registry_caches: vec![cache],
            ..Cluster::default()
        };
        let services = [REGISTRY_NAME, "c"].map(|name| {
            let annotations = Some(Annotations { name: name.into(), ..Annotations::default() });
            let spec = Some(ServiceSpec { annotations, ..ServiceSpec::default() });
            Service { spec, ..Service::default() }
        });
        assert!(findings(&cluster, &services, now).is_empty());
        assert!(findings(&Cluster::default(), &[], now).is_empty());
        let missing = findings(&cluster, &[], now);
        let subjects: Vec<&str> = missing.iter().map(|f| f.subject.as_str()).collect();
        assert_eq!(subjects, ["registry", "registry cache ghcr.io"]);
        let late = findings(&cluster, &services, now + 2 * EXPIRY_WARNING);
        assert!(late.len() == 1 && late[0].problem.contains("certificate"), "{late:?}");
    }
}
