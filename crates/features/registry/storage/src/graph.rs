//! References between the manifests of a repository, and the manifests that are in use.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::time::{Duration, SystemTime};

use swarm_api::{RegistryImageName, RegistryImageUse};
use swarm_image::attachment_subject;

use crate::inventory::{Manifest, Repository, State, Tag};

/// A repository with unfinished work that is younger than this has a push in progress.
pub const PUSH_IDLE_TIME: Duration = Duration::from_secs(15 * 60);
/// Time for which the content of an unfinished push is kept. Separate jobs may push the platforms
/// of one index.
pub const GRACE_PERIOD: Duration = Duration::from_secs(24 * 3600);

pub type Digests<'a> = BTreeSet<&'a str>;

/// Returns whether `time` is less than `period` ago, or in the future.
pub fn is_within(time: SystemTime, period: Duration, now: SystemTime) -> bool {
    now.duration_since(time).unwrap_or_default() < period
}

/// A repository with its derived relations.
pub struct Graph<'a> {
    pub name: &'a str,
    pub repository: &'a Repository,
    /// Signatures, attestations and their indexes, by the digest of their subject.
    attachments: HashMap<&'a str, Vec<&'a str>>,
    /// When a manifest or tag that references each digest was last pushed.
    referenced_at: HashMap<&'a str, SystemTime>,
    /// Digests that a visible manifest references.
    held: HashSet<&'a str>,
    /// Users by the digest to which their reference resolves.
    pub users: BTreeMap<&'a str, BTreeSet<&'a str>>,
    /// The references to this repository, each with the descriptions of its users.
    pub uses: Vec<(&'a RegistryImageName, &'a [String])>,
}

impl<'a> Graph<'a> {
    pub fn new(name: &'a str, repository: &'a Repository, uses: &'a [RegistryImageUse]) -> Self {
        let uses = uses.iter().filter_map(|entry| Some((entry.image.as_ref()?, &entry.users[..])));
        let mut graph = Self {
            name,
            repository,
            attachments: HashMap::new(),
            referenced_at: HashMap::new(),
            held: HashSet::new(),
            users: BTreeMap::new(),
            uses: uses.filter(|(image, _)| image.repository == name).collect(),
        };

        for (digest, manifest) in &repository.manifests {
            if let Some(subject) = manifest.subject() {
                graph.attachments.entry(subject).or_default().push(digest);
            }
            for reference in manifest.references() {
                graph.add_reference(reference, manifest.pushed_at);
                if manifest.state == State::Visible {
                    graph.held.insert(reference);
                }
            }
        }

        for tag in &repository.tags {
            if let Some(subject) = graph.subject_of(tag) {
                graph.attachments.entry(subject).or_default().push(&tag.digest);
            }
            for (digest, time) in &tag.history {
                graph.add_reference(digest, *time);
            }
        }

        for (image, users) in graph.uses.clone() {
            if let Some(digest) = graph.resolve(image) {
                graph.users.entry(digest).or_default().extend(users.iter().map(String::as_str));
            }
        }

        graph
    }

    fn add_reference(&mut self, digest: &'a str, time: SystemTime) {
        let latest = self.referenced_at.entry(digest).or_insert(time);
        *latest = time.max(*latest);
    }

    /// Returns the digest that `image` refers to. A visible tag takes precedence over a hidden one.
    fn resolve(&self, image: &'a RegistryImageName) -> Option<&'a str> {
        if !image.digest.is_empty() {
            return Some(&image.digest);
        }
        let tags = self.repository.tags.iter().filter(|tag| tag.name == image.tag);
        tags.min_by_key(|tag| tag.is_hidden).map(|tag| tag.digest.as_str())
    }

    /// Returns the manifest of this repository whose signatures or attestations `tag` references.
    pub fn subject_of(&self, tag: &Tag) -> Option<&'a str> {
        let subject = attachment_subject(&tag.name).filter(|subject| *subject != tag.digest)?;
        self.repository.manifests.get_key_value(&subject).map(|(digest, _)| digest.as_str())
    }

    pub fn visible_tags(&self) -> impl Iterator<Item = &'a Tag> + use<'a> {
        self.repository.tags.iter().filter(|tag| !tag.is_hidden)
    }

