//! Deletion of garbage while the registry accepts pushes.
//!
//! A push can start to reference a blob after the snapshot in which it was garbage. The garbage is
//! therefore hidden first. When the requests that may have seen it have finished, a second snapshot
//! determines what is deleted and what is restored.

use std::collections::HashSet;
use std::time::SystemTime;

use swarm_api::{RegistryImageName, RegistryImageUse};
use swarm_rpc::SweepResponse;

use crate::error::Result;
use crate::files::Files;
use crate::garbage::{Garbage, needed_content, revived};
use crate::graph::Graph;
use crate::inventory::{Inventory, Repository, State, Tag};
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

/// Deletes the garbage. `wait` returns when the requests that the registry is processing have
/// finished.
pub fn run(
    files: &Files,
    uses: &[RegistryImageUse],
    now: SystemTime,
    wait: impl FnOnce(),
) -> Result<SweepResponse> {
    let mut restored = restore_needed(files, &Inventory::read(files)?, uses)?;

    // Hide the garbage, so that no further request can find it.
    let before = Inventory::read(files)?;
    let candidates = Garbage::find(&before, uses, now);
    for (repository, digest) in &candidates.layers {
        Entry::layer(repository, digest).hide(files)?;
    }
    for digest in &candidates.blobs {
        Entry::blob(digest).hide(files)?;
    }
    if !candidates.layers.is_empty() || !candidates.blobs.is_empty() {
        wait();
    }

    // Only what is garbage in both snapshots is deleted. The rest is restored.
    let after = Inventory::read(files)?;
    let mut garbage = Garbage::find(&after, uses, now);
    garbage.manifests.retain(|link| candidates.manifests.contains(link));
    garbage.layers.retain(|link| candidates.layers.contains(link));
    garbage
        .blobs
        .retain(|digest| candidates.blobs.contains(digest) && after.blobs[*digest].is_hidden);
    restore_data(files, &after, &garbage)?;
    restored.extend(restore_needed(files, &after, uses)?);

    // This covers all candidates, because a blob that was uploaded again is not garbage, but still
    // has a hidden copy.
    for digest in &candidates.blobs {
        Entry::blob(digest).delete(files)?;
    }
    delete_links(files, &after, &garbage)?;

    Ok(SweepResponse { garbage: Some(garbage.report(&after)), restored })
}

/// Restores the hidden blobs and layer links that are not garbage, including those of an
/// interrupted sweep.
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

/// Restores the hidden manifests that are needed, with their signatures, and the tags of the images
/// in use. Returns the restored images.
fn restore_needed(
    files: &Files,
    inventory: &Inventory,
    uses: &[RegistryImageUse],
) -> Result<Vec<RegistryImageName>> {
    let mut images = Vec::new();
    for (name, repository) in &inventory.repositories {
        let graph = Graph::new(name, repository, uses);
        let restored = revived(&graph);
        let needed = needed_content(&graph);

        let mut subjects = Vec::new();
        for &digest in &restored {
            if graph.state(digest) != Some(State::Hidden) {
                continue;
            }
            images.push(graph.image_name("", digest));
            if needed.contains(digest) {
                subjects.push(digest);
            } else {
                // A signature or attestation.
                Entry::manifest(name, digest).restore(files)?;
            }
        }

        for tag in repository.tags.iter().filter(|tag| tag.is_hidden) {
            let exists = graph.state(&tag.digest).is_some_and(|state| state != State::Deleted);
            let is_attached =
                graph.subject_of(tag).is_some_and(|subject| restored.contains(subject));
            if exists && (is_attached || is_in_use(&graph, tag)) {
                Entry::tag(name, &tag.name).restore(files)?;
                images.push(graph.image_name(&tag.name, &tag.digest));
            }
        }

        // Subjects come last. If one were restored first and the process crashed, its signatures
        // would be lost: the next sweep restores only the signatures of images that are still
        // hidden.
        for digest in subjects {
            Entry::manifest(name, digest).restore(files)?;
        }
    }
    Ok(images)
}

fn is_in_use(graph: &Graph<'_>, tag: &Tag) -> bool {
    graph.uses.iter().any(|(used, _)| {
        used.tag == tag.name && (used.digest.is_empty() || used.digest == tag.digest)
    })
}

/// Deletes the links of the garbage, and the hidden tags. Manifests come last, because they
/// identify their layers.
fn delete_links(files: &Files, inventory: &Inventory, garbage: &Garbage<'_>) -> Result<()> {
    for (repository, digest) in &garbage.layers {
        Entry::layer(repository, digest).delete(files)?;
    }
    for (repository, digest) in &garbage.manifests {
        Entry::manifest(repository, digest).delete(files)?;
    }

    // In reverse order, a nested repository is deleted before the one that contains it.
    for (name, repository) in inventory.repositories.iter().rev() {
        delete_tags(files, name, repository, garbage)?;

        if is_left_empty(name, repository, garbage) && !garbage.busy.contains(name.as_str()) {
            for dir in SKELETON {
                files.delete_if_empty(&layout::repository_path(name, dir))?;
            }
            files.delete_if_empty(&format!("{}/{name}", layout::REPOSITORIES))?;
        }
    }
    Ok(())
}

/// Deletes the hidden tags of the repository `name`, and the deleted manifests from the history of
/// the others.
fn delete_tags(
    files: &Files,
    name: &str,
    repository: &Repository,
    garbage: &Garbage<'_>,
) -> Result<()> {
    let visible = repository.tags.iter().filter(|tag| !tag.is_hidden);
    let tagged: HashSet<&String> = visible.map(|tag| &tag.digest).collect();

    for tag in &repository.tags {
        let entry = Entry::tag(name, &tag.name);

        // A hidden tag stays while its history contains a manifest that remains without a tag.
        // Otherwise, that manifest would look like the result of an unfinished push.
        let has_untagged_manifest = tag.history.keys().any(|digest| {
            repository.manifests.contains_key(digest)
                && !garbage.manifests.contains(&(name, digest.as_str()))
                && !tagged.contains(digest)
        });
        if tag.is_hidden && !has_untagged_manifest {
            entry.delete(files)?;
        }

        for digest in tag.history.keys() {
            if garbage.manifests.contains(&(name, digest.as_str())) {
                let hex = layout::hex(digest);
                files.delete(&format!("{}/{}/{hex}", entry.visible, layout::TAG_HISTORY))?;
            }
        }
    }
    Ok(())
}

/// Returns whether all manifests and layers of the repository `name` are garbage.
fn is_left_empty(name: &str, repository: &Repository, garbage: &Garbage<'_>) -> bool {
    let mut manifests = repository.manifests.keys();
    let mut layers = repository.layers.keys();
    manifests.all(|digest| garbage.manifests.contains(&(name, digest.as_str())))
        && layers.all(|digest| garbage.layers.contains(&(name, digest.as_str())))
}
