//! Selection of the tags and manifests to remove, by name or by retention rule.

use std::time::SystemTime;

use swarm_api::time::to_std;
use swarm_api::{RegistryImageName, RetentionRule};

use crate::error::{Result, StorageError};
use crate::files::Files;
use crate::graph::{Digests, Graph, is_within};
use crate::inventory::{self, Repository, State, Tag};
use crate::layout::Entry;
use crate::retention::{newest_images, surplus_tags};

/// The fate of the untagged images of a repository that has no retention rule. Someone may have
/// pinned their digests outside the cluster, so only an instruction removes them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Untagged {
    Keep,
    Remove,
}

/// Tags and manifests of one repository to hide.
#[derive(Debug, Default)]
pub struct Removal {
    /// Names, with the time of the push that was seen.
    tags: Vec<(String, SystemTime)>,
    manifests: Vec<(String, SystemTime)>,
    /// The removed tags and untagged images, without their platforms and signatures.
    pub images: Vec<RegistryImageName>,
}

impl Removal {
    /// Selects the tags and untagged images that `rule` does not keep, and the manifests that
    /// nothing needs without them.
    pub fn of_expired(
        graph: &Graph<'_>,
        rule: Option<&RetentionRule>,
        untagged: Untagged,
        now: SystemTime,
    ) -> Self {
        let period = rule.and_then(|rule| rule.keep_within.as_ref()).map(to_std);
        let is_recent = |time| period.is_some_and(|period| is_within(time, period, now));

        let mut expired = match rule {
            Some(rule) => surplus_tags(graph, rule),
            None => Vec::new(),
        };
        expired.retain(|tag| !is_recent(tag.pushed_at) && !graph.users.contains_key(&*tag.digest));

        let newest = rule.map(|rule| newest_images(graph, rule)).unwrap_or_default();
        let keeps_all = rule.is_none() && untagged == Untagged::Keep;
        let mut kept_untagged = Vec::new();
        for (digest, manifest) in graph.untagged_images() {
            if keeps_all
                || newest.contains(digest)
                || is_recent(manifest.pushed_at)
                || graph.is_in_grace_period(digest, manifest.pushed_at, now)
            {
                kept_untagged.push(digest);
            }
        }
        let mut removal = Self::new(graph, &expired, kept_untagged);

        // So far, `images` lists only the tags.
        let removed: Digests<'_> =
            removal.manifests.iter().map(|(digest, _)| digest.as_str()).collect();
        for (digest, _) in graph.untagged_images() {
            if removed.contains(digest) {
                removal.images.push(graph.image_name("", digest));
            }
        }

        removal
    }

    /// Selects a tag, or all tags of a digest, and the image unless something else references it.
    /// Also returns whether the image is selected.
    pub fn of_image(graph: &Graph<'_>, image: &RegistryImageName) -> Result<(Self, bool)> {
        let is_by_digest = image.tag.is_empty();
        let tags: Vec<&Tag> = graph
            .visible_tags()
            .filter(|tag| is_by_digest || tag.name == image.tag)
            .filter(|tag| image.digest.is_empty() || tag.digest == image.digest)
            .collect();
        let digest = tags.first().map_or(&*image.digest, |tag| &*tag.digest);

        let exists =
            !tags.is_empty() || (is_by_digest && graph.state(digest) == Some(State::Visible));
        if !exists {
            return Err(StorageError::NotFound(image.to_string()));
        }
        check_unused(graph, image, digest, &tags)?;

        // Everything outside of this image stays, even if it has no tag.
        let own = graph.closure([digest]);
        let others = graph.manifests(State::Visible).map(|(digest, _)| digest);
        let others = others.filter(|other| !own.contains(other)).collect();
        let removal = Self::new(graph, &tags, others);

        // Removing only a tag succeeds even if the image stays. A request for a digest does not.
        let is_removed = removal.manifests.iter().any(|(removed, _)| removed == digest);
        let is_attachment = tags.iter().any(|tag| graph.subject_of(tag).is_some());
        if is_attachment || (is_by_digest && !is_removed) {
            return Err(StorageError::Referenced(image.to_string()));
        }
        Ok((removal, is_removed))
    }

