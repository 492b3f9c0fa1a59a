//! Response bodies that several endpoints share.

use serde::{Deserialize, Serialize};

/// ID of a created exec instance or image.
#[derive(Debug, Serialize, Deserialize)]
pub struct IdResponse {
    #[serde(rename = "Id")]
    pub id: String,
}

/// Body of a 4xx or 5xx response.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ErrorResponse {
    pub message: String,
    /// Extension with the shell-style exit code, if a command could not be executed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub exit_code: Option<i32>,
}
