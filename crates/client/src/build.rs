//! Image builds on the nodes of a cluster.

pub mod context;
mod options;
mod platforms;
mod request;
mod restriction;
mod source;

pub use options::{BuildOptions, BuildSecrets, STDIN_PATH};
pub use request::ImageBuild;
pub use restriction::{BuildRestriction, RESTRICTION_HEADER, is_operator, stack_of_name};
pub use source::{ContextSource, ContextUpload, FileRequest, LocalContexts};

use crate::engine::Engine;
use crate::image::ImageError;

/// Builds an image on `node`, or on the connected node if `None`. Returns the image ID, or the
/// digest of the index if there are several platforms.
pub async fn build_image(build: &ImageBuild<'_>, node: Option<&str>) -> Result<String, ImageError> {
    let BuildOptions { platforms, tags, .. } = build.options;
    match (platforms.len(), node) {
        (0 | 1, _) => {
            let platform = platforms.first().map_or("", String::as_str);
            build.run_on(&Engine::new(build.client, node), platform, tags).await
        }
        (_, None) => platforms::build(build).await,
        (_, Some(_)) => Err(ImageError::Failed(
            "--node cannot be used with multiple platforms: a node is selected for each platform"
                .to_owned(),
        )),
    }
}
