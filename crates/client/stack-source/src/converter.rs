//! Conversion of untrusted in-memory Compose files in a subprocess.

use std::path::PathBuf;
use std::sync::Arc;

use swarm_blueprint::{Blueprint, Rendered, Settings};
use swarm_git::limits::RESPONSE_TIMEOUT;
use swarm_git::{Process, SourceError};
use tokio::sync::Semaphore;

use crate::protocol::{FilesRequest, request_stack};
use crate::stack::{ConvertRequest, ConvertedStack, ServiceSettings, SettingsRequest};

/// Maximum number of concurrent conversions, which bounds their total memory.
const MAX_CONCURRENCY: usize = 2;

/// Converts in-memory files. The subprocess has an empty environment and resource limits, because a
/// small file can expand to a very large stack. Clones share the limit on concurrency.
#[derive(Debug, Clone)]
pub struct Converter {
    program: PathBuf,
    args: &'static [&'static str],
    slots: Arc<Semaphore>,
}

impl Converter {
    /// Creates a converter for a command that calls [`crate::convert::serve`].
    pub fn new(program: PathBuf, args: &'static [&'static str]) -> Self {
        Self { program, args, slots: Arc::new(Semaphore::new(MAX_CONCURRENCY)) }
    }

    /// Converts the files. Dropping the future kills the subprocess.
    pub async fn convert(&self, request: &ConvertRequest) -> Result<ConvertedStack, SourceError> {
        let _slot = self.slots.acquire().await;
        let mut process = Process::spawn(&self.program, self.args)?;
        request_stack(&mut process, &FilesRequest::Convert(request.clone())).await
    }

    /// Converts a template of a catalog to a Compose file.
    pub async fn render_template(
        &self,
        blueprint: Blueprint,
        settings: Settings,
    ) -> Result<Rendered, SourceError> {
        let _slot = self.slots.acquire().await;
        let mut process = Process::spawn(&self.program, self.args)?;
        process.call(&FilesRequest::Template(Box::new(blueprint), settings), RESPONSE_TIMEOUT).await
    }

    /// Reads the settings of a service from its Compose file, after an optional edit.
    pub async fn settings(&self, request: SettingsRequest) -> Result<ServiceSettings, SourceError> {
        let _slot = self.slots.acquire().await;
        let mut process = Process::spawn(&self.program, self.args)?;
        process.call(&FilesRequest::Settings(request), RESPONSE_TIMEOUT).await
    }
}
