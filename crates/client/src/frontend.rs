//! The user of an image operation or deployment, who provides registry credentials and receives
//! progress.

use std::io;

use futures::future::BoxFuture;
use swarm_api::RegistryAuth;
use swarm_docker_types::progress::ProgressMessage;

/// Interface to the user. By default, there are no credentials and progress is discarded.
pub trait Frontend: Send + Sync {
    /// Returns the user's credentials for the registry of `image`.
    fn registry_auth<'a>(&'a self, _image: &'a str) -> BoxFuture<'a, Option<RegistryAuth>> {
        Box::pin(async move { None })
    }

    /// Returns credentials that every build receives, whichever images its Dockerfile names.
    fn build_auths(&self) -> Vec<RegistryAuth> {
        Vec::new()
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
