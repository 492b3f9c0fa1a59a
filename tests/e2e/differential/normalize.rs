//! Comparison of `inspect` output, without the values that an engine generates.
//!
//! A missing value, null, and an empty list, object or string are equivalent. Other tests compare
//! the response structure.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::Kind;

/// Length of a generated ID or anonymous volume name.
const ID_LENGTH: usize = 64;

/// Returns one line for each field that differs.
pub fn differences(kind: Kind, config: &Value, expected: &Value, actual: &Value) -> Vec<String> {
    let [expected, actual] = [expected, actual].map(|object| fields(kind, config, object));
    let paths: BTreeSet<&String> = expected.keys().chain(actual.keys()).collect();
    let show = |value: Option<&String>| value.map_or("nothing".to_owned(), String::clone);
    let differing = paths.into_iter().filter(|path| expected.get(*path) != actual.get(*path));
    differing
        .map(|path| {
            format!("{path}: expected {}, got {}", show(expected.get(path)), show(actual.get(path)))
        })
        .collect()
}

/// Returns the compared fields by path.
fn fields(kind: Kind, config: &Value, object: &Value) -> BTreeMap<String, String> {
    let mut object = object.clone();
    if let Some(mounts) = object.get_mut("Mounts").and_then(Value::as_array_mut) {
        mounts.iter_mut().for_each(normalize_mount);
        mounts.sort_by_key(|mount| mount["Destination"].to_string());
    }
    // Unlike Docker, the daemon drops this capability in the host's network by default.
    if config["HostConfig"]["NetworkMode"] == "host"
        && let Some(Value::Array(dropped)) = object.pointer_mut("/HostConfig/CapDrop")
    {
        dropped.retain(|capability| capability != "NET_RAW");
    }

    let mut fields = BTreeMap::new();
    flatten("", &object, &mut fields);
    let ignored = ignored_prefixes(kind, config);
    fields.retain(|path, _| !ignored.iter().any(|prefix| path.starts_with(prefix)));
    fields
}

/// Removes the generated path and name of a volume, and makes the destination absolute.
fn normalize_mount(mount: &mut Value) {
    if mount["Type"] != "bind" {
        mount["Source"] = Value::Null;
    }
    if mount["Name"].as_str().is_some_and(|name| name.len() == ID_LENGTH) {
        mount["Name"] = Value::Null;
    }
    let destination = mount["Destination"].as_str().unwrap().trim_start_matches('/');
    mount["Destination"] = format!("/{destination}").into();
}

/// Returns the paths of generated values and of the differences in
/// `docs/reference/docker-differences.md`.
fn ignored_prefixes(kind: Kind, config: &Value) -> Vec<&'static str> {
    let mut prefixes = match kind {
        Kind::Container => vec![
            ".Created",
            ".Image",
            ".Driver",
            ".GraphDriver",
            ".LogPath",
            ".HostnamePath",
            ".HostsPath",
            ".ResolvConfPath",
        ],
        Kind::Network => vec![".Created", ".Encrypted"],
        Kind::Volume => vec![".CreatedAt", ".Mountpoint"],
    };
    if config["Hostname"].is_null() {
        prefixes.push(".Config.Hostname");
    }
    if config["IPAM"]["Config"].is_null() {
        prefixes.push(".IPAM.Config");
    }
    if config["HostConfig"]["PidsLimit"] == -1 {
        prefixes.push(".HostConfig.PidsLimit");
    }
    match config["HostConfig"]["NetworkMode"].as_str() {
        Some("custom") => prefixes.push(".HostConfig.Links"),
        Some("host" | "none" | "container:peer") if !config["NetworkingConfig"].is_null() => {
            prefixes.push(".NetworkSettings.Networks");
        }
        _ => {}
    }
    prefixes
}

fn flatten(path: &str, value: &Value, fields: &mut BTreeMap<String, String>) {
    match value {
        Value::Null => {}
        Value::Object(entries) => {
            for (key, value) in entries {
                let path = format!("{path}.{key}");
                // The keys of these maps are their content.
                if [".Config.ExposedPorts.", ".Config.Volumes.", ".Config.Labels."]
                    .iter()
                    .any(|map| path.starts_with(map))
                {
                    fields.insert(path, value.to_string());
                } else {
                    flatten(&path, value, fields);
                }
            }
        }
        Value::Array(items) => {
            for (index, item) in items.iter().enumerate() {
                flatten(&format!("{path}[{index}]"), item, fields);
            }
        }
        Value::String(text) if text.is_empty() => {}
        Value::String(text) => drop(fields.insert(path.to_owned(), without_ids(text))),
        Value::Bool(_) | Value::Number(_) => {
            drop(fields.insert(path.to_owned(), value.to_string()))
        }
    }
}

fn without_ids(text: &str) -> String {
    let mut words = text.split(|c: char| !c.is_ascii_hexdigit());
    match words.find(|word| word.len() == ID_LENGTH) {
        Some(id) => text.replace(id, "<id>"),
        None => text.to_owned(),
    }
}
