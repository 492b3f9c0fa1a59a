//! Descriptors of the messages in `proto/api`, for code that must cover every field.

use prost::Message;
use prost_types::FileDescriptorSet;

const DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));

/// Returns the descriptors of the files in `proto/api` and of their imports.
pub fn file_descriptors() -> FileDescriptorSet {
    // The build script generates the descriptors, so decoding cannot fail.
    FileDescriptorSet::decode(DESCRIPTORS).unwrap_or_default()
}
