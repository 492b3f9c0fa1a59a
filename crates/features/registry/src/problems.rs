//! Problems of the cluster registry and the pull-through caches.

use std::time::Duration;

use swarm_api::stack::REGISTRY_NAME;
use swarm_api::time::UnixTime;
use swarm_api::{Cluster, Service};
use swarm_problem::{Check, Kind, Object, Report, Severity};
use swarm_raft_store::View;

use crate::content::collection;

/// Remaining validity below which a certificate is reported. The leader renews it months earlier.
const EXPIRY_WARNING: Duration = Duration::from_secs(30 * 24 * 3600);
const SEE_LOG: &str = "search the log of the leader for failures of the registry controller";

const REGISTRY_MISSING: Kind = Kind::new(
    "registry-missing",
    Severity::Error,
    "The service of the cluster registry or of a cache does not exist.",
);
const REGISTRY_CERTIFICATE_EXPIRING: Kind = Kind::new(
    "registry-certificate-expiring",
    Severity::Warning,
    "The certificate of the cluster registry expires within 30 days.",
);
const REGISTRY_GC_FAILED: Kind = Kind::new(
    "registry-gc-failed",
    Severity::Warning,
    "The last scheduled garbage collection of the registry failed.",
);

pub(crate) struct Registries;

impl Check<View> for Registries {
    fn kinds(&self) -> &'static [Kind] {
        &[REGISTRY_MISSING, REGISTRY_CERTIFICATE_EXPIRING, REGISTRY_GC_FAILED]
    }

    fn check(&self, view: &View, now: UnixTime, report: &mut Report) {
        let Some(cluster) = view.cluster() else { return };
        check_instances(cluster, |name| view.by_name::<Service>(name).is_none(), now, report);

        if let Some(retention) = collection::active_retention(view)
            && retention.period().is_some()
            && let Some(last) = &retention.last_collection
            && !last.error.is_empty()
        {
            let cause = format!("garbage collection failed: {}", last.error);
            let remedy = "fix the cause, then run 'swarmctl registry gc'";
            report.add(&REGISTRY_GC_FAILED, Object::only("registry"), cause, remedy);
        }
    }
}

fn check_instances(
    cluster: &Cluster,
    is_missing: impl Fn(&str) -> bool,
    now: UnixTime,
    report: &mut Report,
) {
    if let Some(registry) = &cluster.registry {
        let expires_at = registry.certificate_expires_at.as_ref().map(UnixTime::from);
        if is_missing(REGISTRY_NAME) {
            // Only a registry that the managers have adopted has an expiry time.
            let remedy = match expires_at {
                Some(_) => SEE_LOG,
                None => "run 'swarmctl registry destroy' and 'swarmctl registry create'",
            };
            let cause = format!("service {REGISTRY_NAME} does not exist");
            report.add(&REGISTRY_MISSING, Object::only("registry"), cause, remedy);
        }

        if expires_at.is_some_and(|at| at < now + EXPIRY_WARNING) {
            let cause = "the certificate has expired or expires within 30 days";
            report.add(&REGISTRY_CERTIFICATE_EXPIRING, Object::only("registry"), cause, SEE_LOG);
        }
    }

    for cache in cluster.registry_caches.iter().filter(|cache| is_missing(&cache.service)) {
        let object = Object::named("registry cache", &cache.upstream);
        let cause = format!("service {} does not exist", cache.service);
        report.add(&REGISTRY_MISSING, object, cause, SEE_LOG);
    }
}

#[cfg(test)]
mod tests {

    use swarm_api::{ClusterRegistry, RegistryCache};

    use super::*;

    #[test]
    fn reports_missing_services_and_expiring_certificate() {
        let certificate_expires_at = Some((UnixTime::EPOCH + EXPIRY_WARNING).into());
        let cluster = Cluster {
            registry: Some(ClusterRegistry { certificate_expires_at, ..Default::default() }),
            registry_caches: vec![RegistryCache::default()],
            ..Cluster::default()
        };
        let codes = |is_missing: bool, now| {
            let mut report = Report::default();
            check_instances(&cluster, |_| is_missing, now, &mut report);
            report.problems.into_iter().map(|problem| problem.code).collect::<Vec<_>>()
        };

        assert!(codes(false, UnixTime::EPOCH).is_empty());
        assert_eq!(codes(true, UnixTime::EPOCH), [REGISTRY_MISSING.code; 2]);
        assert_eq!(codes(false, UnixTime::from_nanos(1)), [REGISTRY_CERTIFICATE_EXPIRING.code]);
    }
}
