//! Verifies the published JSON schema of the extension keys against the schema table and the
//! conversion.

use std::collections::BTreeMap;

use serde_json::Value as Json;

use super::*;

const SCHEMA: &str = include_str!("../../../../../docs/reference/compose-extensions.schema.json");

/// Collects the subschemas below `schema` by their pattern in the schema table.
fn collect<'a>(schema: &'a Json, pattern: &str, found: &mut BTreeMap<String, &'a Json>) {
    let properties = schema["properties"].as_object().into_iter().flatten();
    let wildcards = [("*", &schema["additionalProperties"]), ("[]", &schema["items"])];
    for (key, child) in properties.map(|(key, child)| (key.as_str(), child)).chain(wildcards) {
        if child.is_object() {
            let pattern = view::join_path(pattern, key);
            collect(child, &pattern, found);
            found.insert(pattern, child);
        }
    }
}

fn extension_schemas(schema: &Json) -> BTreeMap<String, &Json> {
    let mut found = BTreeMap::new();
    collect(schema, "", &mut found);
    found.retain(|pattern, _| pattern.contains(".x-") && !pattern.ends_with("[]"));
    found
}

#[test]
fn describes_exactly_the_supported_extension_keys() {
    let schema: Json = serde_json::from_str(SCHEMA).unwrap();
    let described = extension_schemas(&schema);
    let supported = keys().filter(|key| key.status == Status::Supported).map(|key| key.path);
    let mut supported: Vec<_> = supported.filter(|path| path.contains(".x-")).collect();
    supported.sort_unstable();
    assert_eq!(described.keys().map(String::as_str).collect::<Vec<_>>(), supported);
    for (pattern, schema) in described {
        assert!(schema["description"].is_string(), "{pattern} has no description");
    }
}

#[test]
fn suggests_only_values_that_are_accepted() {
    let schema: Json = serde_json::from_str(SCHEMA).unwrap();
    for (pattern, schema) in extension_schemas(&schema) {
        let values = [&schema["examples"], &schema["anyOf"][0]["enum"]];
        for value in values.into_iter().filter_map(Json::as_array).flatten() {
            let text = document(&pattern, value);
            let errors = load_text(&text).err().map(|errors| errors.0).unwrap_or_default();
            let path = pattern.replace('*', "a").replace(".[]", "");
            assert!(errors.iter().all(|error| error.path != path), "{text}\n{errors:?}");
        }
    }
}

/// Returns a stack that satisfies the requirements of all extensions, followed by a document that
/// sets `pattern` to `value`.
fn document(pattern: &str, value: &Json) -> String {
    let setting = pattern.rsplit('.').fold(value.to_string(), |inner, part| match part {
        "[]" => format!("[{inner}]"),
        "*" => format!("{{a: {inner}}}"),
        "x-proxy" => format!("{{x-proxy: {inner}, target: 80, published: 80}}"),
        "x-env" => format!("{{x-env: {inner}, source: a}}"),
        part => format!("{{{part}: {inner}}}"),
    });
    let schedule = if pattern.contains("x-schedule") { "{cron: '* * * * *'}" } else { "null" };
    let backup = if pattern.contains("x-backup") { "{target: t}" } else { "null" };
    format!(
        "services: {{a: {{image: 'i:1.2.0', deploy: {{x-schedule: {schedule}}}}}}}\n\
         volumes: {{a: {{x-backup: {backup}}}}}\nsecrets: {{a: {{external: true}}}}\n---\n{setting}"
    )
}
