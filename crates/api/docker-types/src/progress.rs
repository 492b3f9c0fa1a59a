//! Messages in the JSON streams of pulls, pushes, loads, imports and builds.

use serde::{Deserialize, Serialize};

use crate::wire::objects;

/// Escape sequences around a build step's stderr output. Clients identify stderr by them.
const STDERR_COLOR: &str = "\x1b[91m";
const RESET_COLOR: &str = "\x1b[0m";

/// One line of a progress stream.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ProgressMessage {
    /// Text to print verbatim.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stream: Option<String>,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub status: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub progress_detail: Option<ProgressDetail>,
    /// Rendered progress bar.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub progress: String,
    /// Layer or other object that `status` refers to.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub id: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error_detail: Option<ErrorDetail>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub aux: Option<Aux>,
}

/// Progress in bytes.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ProgressDetail {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub current: Option<u64>,
    /// 0 if unknown.
    #[serde(skip_serializing_if = "crate::is_zero")]
    pub total: u64,
}

/// Error that ends a stream.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ErrorDetail {
    /// Exit code of a failed build step.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub code: Option<i32>,
    pub message: String,
    /// Whether the same request may succeed later. An extension of the Engine API.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub temporary: bool,
}

objects! {
    /// Machine-readable result: the ID of a built image, or the tag, digest and manifest size of a
    /// pushed image.
    pub struct Aux {
        id: String as "ID" [omitempty],
        tag: String [omitempty],
        digest: String [omitempty],
        size: u64 [omitempty],
    }
}

impl ProgressMessage {
    /// Creates a message with verbatim text.
    pub fn stream(text: String) -> Self {
        Self { stream: Some(text), ..Self::default() }
    }

    /// Creates a status line.
    pub fn status(status: String) -> Self {
        Self { status, ..Self::default() }
    }

    /// Creates the last message of a failed operation.
    pub fn error(message: String, code: Option<i32>) -> Self {
        let error = Some(message.clone());
        let detail = ErrorDetail { code, message, temporary: false };
        Self { error, error_detail: Some(detail), ..Self::default() }
    }

    /// Creates the final message of an operation that may succeed later.
    pub fn temporary_error(message: String) -> Self {
        let error = Some(message.clone());
        let detail = ErrorDetail { code: None, message, temporary: true };
        Self { error, error_detail: Some(detail), ..Self::default() }
    }
}

/// Marks build output as stderr by coloring it red.
pub fn color_stderr(text: &str) -> String {
    format!("{STDERR_COLOR}{text}{RESET_COLOR}")
}

/// Reverses [`color_stderr`]. Other text is returned unchanged.
pub fn strip_stderr_color(text: &str) -> &str {
    text.strip_prefix(STDERR_COLOR).and_then(|text| text.strip_suffix(RESET_COLOR)).unwrap_or(text)
}
