//! Rejects settings that nothing would implement, because this manager lacks their feature.
//!
//! The list is here instead of in the features, because the code of a missing feature is not part
//! of the build. Objects that already have such a setting can be removed, and do not affect other
//! writes.

use swarm_access::error::ApiError;
use swarm_api::{Cluster, Service};
use swarm_raft_store::{Transaction, View};
use swarm_spec::volume::{claim, policy};

use super::{Locate, WriteChecks};

/// Settings of a service that only one feature implements.
struct Requirement {
    feature: &'static str,
    /// Plural noun for the error message.
    settings: &'static str,
    is_used: fn(&View, &Service) -> bool,
}

const REQUIREMENTS: &[Requirement] = &[
    Requirement {
        feature: "ingress",
        settings: "HTTP routes",
        is_used: |_, service| service.is_routed(),
    },
    Requirement { feature: "ingress", settings: "Traefik labels", is_used: has_traefik_labels },
    Requirement {
        feature: "ingress",
        settings: "canary releases",
        is_used: |_, service| service.canary_config().is_some(),
    },
    Requirement {
        feature: "ingress",
        settings: "autoscale rules with rps or min 0",
        is_used: |_, service| service.autoscale().is_some_and(|rule| rule.uses_requests()),
    },
    Requirement { feature: "backup", settings: "backup policies", is_used: has_backup_policy },
    Requirement {
        feature: "registry",
        settings: "automatic image updates",
        is_used: |_, service| service.auto_update().is_some(),
    },
];

pub(super) fn check(
    checks: &WriteChecks,
    tx: &Transaction,
    locate: Locate<'_>,
) -> Result<(), ApiError> {
    if !checks.has_feature("ingress") && changes_http_settings(tx) {
        return Err(missing_feature("HTTP settings", "ingress"));
    }

    for requirement in REQUIREMENTS.iter().filter(|r| !checks.has_feature(r.feature)) {
        for (before, after) in tx.changes::<Service>() {
            let Some(service) = after else { continue };

            let has_new_spec = before.is_none_or(|before| before.spec != service.spec);
            if has_new_spec && (requirement.is_used)(tx.view(), service) {
                let error = missing_feature(requirement.settings, requirement.feature);
                let error = error.at(&format!("service {}", service.spec_name()));
                return Err(error.at(&locate(&service.id)));
            }
        }
    }
    Ok(())
}

pub(super) fn missing_feature(settings: &str, feature: &str) -> ApiError {
    ApiError::Unsupported(format!(
        "{settings} require the {feature} feature, which this build of swarmd does not include"
    ))
}

fn changes_http_settings(tx: &Transaction) -> bool {
    tx.changes::<Cluster>().any(|change| match change {
        (Some(before), Some(after)) => before.http_settings() != after.http_settings(),
        _ => false,
    })
}

fn has_traefik_labels(view: &View, service: &Service) -> bool {
    let is_enabled = view.cluster().is_some_and(|cluster| cluster.http_settings().traefik_labels);
    let annotations = service.spec.iter().flat_map(|spec| &spec.annotations);
    let mut keys = annotations.flat_map(|annotations| annotations.labels.keys());
    is_enabled && keys.any(|key| key.starts_with("traefik."))
}

fn has_backup_policy(_: &View, service: &Service) -> bool {
    let mut mounts = service.task_spec().into_iter().flat_map(claim::named_mounts);
    mounts.any(|mount| mount.volume_labels.contains_key(policy::TARGET_LABEL))
}
