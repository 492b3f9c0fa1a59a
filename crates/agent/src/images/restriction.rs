//! Converts the [`ImageAccess`] that the managers granted for an image into the engine's
//! [`Restriction`].

use swarm_api::ImageAccess;
use swarm_image::Restriction;
use swarm_rpc::ImageRestriction;

/// Returns the restriction for an image of `stack`; `None` if an admin selected the image.
pub fn from_access(access: ImageAccess, stack: &str) -> Option<Restriction> {
    let repository_allowed = match access {
        ImageAccess::Any => return None,
        ImageAccess::Repository => true,
        ImageAccess::Registry => false,
    };
    Some(Restriction { stack: stack.to_owned(), repository_allowed })
}

/// Returns the restriction for a spare copy. An operator could otherwise combine a repository that
/// it may use with the digest of any image, and the copy would give it that image.
pub fn same_repository() -> Restriction {
    Restriction { stack: String::new(), repository_allowed: true }
}

/// Converts a restriction for a request to another node.
pub fn to_message(restriction: &Restriction) -> ImageRestriction {
    let Restriction { stack, repository_allowed } = restriction.clone();
    ImageRestriction { stack, repository_allowed }
}

/// Converts the restriction in a manager's request.
pub fn from_message(message: ImageRestriction) -> Restriction {
    Restriction { stack: message.stack, repository_allowed: message.repository_allowed }
}
