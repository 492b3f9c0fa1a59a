//! JSON parsing for image documents. Truncates untrusted input in error messages.

mod lenient;

use serde::Deserialize;

use super::error::{ImageError, Result};
use crate::excerpt;

/// Maximum size in bytes of a manifest, index or config that is loaded into memory.
pub const MAX_JSON_SIZE: u64 = 8 << 20;

pub(super) fn parse_json<T: for<'de> Deserialize<'de>>(bytes: &[u8], subject: &str) -> Result<T> {
    serde_json::from_slice(bytes).map_err(|error| invalid(subject, &error))
}

/// Like [`parse_json`], for documents that other tools have written and Docker has accepted.
pub(super) fn parse_like_go<T: for<'de> Deserialize<'de>>(
    bytes: &[u8],
    subject: &str,
) -> Result<T> {
    lenient::from_slice(bytes).map_err(|error| invalid(subject, &error))
}

fn invalid(subject: &str, error: &serde_json::Error) -> ImageError {
    // The error includes the invalid value, which can be arbitrarily long.
    ImageError::Invalid(format!("{subject}: {}", excerpt(error.to_string())))
}