    /// Returns the visible tags, except those of signatures and attestations.
    pub fn image_tags(&self) -> impl Iterator<Item = &'a Tag> {
        self.visible_tags().filter(|tag| self.subject_of(tag).is_none())
    }

    pub fn manifests(
        &self,
        state: State,
    ) -> impl Iterator<Item = (&'a str, &'a Manifest)> + use<'a> {
        let all = self.repository.manifests.iter();
        all.filter(move |(_, manifest)| manifest.state == state)
            .map(|(digest, manifest)| (digest.as_str(), manifest))
    }

    pub fn state(&self, digest: &str) -> Option<State> {
        self.repository.manifests.get(digest).map(|manifest| manifest.state)
    }

    /// Returns the digests that a manifest or index references.
    pub fn children(&self, digest: &str) -> impl Iterator<Item = &'a str> + use<'a> {
        let manifest = self.repository.manifests.get(digest);
        manifest.into_iter().flat_map(Manifest::references).map(String::as_str)
    }

    pub fn attachments(&self, digest: &str) -> Vec<&'a str> {
        self.attachments.get(digest).cloned().unwrap_or_default()
    }

    /// Returns `roots` and everything that they reference, directly or not.
    pub fn content(&self, roots: impl IntoIterator<Item = &'a str>) -> Digests<'a> {
        traverse(roots, |digest| self.children(digest).collect())
    }

    /// Like [`Self::content`], including signatures and attestations.
    pub fn closure(&self, roots: impl IntoIterator<Item = &'a str>) -> Digests<'a> {
        traverse(roots, |digest| self.children(digest).chain(self.attachments(digest)).collect())
    }

    /// Returns the visible manifests that no tag references, and that are not part of another image
    /// or attached to it.
    pub fn untagged_images(&self) -> impl Iterator<Item = (&'a str, &'a Manifest)> + use<'a> {
        let mut excluded: Digests<'a> =
            self.visible_tags().map(|tag| tag.digest.as_str()).collect();

        // Signing an image again moves its signature tag. The earlier manifests are not images
        // either.
        for tag in self.repository.tags.iter().filter(|tag| self.subject_of(tag).is_some()) {
            excluded.extend(tag.history.keys().map(String::as_str));
        }

        for (digest, _) in self.manifests(State::Visible) {
            excluded.extend(self.children(digest).chain(self.attachments(digest)));
        }

        self.manifests(State::Visible).filter(move |(digest, _)| !excluded.contains(digest))
    }

    /// Returns whether the manifest or tag that should reference something pushed at `time` has not
    /// followed yet.
    pub fn is_unfinished(&self, digest: &str, time: SystemTime) -> bool {
        let subject = self.repository.manifests.get(digest).and_then(Manifest::subject);
        let has_subject = subject.is_some_and(|subject| self.state(subject).is_some());
        let is_referenced_since =
            self.referenced_at.get(digest).is_some_and(|referenced_at| *referenced_at >= time);

        !has_subject
            && !is_referenced_since
            && !self.held.contains(digest)
            && !self.users.contains_key(digest)
    }

    /// Returns whether something pushed at `time` is kept, because its push may still be completed.
    pub fn is_in_grace_period(&self, digest: &str, time: SystemTime, now: SystemTime) -> bool {
        self.is_unfinished(digest, time) && is_within(time, GRACE_PERIOD, now)
    }

    /// Returns whether a push is in progress. Its client may have skipped any layer or manifest of
    /// the repository.
    pub fn is_busy(&self, now: SystemTime) -> bool {
        if self.repository.uploaded_at.is_some_and(|time| is_within(time, PUSH_IDLE_TIME, now)) {
            return true;
        }

        let layers =
            self.repository.layers.iter().map(|(digest, link)| (digest.as_str(), link.written_at));
        let manifests =
            self.manifests(State::Visible).map(|(digest, manifest)| (digest, manifest.pushed_at));
        layers.chain(manifests).any(|(digest, time)| {
            is_within(time, PUSH_IDLE_TIME, now) && self.is_unfinished(digest, time)
        })
    }

    pub fn image_name(&self, tag: &str, digest: &str) -> RegistryImageName {
        RegistryImageName { repository: self.name.into(), tag: tag.into(), digest: digest.into() }
    }
}

/// Returns `roots` and all digests that are reachable from them through `next`.
fn traverse<'a>(
    roots: impl IntoIterator<Item = &'a str>,
    next: impl Fn(&str) -> Vec<&'a str>,
) -> Digests<'a> {
    let mut pending = Vec::from_iter(roots);
    let mut found = Digests::new();
    while let Some(digest) = pending.pop() {
        if found.insert(digest) {
            pending.extend(next(digest));
        }
    }
    found
}