    /// Selects `tags`, and everything that neither the other tags, the users nor `roots` need.
    fn new<'a>(graph: &Graph<'a>, tags: &[&'a Tag], mut roots: Vec<&'a str>) -> Self {
        let names: Digests<'_> = tags.iter().map(|tag| &*tag.name).collect();
        let remaining = graph.image_tags().filter(|tag| !names.contains(&*tag.name));
        roots.extend(remaining.map(|tag| &*tag.digest).chain(graph.users.keys().copied()));
        let kept = graph.closure(roots);

        // The tags of signatures and attestations are removed with their subject.
        let orphaned = graph
            .visible_tags()
            .filter(|tag| graph.subject_of(tag).is_some_and(|subject| !kept.contains(subject)));
        let all_tags = tags.iter().copied().chain(orphaned);
        let manifests =
            graph.manifests(State::Visible).filter(|(digest, _)| !kept.contains(digest));

        Self {
            tags: all_tags.map(|tag| (tag.name.clone(), tag.pushed_at)).collect(),
            manifests: manifests
                .map(|(digest, manifest)| (digest.to_owned(), manifest.pushed_at))
                .collect(),
            images: tags.iter().map(|tag| graph.image_name(&tag.name, &tag.digest)).collect(),
        }
    }

    /// Hides the selection. Returns `false` and changes nothing if a part of it has been pushed
    /// again in the meantime.
    pub fn apply(&self, files: &Files, repository: &str) -> Result<bool> {
        // Each entry comes with the path that its link has once it is hidden.
        let tags = self.tags.iter().map(|(name, time)| {
            let entry = Entry::tag(repository, name);
            (format!("{}/current/link", entry.hidden), entry, time)
        });
        let manifests = self.manifests.iter().map(|(digest, time)| {
            let entry = Entry::manifest(repository, digest);
            (entry.hidden.clone(), entry, time)
        });

        let mut hidden = Vec::new();
        for (link, entry, pushed_at) in tags.chain(manifests) {
            entry.hide(files)?;
            hidden.push(entry);

            // The time is compared after the rename, when no push can change the link anymore.
            if inventory::written_at(files, &link)? != Some(*pushed_at) {
                for entry in hidden.iter().rev() {
                    entry.restore(files)?;
                }
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Hides the selection in a snapshot only.
    pub fn simulate(&self, repository: &mut Repository) {
        let names: Digests<'_> = self.tags.iter().map(|(name, _)| name.as_str()).collect();
        for tag in &mut repository.tags {
            tag.is_hidden |= names.contains(&*tag.name);
        }

        for (digest, _) in &self.manifests {
            if let Some(manifest) = repository.manifests.get_mut(digest) {
                manifest.state = State::Hidden;
            }
        }
    }
}

/// Fails if a user references one of `tags`, or the image would lose its last tag while it is in
/// use.
fn check_unused(
    graph: &Graph<'_>,
    image: &RegistryImageName,
    digest: &str,
    tags: &[&Tag],
) -> Result<()> {
    let is_removed = |name: &str| tags.iter().any(|tag| tag.name == name);
    let keeps_tag = graph.visible_tags().any(|tag| tag.digest == digest && !is_removed(&tag.name));

    let blocking: Vec<_> = graph
        .uses
        .iter()
        .filter(|(used, _)| match used.digest.as_str() {
            "" => is_removed(&used.tag),
            pinned => pinned == digest && (!keeps_tag || is_removed(&used.tag)),
        })
        .collect();
    if blocking.is_empty() {
        return Ok(());
    }

    let users: Digests<'_> =
        blocking.into_iter().flat_map(|(_, users)| *users).map(String::as_str).collect();
    let users = users.into_iter().map(str::to_owned).collect();
    Err(StorageError::InUse { image: image.to_string(), users })
}
