//! The tags that the builds of a stack get instead of those in its Compose file.

/// Tag of the images of a followed repository. Operators cannot use it, because they could replace
/// the image before it is pushed and signed.
pub const REPOSITORY_TAG: &str = "swarm-build";
/// The only tag that an operator can give to an image outside the cluster registry. A local image
/// shadows the one on Docker Hub, where a namespace can have the same name as the stack.
pub const OPERATOR_TAG: &str = "swarm-operator";
/// Tag of the images that an admin builds for a clone or a rehearsal.
pub const CLONE_TAG: &str = "swarm-clone";

/// Returns whether `name`, in the form `repository:tag`, has one of these tags. Nobody has chosen such
/// a name, so it is no reason to keep an image.
pub fn is_in(name: &str) -> bool {
    let tag = name.rsplit_once(':').map(|(_, tag)| tag);
    tag.is_some_and(|tag| [REPOSITORY_TAG, OPERATOR_TAG, CLONE_TAG].contains(&tag))
}
