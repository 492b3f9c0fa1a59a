//! Image lookups for container lists: the `ancestor` filter, and tags that have moved to another
//! image.

use std::collections::{HashMap, HashSet};

use swarm_engine::ContainerState;
use swarm_image::Image;
use swarm_reference::strip_tag;

use crate::api::Api;

/// Selects the containers whose image is one of the specified images or was built from one.
pub struct AncestorFilter<'a> {
    is_set: bool,
    /// IDs of the matching images.
    image_ids: HashSet<String>,
    /// Filter values that are not the name of a local image.
    unresolved: Vec<&'a str>,
}

impl<'a> AncestorFilter<'a> {
    /// Resolves the filter values `references` against the images of `containers`.
    pub async fn resolve(
        api: &Api,
        references: &'a [String],
        containers: &[ContainerState],
    ) -> Self {
        let images = api.engine().images();

        let mut ancestors = Vec::new();
        let mut unresolved = Vec::new();
        for reference in references {
            match images.get(reference).await {
                Ok(image) => ancestors.push(image),
                Err(_) => unresolved.push(reference.as_str()),
            }
        }

        let mut image_ids = HashSet::new();
        if !ancestors.is_empty() {
            let candidates: HashSet<&String> =
                containers.iter().map(|container| &container.image_id).collect();
            for id in candidates {
                if let Ok(image) = images.get(id).await
                    && ancestors.iter().any(|ancestor| descends_from(&image, ancestor))
                {
                    image_ids.insert(image.id);
                }
            }
        }

        Self { is_set: !references.is_empty(), image_ids, unresolved }
    }

    /// Returns whether the container matches. An unset filter matches all containers.
    pub fn matches(&self, container: &ContainerState) -> bool {
        if !self.is_set || self.image_ids.contains(&container.image_id) {
            return true;
        }

        // The image of a task is pulled by digest, so the node may not have its tag.
        let Some((name, _digest)) = container.spec().image.split_once('@') else { return false };
        self.unresolved.iter().any(|filter| *filter == name || *filter == strip_tag(name))
    }
}

/// Returns whether `image` is `ancestor` or extends its layers and history.
fn descends_from(image: &Image, ancestor: &Image) -> bool {
    if image.id == ancestor.id {
        return true;
    }

    let is_longer =
        image.history.len() > ancestor.history.len() || image.layers.len() > ancestor.layers.len();
    let layers = image.layers.iter().map(|layer| &layer.diff_id).take(ancestor.layers.len());
    let steps = image.history.iter().map(|step| &step.created_by).take(ancestor.history.len());
    is_longer
        && layers.eq(ancestor.layers.iter().map(|layer| &layer.diff_id))
        && steps.eq(ancestor.history.iter().map(|step| &step.created_by))
}

/// The containers whose image reference no longer resolves to their image, by ID.
pub struct MovedTags(HashSet<String>);

impl MovedTags {
    /// Resolves the image references of `containers`.
    pub async fn find(api: &Api, containers: &[ContainerState]) -> Self {
        // The image that each reference resolves to now, if any.
        let mut current_ids = HashMap::new();
        let mut moved = HashSet::new();

        for container in containers.iter().filter(|container| !container.is_build()) {
            let reference = &container.spec().image;
            if !current_ids.contains_key(reference) {
                let image = api.engine().images().get(reference).await;
                current_ids.insert(reference, image.ok().map(|image| image.id));
            }
            if current_ids.get(reference).and_then(Option::as_ref) != Some(&container.image_id) {
                moved.insert(container.id.clone());
            }
        }
        Self(moved)
    }

    /// Returns whether the container's image reference is outdated.
    pub fn contains(&self, container: &ContainerState) -> bool {
        self.0.contains(&container.id)
    }
}
