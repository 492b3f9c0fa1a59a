//! The images that a retention rule keeps for their number or their tags.

use std::cmp::Reverse;

use swarm_api::RetentionRule;
use swarm_dockerfile::Glob;
use swarm_image::attachment_subject;

use crate::graph::{Digests, Graph};
use crate::inventory::Tag;

/// Returns the tags that match no pattern of `rule`, except those of the images that were pushed
/// last. Signatures of images in other repositories never expire.
pub fn surplus_tags<'a>(graph: &Graph<'a>, rule: &RetentionRule) -> Vec<&'a Tag> {
    let patterns: Vec<_> =
        rule.keep_tags.iter().map(|pattern| Glob::parse_text_pattern(pattern)).collect();

    let mut tags: Vec<&Tag> = Vec::new();
    for tag in graph.image_tags() {
        let is_attachment =
            attachment_subject(&tag.name).is_some_and(|subject| subject != tag.digest);
        let matches_pattern = patterns.iter().any(|pattern| match pattern {
            Ok(glob) => glob.matches(&tag.name),
            // An invalid pattern keeps everything.
            Err(_) => true,
        });
        if !is_attachment && !matches_pattern {
            tags.push(tag);
        }
    }
    tags.sort_by_key(|tag| Reverse((tag.pushed_at, tag.name.clone())));

    // The rule counts images, so several tags of one digest count once.
    let mut newest = Digests::new();
    for tag in &tags {
        if newest.len() < rule.keep_last as usize {
            newest.insert(&*tag.digest);
        }
    }

    tags.iter().copied().filter(|tag| !newest.contains(&*tag.digest)).collect()
}

/// Returns the images that were pushed last, with or without a tag. A repository that gets only
/// `latest` would otherwise keep a single image, whatever the count of `rule`.
pub fn newest_images<'a>(graph: &Graph<'a>, rule: &RetentionRule) -> Digests<'a> {
    let tagged = graph.image_tags().map(|tag| (tag.pushed_at, tag.digest.as_str()));
    let untagged = graph.untagged_images().map(|(digest, manifest)| (manifest.pushed_at, digest));
    let mut images: Vec<_> = tagged.chain(untagged).collect();
    images.sort_by_key(|image| Reverse(*image));

    let mut newest = Digests::new();
    for (_, digest) in images {
        if newest.len() < rule.keep_last as usize {
            newest.insert(digest);
        }
    }
    newest
}
