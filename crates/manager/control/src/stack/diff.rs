//! Field-level differences between two states of a stack, redacted for the caller.

use std::collections::{BTreeMap, BTreeSet};

use swarm_api::object::Stored;
use swarm_api::*;
use swarm_raft_store::View;
use swarm_spec::redact::{self, Visibility};
use swarm_spec::spec_diff::{self, Spec};

use super::file::StackFile;
use super::manifest::declared_state;
use crate::operator::restricted_client;

/// Compares two manifests of `stack`, the older one first.
pub fn between_manifests(
    client: Option<&ApiClient>,
    stack: &str,
    manifests: [&StackManifest; 2],
) -> Vec<ObjectChange> {
    let Some(client) = restricted_client(client) else { return compare(manifests, changed_fields) };
    let visibility = if client.may_change(stack) { Visibility::Values } else { Visibility::Names };
    compare(manifests, |before, after| redacted_changes([before, after], visibility))
}

/// Returns the changes other than those of credentials. A value that the caller may not read is
/// still listed as changed.
fn redacted_changes(specs: [&ServiceSpec; 2], visibility: Visibility) -> Vec<FieldChange> {
    let [before, after] = specs.map(|spec| redact::spec(spec, Visibility::Values));
    let mut fields = changed_fields(&before, &after);

    let mut hidden_paths = BTreeSet::new();
    for spec in [&before, &after] {
        let hidden = spec_diff::diff(spec, &redact::spec(spec, visibility));
        hidden_paths.extend(hidden.into_iter().map(|field| field.path));
    }

    for field in fields.iter_mut().filter(|field| hidden_paths.contains(&field.path)) {
        for value in field.before.iter_mut().chain(&mut field.after) {
            REDACTED.clone_into(value);
        }
    }
    fields
}

/// Compares the objects before and after a transaction on `stack`.
pub fn between_views(
    client: Option<&ApiClient>,
    stack: &str,
    before: &View,
    after: &View,
) -> Vec<ObjectChange> {
    let mut old = StackManifest::default();
    let mut new = StackManifest::default();

    for (old_object, new_object) in after.changes_since::<Service>(before) {
        old.services.extend(old_object.map(|service| declared_state(before, service)));
        new.services.extend(new_object.map(|service| declared_state(after, service)));
    }
    for (old_object, new_object) in after.changes_since::<Network>(before) {
        old.networks.extend(old_object.and_then(|network| network.spec.clone()));
        new.networks.extend(new_object.and_then(|network| network.spec.clone()));
    }
    for (old_object, new_object) in after.changes_since::<Secret>(before) {
        old.secrets.extend(old_object.map(Secret::without_data));
        new.secrets.extend(new_object.map(Secret::without_data));
    }
    for (old_object, new_object) in after.changes_since::<Config>(before) {
        old.configs.extend(old_object.map(Config::without_data));
        new.configs.extend(new_object.map(Config::without_data));
    }

    between_manifests(client, stack, [&old, &new])
}

/// Returns the names of the objects that differ.
pub fn changed_names(manifests: [&StackManifest; 2]) -> Vec<String> {
    let skip_fields = |_: &ServiceSpec, _: &ServiceSpec| Vec::new();
    compare(manifests, skip_fields).into_iter().map(|change| change.name).collect()
}

/// Returns the objects that differ. `service_fields` lists the changed fields of a service.
fn compare(
    manifests: [&StackManifest; 2],
    service_fields: impl Fn(&ServiceSpec, &ServiceSpec) -> Vec<FieldChange>,
) -> Vec<ObjectChange> {
    // Evaluates to the specs in the field `$objects` of each manifest, by name.
    macro_rules! specs {
        ($objects:ident) => {
            manifests.map(|manifest| {
                manifest
                    .$objects
                    .iter()
                    .filter_map(|object| Some((object.name(), object.spec.as_ref()?)))
                    .collect()
            })
        };
    }

    let networks = manifests.map(|manifest| {
        let specs = manifest.networks.iter();
        specs.filter_map(|spec| Some((spec.annotations.as_ref()?.name.as_str(), spec))).collect()
    });

    let mut changes = compare_kind(Kind::Network, networks, changed_fields);
    changes.extend(compare_kind(Kind::Secret, specs!(secrets), changed_fields));
    changes.extend(compare_kind(Kind::Config, specs!(configs), changed_fields));
    changes.extend(compare_kind(Kind::Service, specs!(services), service_fields));
    changes
}

fn compare_kind<S: PartialEq>(
    kind: Kind,
    [before, after]: [BTreeMap<&str, &S>; 2],
    compare_fields: impl Fn(&S, &S) -> Vec<FieldChange>,
) -> Vec<ObjectChange> {
    let names: BTreeSet<&str> = before.keys().chain(after.keys()).copied().collect();

    let mut changes = Vec::new();
    for name in names {
        let (action, fields) = match (before.get(name), after.get(name)) {
            (old, new) if old == new => continue,
            (Some(old), Some(new)) => (ChangeAction::Updated, compare_fields(old, new)),
            (Some(_), None) => (ChangeAction::Removed, Vec::new()),
            (None, _) => (ChangeAction::Created, Vec::new()),
        };
        changes.push(ObjectChange {
            kind: kind.into(),
            name: name.into(),
            action: action.into(),
            fields,
        });
    }
    changes
}

fn changed_fields<S: Spec>(before: &S, after: &S) -> Vec<FieldChange> {
    let mut fields = spec_diff::diff(before, after);

    // A reference has a name and an ID, such as `secret_name` and `secret_id`. If the name has
    // changed, the change of the ID adds no information and is omitted.
    let renamed = fields.iter().filter_map(|field| field.path.strip_suffix("_name"));
    let redundant_paths: BTreeSet<String> = renamed.map(|prefix| format!("{prefix}_id")).collect();
    fields.retain(|field| !redundant_paths.contains(&field.path));
    fields
}
