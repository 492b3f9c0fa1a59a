//! Compares this build with the last release, which `cargo xtask baseline` has recorded in
//! `tests/fixtures/baseline`. See the README there.

mod frozen;
mod helper_messages;
mod interface;
mod new_fields;
mod wire_format;

use std::path::PathBuf;

use prost::Message;
use prost_types::FileDescriptorSet;
use serde_json::Value;

fn path(name: &str) -> PathBuf {
    support::workspace().join("tests/fixtures/baseline").join(name)
}

/// Returns the version of the last release, such as `0.1.0`.
pub fn version() -> String {
    std::fs::read_to_string(path("version")).unwrap().trim().to_owned()
}

/// Returns the protobuf schema of the last release.
pub fn schema() -> FileDescriptorSet {
    FileDescriptorSet::decode(&*std::fs::read(path("schema.binpb")).unwrap()).unwrap()
}

/// Returns whether `new` has everything that `old` has. Its objects may have more fields.
pub fn extends(new: &Value, old: &Value) -> bool {
    match (new, old) {
        (Value::Object(new), Value::Object(old)) => {
            old.iter().all(|(key, old)| new.get(key).is_some_and(|new| extends(new, old)))
        }
        (Value::Array(new), Value::Array(old)) => {
            new.len() == old.len() && new.iter().zip(old).all(|(new, old)| extends(new, old))
        }
        _ => new == old,
    }
}
