//! Connects the image operations of the SDK to the user's terminal and stored registry credentials.

use std::io;

use futures::future::BoxFuture;
use swarm_api::RegistryAuth;
use swarm_client::frontend::Frontend;
use swarm_docker_types::progress::ProgressMessage;

use crate::output::json_progress::{ProgressDisplay, ProgressOutput};
use crate::registry_auth;

/// The user of `swarmctl`.
pub struct Terminal(ProgressDisplay);

impl Terminal {
    /// Creates a frontend that writes progress to `output`.
    pub fn new(output: ProgressOutput) -> Self {
        Self(ProgressDisplay::new(output))
    }
}

impl Frontend for Terminal {
    fn registry_auth<'a>(&'a self, image: &'a str) -> BoxFuture<'a, Option<RegistryAuth>> {
        Box::pin(async move { registry_auth::try_auth_for(image).await })
    }

    fn progress(&self, message: &ProgressMessage) -> io::Result<()> {
        self.0.progress(message)
    }
}
