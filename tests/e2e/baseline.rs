//! Compares this build with the last release, which `cargo xtask baseline` has recorded in
//! `tests/fixtures/baseline`. See the README there.

mod helper_messages;
mod new_fields;
mod wire_format;

use std::path::PathBuf;

use prost::Message;
use prost_types::FileDescriptorSet;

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
