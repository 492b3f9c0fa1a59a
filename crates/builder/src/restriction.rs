//! Builds whose Dockerfile is controlled by the operator of a stack rather than by an admin. See ADR 75.
//!
//! Such a build obtains images like the stack's tasks, has a separate build cache and separate cache mounts, and cannot use the
//! host's network, in which the daemon downloads remote sources.

use std::sync::Arc;

use swarm_image::Restriction;
use swarm_reference::ImageRef;
use swarm_standalone::host_config::NetworkMode;

use crate::error::{BuildError, Result};
use crate::request::Request;

/// Limits a build to the rights of one stack.
#[derive(Clone)]
pub struct StackRestriction {
    pub stack: String,
    /// Returns whether the stack may use the node's cached images and credentials for a repository.
    pub allows_repository: Arc<dyn Fn(&ImageRef) -> bool + Send + Sync>,
}

impl StackRestriction {
    /// Returns the limits on the sources of `image`.
    pub(crate) fn for_image(&self, image: &ImageRef) -> Restriction {
        let repository_allowed = (self.allows_repository)(image);
        Restriction { stack: self.stack.clone(), repository_allowed }
    }
}

impl Request {
    /// Rejects the options that a restricted build must not use.
    pub(crate) fn check_restriction(&self) -> Result<()> {
        let network = &self.network_settings.network;
        let is_isolated = matches!(network, NetworkMode::Private | NetworkMode::None);
        let option = match () {
            () if self.restriction.is_none() => return Ok(()),
            () if !is_isolated => "the network of the host or of a container",
            () if !self.entitlements.is_empty() => "entitlements",
            () if !self.cache_from.is_empty() => "images as cache sources",
            () => return Ok(()),
        };
        Err(BuildError::Rejected(format!("the build of a stack cannot use {option}")))
    }

    /// Rejects a URL or Git repository as the source of `ADD` in a restricted build.
    pub(crate) fn check_remote_source(&self, url: &str) -> Result<()> {
        match self.restriction {
            Some(_) => Err(BuildError::Rejected(format!(
                "the build of a stack cannot ADD {url}, which would be requested from the host's \
                 network: download it in a RUN instruction"
            ))),
            None => Ok(()),
        }
    }
}
