//! Selection of the entries that a sweep deletes.

use std::collections::BTreeSet;
use std::time::SystemTime;

use swarm_api::{RegistryGarbage, RegistryImageUse};

use crate::graph::{Digests, Graph, PUSH_IDLE_TIME, is_within};
use crate::inventory::{Inventory, State};

/// Entries of the storage that nothing needs. Links are pairs of a repository and a digest.
#[derive(Debug, Default)]
pub struct Garbage<'a> {
    pub manifests: BTreeSet<(&'a str, &'a str)>,
    pub layers: BTreeSet<(&'a str, &'a str)>,
    pub blobs: Digests<'a>,
    /// Repositories with a push in progress, which have no garbage.
    pub busy: BTreeSet<&'a str>,
}

impl<'a> Garbage<'a> {
    /// Selects the garbage of all repositories, which share their blobs.
    pub fn find(inventory: &'a Inventory, uses: &'a [RegistryImageUse], now: SystemTime) -> Self {
        let mut garbage = Self::default();

        // A repository either needs a blob that it links, or releases it.
        let mut needed = Digests::new();
        let mut released = Digests::new();
        for (name, repository) in &inventory.repositories {
            let graph = Graph::new(name, repository, uses);
            let kept = garbage.add_repository(&graph, now);
            let linked = repository.layers.keys().chain(repository.manifests.keys());
            released.extend(linked.map(String::as_str).filter(|digest| !kept.contains(digest)));
            needed.extend(kept);
        }

        for (digest, blob) in &inventory.blobs {
            let digest = digest.as_str();

            // A push writes a blob before it links it, so a new blob without any link is kept.
            let is_new = !blob.is_hidden && is_within(blob.written_at, PUSH_IDLE_TIME, now);
            let awaits_link = is_new && !released.contains(digest);
            if !needed.contains(digest) && !awaits_link {
                garbage.blobs.insert(digest);
            }
        }

        garbage
    }

    /// Adds the links of a repository that are garbage, and returns the digests that it needs.
    fn add_repository(&mut self, graph: &Graph<'a>, now: SystemTime) -> Digests<'a> {
        let name = graph.name;
        let repository = graph.repository;
        let layers = repository.layers.keys().map(String::as_str);
        let manifests = repository.manifests.keys().map(String::as_str);
        if graph.is_busy(now) {
            self.busy.insert(name);
            return graph.content(layers.chain(manifests));
        }

        let mut kept = needed_content(graph);
        kept.extend(revived(graph));

        // A manifest of an unknown format may reference any layer of the repository.
        let has_unknown_references = kept
            .iter()
            .filter_map(|digest| repository.manifests.get(*digest))
            .any(|manifest| manifest.state != State::Deleted && manifest.document.is_none());
        for (digest, link) in &repository.layers {
            if has_unknown_references || graph.is_in_grace_period(digest, link.written_at, now) {
                kept.insert(digest);
            }
        }

        self.layers
            .extend(layers.filter(|digest| !kept.contains(digest)).map(|digest| (name, digest)));
        self.manifests
            .extend(manifests.filter(|digest| !kept.contains(digest)).map(|digest| (name, digest)));
        kept
    }

    /// Returns the result of deleting the garbage.
    pub fn report(&self, inventory: &Inventory) -> RegistryGarbage {
        let freed_bytes = inventory.size(self.blobs.iter().copied());
        RegistryGarbage {
            removed: Vec::new(),
            deleted_blobs: self.blobs.len() as u64,
            freed_bytes,
            stored_bytes: inventory.total_size().saturating_sub(freed_bytes),
            busy_repositories: self.busy.iter().map(|name| (*name).to_owned()).collect(),
        }
    }
}

/// Returns the hidden manifests that are needed again, with their content and signatures.
pub fn revived<'a>(graph: &Graph<'a>) -> Digests<'a> {
    let needed = needed_content(graph).into_iter();
    graph.closure(needed.filter(|digest| graph.state(digest) == Some(State::Hidden)))
}

/// Returns the content of the visible manifests and tags, and of the images in use, even if they
/// are hidden.
pub fn needed_content<'a>(graph: &Graph<'a>) -> Digests<'a> {
    let visible = graph.manifests(State::Visible).map(|(digest, _)| digest);
    let tagged = graph.visible_tags().map(|tag| tag.digest.as_str());
    let roots = visible.chain(tagged).chain(graph.users.keys().copied());
    graph.content(roots.filter(|digest| graph.state(digest) != Some(State::Deleted)))
}
