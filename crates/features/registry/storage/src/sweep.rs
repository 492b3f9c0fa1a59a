//! Deletion of garbage while the registry accepts pushes.
//!
//! A push can start to reference a blob after the snapshot in which it was garbage. The garbage is therefore hidden first.
//! When the requests that may have seen it have finished, a second snapshot determines what is deleted and what is restored.

use std::collections::HashSet;
use std::time::SystemTime;

use swarm_api::{RegistryImageName, RegistryImageUse};
use swarm_rpc::SweepResponse;

use crate::error::Result;
use crate::files::Files;
use crate::garbage::{Garbage, needed_content, revived};
use crate::graph::Graph;
use crate::inventory::{Inventory, State};
use crate::layout::{self, Entry};

/// Directories of a repository that remain when it is empty, children first.
const SKELETON: [&str; 7] = [
    layout::LAYERS,
    "_layers",
    layout::REVISIONS,
    "_manifests/revisions",
    layout::TAGS,
    layout::MANIFESTS,
    layout::UPLOADS,
];

/// Deletes the garbage. `wait` returns when the requests that the registry is processing have finished.
pub fn run(
    files: &Files,
    uses: &[RegistryImageUse],
    now: SystemTime,
    wait: impl FnOnce(),
) -> Result<SweepResponse> {
    let mut restored = restore_needed(files, &Inventory::read(files)?, uses)?;
    let before = Inventory::read(files)?;
    let candidates = Garbage::find(&before, uses, now);
    for (repository, digest) in &candidates.layers {
        Entry::layer(repository, digest).hide(files)?;
    }
    candidates.blobs.iter().try_for_each(|digest| Entry::blob(digest).hide(files))?;
    if !candidates.layers.is_empty() || !candidates.blobs.is_empty() {
        wait();
    }
    let after = Inventory::read(files)?;
    let mut garbage = Garbage::find(&after, uses, now);
    garbage.manifests.retain(|link| candidates.manifests.contains(link));
    garbage.layers.retain(|link| candidates.layers.contains(link));
    garbage.blobs.retain(|d| candidates.blobs.contains(d) && after.blobs[*d].is_hidden);
    restore_data(files, &after, &garbage)?;
    restored.extend(restore_needed(files, &after, uses)?);
    // Blobs that were uploaded again have a hidden copy.
    candidates.blobs.iter().try_for_each(|digest| Entry::blob(digest).delete(files))?;
    delete_links(files, &after, &garbage)?;
    Ok(SweepResponse { garbage: Some(garbage.report(&after)), restored })
}

/// Restores the hidden blobs and layer links that are not garbage, including those of an interrupted sweep.
fn restore_data(files: &Files, inventory: &Inventory, garbage: &Garbage<'_>) -> Result<()> {
    for (digest, blob) in &inventory.blobs {
        if blob.is_hidden && !garbage.blobs.contains(digest.as_str()) {
            Entry::blob(digest).restore(files)?;
        }
    }
    for (name, repository) in &inventory.repositories {
        for (digest, link) in &repository.layers {
            if link.is_hidden && !garbage.layers.contains(&(name.as_str(), digest.as_str())) {
                Entry::layer(name, digest).restore(files)?;
            }
        }
    }
    Ok(())
}

/// Restores the hidden manifests that are needed, with their signatures, and the tags of the images in use. Returns the
/// restored images.
fn restore_needed(
    files: &Files,
    inventory: &Inventory,
    uses: &[RegistryImageUse],
) -> Result<Vec<RegistryImageName>> {
    let mut images = Vec::new();
    for (name, repository) in &inventory.repositories {
        let graph = Graph::new(name, repository, uses);
        let is_hidden = |digest: &&str| graph.state(digest) == Some(State::Hidden);
        let restored = revived(&graph);
        let (hidden, needed) = (restored.iter().copied().filter(is_hidden), needed_content(&graph));
        images.extend(hidden.clone().map(|digest| graph.image_name("", digest)));
        let (subjects, attached): (Vec<_>, Vec<_>) = hidden.partition(|d| needed.contains(d));
        let restore = |digest| Entry::manifest(name, digest).restore(files);
        attached.into_iter().try_for_each(restore)?;
        for tag in repository.tags.iter().filter(|tag| tag.is_hidden) {
            let is_used = |(used, _): &(&RegistryImageName, &[String])| {
                used.tag == tag.name && (used.digest.is_empty() || used.digest == tag.digest)
            };
            let is_attached = graph.subject_of(tag).is_some_and(|s| restored.contains(s));
            let exists = graph.state(&tag.digest).is_some_and(|state| state != State::Deleted);
            if exists && (is_attached || graph.uses.iter().any(is_used)) {
                Entry::tag(name, &tag.name).restore(files)?;
                images.push(graph.image_name(&tag.name, &tag.digest));
            }
        }
        // Subjects come last: after a crash, the next sweep restores only the signatures of images that are still hidden.
        subjects.into_iter().try_for_each(restore)?;
    }
    Ok(images)
}

/// Deletes the links of the garbage, and the hidden tags. Manifests come last, because they identify their layers.
fn delete_links(files: &Files, inventory: &Inventory, garbage: &Garbage<'_>) -> Result<()> {
    for (repository, digest) in &garbage.layers {
        Entry::layer(repository, digest).delete(files)?;
    }
    for (repository, digest) in &garbage.manifests {
        Entry::manifest(repository, digest).delete(files)?;
    }
    for (name, repository) in inventory.repositories.iter().rev() {
        let is_deleted = |digest: &&String| garbage.manifests.contains(&(&**name, &***digest));
        let visible = repository.tags.iter().filter(|tag| !tag.is_hidden);
        let tagged: HashSet<&String> = visible.map(|tag| &tag.digest).collect();
        for tag in &repository.tags {
            let entry = Entry::tag(name, &tag.name);
            // The history of a hidden tag shows that the push of an untagged manifest has finished.
            let is_untagged = |digest: &String| {
                repository.manifests.contains_key(digest)
                    && !is_deleted(&digest)
                    && !tagged.contains(digest)
            };
            if tag.is_hidden && !tag.history.keys().any(is_untagged) {
                entry.delete(files)?;
            }
            for digest in tag.history.keys().filter(is_deleted) {
                let (dir, hex) = (layout::TAG_HISTORY, layout::hex(digest));
                files.delete(&format!("{}/{dir}/{hex}", entry.visible))?;
            }
        }
        let is_unlinked = |d: &String| garbage.layers.contains(&(name.as_str(), d.as_str()));
        let is_empty = repository.manifests.keys().all(|digest| is_deleted(&digest))
            && repository.layers.keys().all(is_unlinked);
        if is_empty && !garbage.busy.contains(name.as_str()) {
            for dir in SKELETON {
                files.delete_if_empty(&layout::repository_path(name, dir))?;
            }
            files.delete_if_empty(&format!("{}/{name}", layout::REPOSITORIES))?;
        }
    }
    Ok(())
}
