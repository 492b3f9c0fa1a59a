//! Three-way merge of service specs. Maps and environment variables are merged by key, and any other
//! list is one value.

use std::collections::BTreeMap;

use prost::Message;
use prost_types::field_descriptor_proto::Label;
use swarm_api::ServiceSpec;

use super::{DURATION_TYPE, ENV_PREFIX, Encoded, SCHEMA, Spec, split};

/// Returns `current` with the fields that differ between `base` and `edited` set as in `edited`.
pub fn apply_changes(
    base: &ServiceSpec,
    edited: &ServiceSpec,
    current: &ServiceSpec,
) -> ServiceSpec {
    let encoded = [base, edited, current].map(ServiceSpec::encode_to_vec);
    let merged = merge_message("", ServiceSpec::TYPE_NAME, encoded.each_ref().map(Vec::as_slice));

    // The result consists of the fields of valid messages, so neither step can fail.
    let decoded = merged.and_then(|data| ServiceSpec::decode(data.as_slice()).ok());
    decoded.unwrap_or_else(|| edited.clone())
}

/// Merges the encoded base, edited and current versions of a message.
fn merge_message(prefix: &str, type_name: &str, versions: [&[u8]; 3]) -> Option<Vec<u8>> {
    let [base, edited, current] = versions.map(split);
    let versions = [base?, edited?, current?];

    let mut merged = Vec::new();
    for field in &SCHEMA.messages.get(type_name)?.field {
        let tag = field.number().unsigned_abs();
        let values =
            versions.each_ref().map(|fields| fields.get(&tag).map_or(&[][..], Vec::as_slice));
        let [base, edited, current] = values;

        let path = format!("{prefix}{}.", field.name());
        let message = SCHEMA.messages.get(field.type_name());
        let is_map = message.is_some_and(|entry| entry.options.iter().any(|o| o.map_entry()));
        let is_section = message.is_some()
            && field.label() != Label::Repeated
            && field.type_name() != DURATION_TYPE;

        if concat(base) == concat(edited) {
            merged.extend(concat(current));
        } else if is_map {
            merged.extend(merge_entries(values, map_key));
        } else if path == ENV_PREFIX {
            merged.extend(merge_entries(values, variable_name));
        } else if is_section && !edited.is_empty() && !current.is_empty() {
            let sections = values.map(|items| items.last().map_or(&[][..], |item| item.bytes));
            let section = merge_message(&path, field.type_name(), sections)?;
            prost::encoding::bytes::encode(tag, &section, &mut merged);
        } else {
            merged.extend(concat(edited));
        }
    }
    Some(merged)
}

/// Merges three versions of a list whose items `key` identifies. The result is sorted by key.
fn merge_entries(versions: [&[Encoded<'_>]; 3], key: fn(&[u8]) -> &[u8]) -> Vec<u8> {
    let [base, edited, mut merged] = versions
        .map(|items| BTreeMap::from_iter(items.iter().map(|item| (key(item.bytes), item.raw))));

    merged.retain(|key, _| edited.contains_key(key) || !base.contains_key(key));
    merged.extend(edited.into_iter().filter(|(key, raw)| base.get(key) != Some(raw)));
    merged.into_values().flatten().copied().collect()
}

fn map_key(entry: &[u8]) -> &[u8] {
    let key = split(entry).and_then(|fields| fields.get(&1)?.last().copied());
    key.unwrap_or_default().raw
}

fn variable_name(entry: &[u8]) -> &[u8] {
    entry.split(|byte| *byte == b'=').next().unwrap_or(entry)
}

fn concat(items: &[Encoded<'_>]) -> Vec<u8> {
    items.iter().flat_map(|item| item.raw).copied().collect()
}

#[cfg(test)]
mod tests {
    use swarm_api::ReplicatedMode;
    use swarm_api::service_spec::Mode;

    use super::*;

    /// Returns a spec that has each of `pairs` as a variable and as a label.
    fn spec(replicas: u64, image: &str, pairs: &[(&str, &str)]) -> ServiceSpec {
        let mode = Some(Mode::Replicated(ReplicatedMode { replicas }));
        let mut spec = ServiceSpec { mode, ..ServiceSpec::default() };
        let container = spec.task.get_or_insert_default().container.get_or_insert_default();
        container.image = image.to_owned();
        for (name, value) in pairs {
            container.env.push(format!("{name}={value}"));
            container.labels.insert((*name).to_owned(), (*value).to_owned());
        }
        spec
    }

    #[test]
    fn only_the_edited_fields_change() {
        let base = spec(2, "app:1", &[("A", "1"), ("B", "1"), ("C", "1"), ("E", "1")]);
        let current = spec(4, "app:fix", &[("A", "2"), ("B", "1"), ("C", "1"), ("D", "1")]);
        assert_eq!(apply_changes(&base, &base, &current), current);

        let edited = spec(2, "app:1", &[("A", "1"), ("B", "3"), ("E", "1"), ("F", "1")]);
        let expected = spec(4, "app:fix", &[("A", "2"), ("B", "3"), ("D", "1"), ("F", "1")]);
        assert_eq!(apply_changes(&base, &edited, &current), expected);

        let stopped = ServiceSpec { mode: spec(0, "", &[]).mode, ..base.clone() };
        let expected = ServiceSpec { mode: stopped.mode, ..current.clone() };
        assert_eq!(apply_changes(&base, &stopped, &current), expected);
    }
}
