//! The input and the result of a conversion.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use swarm_api::StackSpec;
use swarm_client::deploy::ServiceBuild;

/// Selects the Compose files of a stack and their variables.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoadOptions {
    /// Stack name.
    pub stack: String,
    /// Relative paths of the Compose files. If empty, the default files in the root directory.
    pub files: Vec<String>,
    pub profiles: Vec<String>,
    /// The only variables for interpolation, apart from those in the source's `.env` file.
    pub variables: BTreeMap<String, String>,
}

/// A stack whose files are in memory. Missing files and variables are treated as
/// `swarm_compose::PartialFiles` describes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConvertRequest {
    pub options: LoadOptions,
    /// Contents of the Compose files and of the files that they reference, by relative path.
    pub contents: BTreeMap<String, String>,
}

/// The input of `swarm_client::deploy::Pipeline`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct ConvertedStack {
    /// Sent in a separate frame, as Protocol Buffers.
    #[serde(skip)]
    pub spec: StackSpec,
    /// The images to build. Those of in-memory files have no context, so they cannot be built.
    pub builds: Vec<ServiceBuild>,
    /// Warnings, one line each.
    pub warnings: Vec<String>,
}
