//! Parses the JSON documents of images, whose errors must not repeat long foreign texts.

use serde::Deserialize;

use super::error::{ImageError, Result};
use crate::excerpt::excerpt;

/// Most bytes of a manifest, index or configuration that are read into memory.
pub const MAX_JSON: u64 = 8 << 20;

pub(super) fn parse_json<T: for<'de> Deserialize<'de>>(bytes: &[u8], subject: &str) -> Result<T> {
    serde_json::from_slice(bytes).map_err(|error| {
        // The error quotes the invalid value, which may be long.
        ImageError::Invalid(format!("{subject}: {}", excerpt(error.to_string())))
    })
}
