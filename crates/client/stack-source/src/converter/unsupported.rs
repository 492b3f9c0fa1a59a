//! The converter of platforms on which the resources of a subprocess are not limited. It rejects
//! every request, because a small file can expand to a stack that exhausts the memory.

use std::path::PathBuf;

use swarm_git::SourceError;

use crate::stack::{ConvertRequest, ConvertedStack, ServiceSettings, SettingsRequest};

const UNSUPPORTED: &str = "the Compose editor of 'swarmctl ui' requires Linux: use the web UI that \
                           the managers serve, or 'swarmctl stack deploy'";

/// Has the interface of the converter for Linux.
#[derive(Debug, Clone)]
pub struct Converter;

impl Converter {
    /// Creates a converter that never runs the command.
    pub fn new(_program: PathBuf, _args: &'static [&'static str]) -> Self {
        Self
    }

    /// Fails with the alternatives.
    pub async fn convert(&self, _request: &ConvertRequest) -> Result<ConvertedStack, SourceError> {
        Err(SourceError::invalid_content(UNSUPPORTED))
    }

    /// Fails with the alternatives.
    pub async fn settings(
        &self,
        _request: SettingsRequest,
    ) -> Result<ServiceSettings, SourceError> {
        Err(SourceError::invalid_content(UNSUPPORTED))
    }
}
