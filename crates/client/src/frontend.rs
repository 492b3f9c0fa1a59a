//! The user of an image operation or deployment, who provides registry credentials and receives progress.

use std::io;

use swarm_api::RegistryAuth;
use swarm_docker_types::progress::ProgressMessage;

/// Interface to the user. By default, there are no credentials and progress is discarded.
#[tonic::async_trait]
pub trait Frontend: Send + Sync {
    /// Returns the user's credentials for the registry of `image`.
    async fn registry_auth(&self, _image: &str) -> Option<RegistryAuth> {
        None
    }

    /// Reports the progress of a build or transfer. An error cancels the operation.
    fn progress(&self, _message: &ProgressMessage) -> io::Result<()> {
        Ok(())
    }
}

/// A frontend without credentials or output.
#[derive(Debug, Clone, Copy)]
pub struct Unattended;

impl Frontend for Unattended {}
