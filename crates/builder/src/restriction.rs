//! Builds whose Dockerfile is controlled by the operator of a stack rather than by an admin. See ADR 75.
//!
//! Such a build obtains images like the stack's tasks, has a separate build cache and separate cache mounts, and cannot use the
//! host's network, in which the daemon downloads remote sources.

use std::sync::Arc;

use swarm_image::Restriction;
use swarm_reference::ImageRef;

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
