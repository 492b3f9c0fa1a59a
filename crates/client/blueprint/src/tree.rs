//! Access to a Compose file as JSON. A value of an unexpected type is left for the loader to report.

use serde_json::{Map, Value};

/// A YAML map.
pub type Object = Map<String, Value>;

/// Returns the entries of a top-level section whose values are maps.
pub fn objects_mut<'a>(root: &'a mut Object, section: &str) -> Vec<(&'a str, &'a mut Object)> {
    let entries = root.get_mut(section).and_then(Value::as_object_mut).into_iter().flatten();
    entries.filter_map(|(key, value)| Some((key.as_str(), value.as_object_mut()?))).collect()
}

/// Adds `entries` to the map at `key`, which is created if necessary.
pub fn extend_map(object: &mut Object, key: &str, entries: Object) {
    if entries.is_empty() {
        return;
    }
    match object.get_mut(key) {
        Some(Value::Object(existing)) => existing.extend(entries),
        _ => drop(object.insert(key.to_owned(), Value::Object(entries))),
    }
}

/// Removes the value at `key`, and returns the items of a list or the single value.
pub fn take_items(object: &mut Object, key: &str) -> Vec<Value> {
    match object.remove(key) {
        None | Some(Value::Null) => Vec::new(),
        Some(Value::Array(items)) => items,
        Some(single) => vec![single],
    }
}

/// Sets `key` to a list, unless that is empty.
pub fn put_items(object: &mut Object, key: &str, items: Vec<Value>) {
    if !items.is_empty() {
        object.insert(key.to_owned(), Value::Array(items));
    }
}

/// Removes the map or the `KEY=value` list at `key`, and returns it as a map.
pub fn take_pairs(object: &mut Object, key: &str) -> Object {
    let mut pairs = Object::new();
    for item in take_items(object, key) {
        let text = match item {
            Value::Object(entries) => {
                pairs.extend(entries);
                continue;
            }
            Value::String(text) => text,
            other => other.to_string(),
        };
        match text.split_once('=') {
            Some((name, value)) => pairs.insert(name.to_owned(), value.into()),
            None => pairs.insert(text.clone(), Value::Null),
        };
    }
    pairs
}

/// Returns every string value of the document. Keys are not included.
pub fn strings_mut(root: &mut Object) -> Vec<&mut String> {
    let mut strings = Vec::new();
    let mut pending: Vec<&mut Value> = root.values_mut().collect();
    while let Some(value) = pending.pop() {
        match value {
            Value::String(text) => strings.push(text),
            Value::Array(items) => pending.extend(items),
            Value::Object(entries) => pending.extend(entries.values_mut()),
            Value::Null | Value::Bool(_) | Value::Number(_) => {}
        }
    }
    strings
}

/// Returns the ASCII letters and digits of `text`, with one `separator` for each run of other
/// characters between them.
pub fn slug(text: &str, separator: &str) -> String {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
    words.collect::<Vec<_>>().join(separator)
}

/// Returns `name`, with a number after `separator` if the name is taken.
pub fn unique_name(name: &str, separator: char, is_taken: impl Fn(&str) -> bool) -> String {
    let mut candidate = name.to_owned();
    let mut number = 1_usize;
    while is_taken(&candidate) {
        number += 1;
        candidate = format!("{name}{separator}{number}");
    }
    candidate
}
