//! Service version history, including the fields changed by each version.

use prost_types::Timestamp;
use serde_json::{Value, json};
use swarm_api::{Revision, Service, ServiceSpec};

use crate::spec;
use crate::wire::Mirror;

/// A current or previous service spec.
#[derive(Debug)]
pub struct Version<'a> {
    pub number: u64,
    pub spec: &'a ServiceSpec,
    /// The user who has created this version. Empty after an automatic rollback.
    pub author: &'a str,
    /// ID of the Git commit that has declared this version. Empty for a manual change.
    pub commit: &'a str,
    /// Time at which this version became current. Unknown for the oldest retained version, unless
    /// it is version 1.
    pub active_since: Option<Timestamp>,
    /// Fields that differ from the previous version, named as in `service inspect`.
    pub changed: Vec<String>,
}

/// Returns the number of the version that the service has now.
pub fn current_version(service: &Service) -> u64 {
    service.revision_number()
}

/// Returns all retained versions, newest first.
pub fn versions(service: &Service) -> Vec<Version<'_>> {
    let Service { author, commit, .. } = service;
    let current = (current_version(service), service.spec.as_ref(), None, author, commit);
    let earlier = service.history.iter().map(|revision| {
        let Revision { number, spec, replaced_at, author, commit, .. } = revision;
        (*number, spec.as_ref(), *replaced_at, author, commit)
    });

    // A version became active when its predecessor was replaced. If older versions have been
    // dropped from the history, that time is lost for the oldest remaining one.
    let is_complete = service.history.first().is_none_or(|oldest| oldest.number == 1);
    let created_at = service.meta.as_ref().and_then(|meta| meta.created_at);
    let mut active_since = if is_complete { created_at } else { None };

    let mut previous: Option<&ServiceSpec> = None;
    let mut versions = Vec::new();
    for (number, spec, replaced_at, author, commit) in earlier.chain([current]) {
        let Some(spec) = spec else { continue };
        let changed = previous.map(|previous| changed_fields(previous, spec)).unwrap_or_default();
        versions.push(Version { number, spec, author, commit, active_since, changed });

        active_since = replaced_at;
        previous = Some(spec);
    }

    versions.reverse();
    versions
}

fn changed_fields(before: &ServiceSpec, after: &ServiceSpec) -> Vec<String> {
    let before = json!(spec::ServiceSpec::from_api(before));
    let after = json!(spec::ServiceSpec::from_api(after));

    let mut names = Vec::new();
    collect_changed_keys(&before, &after, &mut names);

    // Changing these fields does not create a new version.
    names.retain(|name| !matches!(name.as_str(), "Replicas" | "ForceUpdate"));
    names
}

/// Appends the keys whose values differ, descending into nested objects.
fn collect_changed_keys(before: &Value, after: &Value, names: &mut Vec<String>) {
    let (Value::Object(before), Value::Object(after)) = (before, after) else { return };

    let added_keys = after.keys().filter(|key| !before.contains_key(*key));
    for key in before.keys().chain(added_keys) {
        match (before.get(key), after.get(key)) {
            (old, new) if old == new => {}
            (Some(old @ Value::Object(_)), Some(new @ Value::Object(_))) => {
                collect_changed_keys(old, new, names)
            }
            _ => names.push(key.clone()),
        }
    }
}
