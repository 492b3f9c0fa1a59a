//! Selection of the tags and manifests to remove, by name or by retention rule.

use std::cmp::Reverse;
use std::time::SystemTime;

use swarm_api::time::to_std;
use swarm_api::{RegistryImageName, RetentionRule};
use swarm_dockerfile::Glob;
use swarm_image::attachment_subject;

use crate::error::{Result, StorageError};
use crate::files::Files;
use crate::graph::{Digests, GRACE_PERIOD, Graph, is_within};
use crate::inventory::{self, Repository, State, Tag};
use crate::layout::Entry;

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
    /// Selects the tags that `rule` does not keep, and the manifests that nothing needs without them.
    pub fn of_expired(graph: &Graph<'_>, rule: Option<&RetentionRule>, now: SystemTime) -> Self {
        let period = rule.and_then(|rule| rule.keep_within.as_ref()).map(to_std);
        let is_recent = |time| period.is_some_and(|period| is_within(time, period, now));
        let mut expired = rule.map_or_else(Vec::new, |rule| surplus_tags(graph, rule));
        expired.retain(|tag| !is_recent(tag.pushed_at) && !graph.users.contains_key(&*tag.digest));
        let kept = graph.untagged_images().filter(|(digest, manifest)| {
            let time = manifest.pushed_at;
            is_recent(time)
                || (graph.is_unfinished(digest, time) && is_within(time, GRACE_PERIOD, now))
        });
        let mut removal = Self::new(graph, &expired, kept.map(|(digest, _)| digest).collect());
        let removed: Digests<'_> = removal.manifests.iter().map(|entry| &*entry.0).collect();
        let untagged = graph.untagged_images().filter(|(digest, _)| removed.contains(digest));
        let untagged: Vec<_> = untagged.map(|(digest, _)| graph.image_name("", digest)).collect();
        removal.images.extend(untagged);
        removal
    }

    /// Selects a tag, or all tags of a digest, and the image unless something else references it. Also returns whether the
    /// image is selected.
    pub fn of_image(graph: &Graph<'_>, image: &RegistryImageName) -> Result<(Self, bool)> {
        let matches = |wanted: &str, actual: &str| wanted.is_empty() || wanted == actual;
        let is_named = |t: &&Tag| matches(&image.tag, &t.name) && matches(&image.digest, &t.digest);
        let tags: Vec<&Tag> = graph.visible_tags().filter(is_named).collect();
        let digest = tags.first().map_or(&*image.digest, |tag| &*tag.digest);
        if tags.is_empty() && (!image.tag.is_empty() || graph.state(digest) != Some(State::Visible))
        {
            return Err(StorageError::NotFound(image.to_string()));
        }
        check_unused(graph, image, digest, &tags)?;
        let own = graph.closure([digest]);
        let others = graph.manifests(State::Visible).map(|(digest, _)| digest);
        let others = others.filter(|other| !own.contains(other)).collect();
        let removal = Self::new(graph, &tags, others);
        let is_removed = removal.manifests.iter().any(|(removed, _)| removed == digest);
        let is_attachment = tags.iter().any(|tag| graph.subject_of(tag).is_some());
        if is_attachment || (!is_removed && image.tag.is_empty()) {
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
        let is_orphaned = |tag: &&Tag| graph.subject_of(tag).is_some_and(|s| !kept.contains(s));
        let all_tags = tags.iter().copied().chain(graph.visible_tags().filter(is_orphaned));
        let manifests = graph.manifests(State::Visible).filter(|(d, _)| !kept.contains(d));
        Self {
            tags: all_tags.map(|tag| (tag.name.clone(), tag.pushed_at)).collect(),
            manifests: manifests.map(|(digest, m)| (digest.to_owned(), m.pushed_at)).collect(),
            images: tags.iter().map(|tag| graph.image_name(&tag.name, &tag.digest)).collect(),
        }
    }

    /// Hides the selection. Returns `false` and changes nothing if a part of it has been pushed again in the meantime.
    pub fn apply(&self, files: &Files, repository: &str) -> Result<bool> {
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
            if inventory::written_at(files, &link)? != Some(*pushed_at) {
                hidden.iter().rev().try_for_each(|entry| entry.restore(files))?;
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Hides the selection in a snapshot only.
    pub fn simulate(&self, repository: &mut Repository) {
        let names: Digests<'_> = self.tags.iter().map(|entry| &*entry.0).collect();
        for tag in &mut repository.tags {
            tag.is_hidden |= names.contains(&*tag.name);
        }
        for (digest, _) in &self.manifests {
            repository.manifests.entry(digest.clone()).and_modify(|m| m.state = State::Hidden);
        }
    }
}

/// Returns the tags that match no pattern of `rule`, except those of the images that were pushed last. Signatures of images
/// in other repositories never expire.
fn surplus_tags<'a>(graph: &Graph<'a>, rule: &RetentionRule) -> Vec<&'a Tag> {
    let patterns: Vec<_> = rule.keep_tags.iter().map(|p| Glob::parse_text_pattern(p)).collect();
    let is_exempt = |tag: &Tag| {
        attachment_subject(&tag.name).is_some_and(|subject| subject != tag.digest)
            || patterns.iter().any(|glob| glob.as_ref().map_or(true, |g| g.matches(&tag.name)))
    };
    let mut tags: Vec<&Tag> = graph.image_tags().filter(|tag| !is_exempt(tag)).collect();
    tags.sort_by_key(|tag| Reverse((tag.pushed_at, tag.name.clone())));
    let mut newest = Digests::new();
    for tag in &tags {
        if newest.len() < rule.keep_last as usize {
            newest.insert(&*tag.digest);
        }
    }
    tags.iter().copied().filter(|tag| !newest.contains(&*tag.digest)).collect()
}

/// Fails if a user references one of `tags`, or the image would lose its last tag while it is in use.
fn check_unused(
    graph: &Graph<'_>,
    image: &RegistryImageName,
    digest: &str,
    tags: &[&Tag],
) -> Result<()> {
    let is_removed = |name: &str| tags.iter().any(|tag| tag.name == name);
    let keeps_tag = graph.visible_tags().any(|tag| tag.digest == digest && !is_removed(&tag.name));
    let blocking = graph.uses.iter().filter(|(used, _)| match used.digest.as_str() {
        "" => is_removed(&used.tag),
        pinned => pinned == digest && (!keeps_tag || is_removed(&used.tag)),
    });
    let mut blocking = blocking.peekable();
    if blocking.peek().is_none() {
        return Ok(());
    }
    let users: Digests<'_> = blocking.flat_map(|entry| entry.1).map(String::as_str).collect();
    let users = users.into_iter().map(str::to_owned).collect();
    Err(StorageError::InUse { image: image.to_string(), users })
}
