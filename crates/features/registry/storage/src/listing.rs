//! The images of a repository, as users see them.

use std::cmp::Reverse;

use swarm_api::RegistryImage;
use swarm_api::time::timestamp;

use crate::graph::Graph;
use crate::inventory::{Inventory, State};

/// Returns the tags and untagged images of a repository, newest first.
pub fn images(inventory: &Inventory, graph: &Graph<'_>) -> Vec<RegistryImage> {
    let tags = graph.image_tags().map(|tag| (tag.pushed_at, &*tag.name, &*tag.digest));
    let untagged =
        graph.untagged_images().map(|(digest, manifest)| (manifest.pushed_at, "", digest));
    let mut entries: Vec<_> = tags.chain(untagged).collect();
    entries.sort_by_key(|(pushed_at, tag, _)| (Reverse(*pushed_at), *tag));

    let images = entries.into_iter().map(|(pushed_at, tag, digest)| RegistryImage {
        name: Some(graph.image_name(tag, digest)),
        size_bytes: inventory.size(graph.content([digest])),
        pushed_at: Some(timestamp(pushed_at)),
        is_signed: is_signed(graph, digest),
        users: graph
            .users
            .get(digest)
            .into_iter()
            .flatten()
            .map(|user| (*user).to_owned())
            .collect(),
    });
    images.collect()
}

fn is_signed(graph: &Graph<'_>, digest: &str) -> bool {
    graph
        .content(graph.attachments(digest))
        .into_iter()
        .filter_map(|attached| graph.repository.manifests.get(attached))
        .filter(|manifest| manifest.state == State::Visible)
        .filter_map(|manifest| manifest.document.as_ref())
        .any(|document| document.is_signature)
}
