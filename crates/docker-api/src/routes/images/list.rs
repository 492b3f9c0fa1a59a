//! `GET /images/json`

use std::cmp::Reverse;

use axum::Extension;
use axum::extract::State;
use axum::response::Json;
use swarm_api::time::to_nanos;
use swarm_docker_types::{image, non_empty};
use swarm_dockerfile::Glob;
use swarm_image::ImageSummary;
use swarm_reference::strip_tag;
use swarm_spec::filter::{BOOL_VALUES, FilterSet, is_true};

use super::{find, usage};
use crate::api::Api;
use crate::error::Result;
use crate::query::Query;
use crate::version::Version;

const FILTERS: &[&str] = &["before", "dangling", "label", "reference", "since", "until"];

/// Lists the matching images, newest first.
pub async fn list(
    State(api): State<Api>,
    Extension(version): Extension<Version>,
    query: Query,
) -> Result<Json<Vec<image::ImageSummary>>> {
    let mut filters = query.filters(FILTERS)?;
    filters.validate(&[("dangling", BOOL_VALUES)])?;

    let mut images = api.engine().images().list().await?;
    let (since, before) = time_range(&api, &filters).await?;
    images.retain(|image| {
        let created = created_nanos(image.created.as_deref());
        (since == i64::MIN || since < created)
            && created < before
            && matches_filters(image, &filters)
    });

    if version < Version::new(1, 41) && !query.get("filter").is_empty() {
        filters = filters.with("reference", query.get("filter"));
    }
    let references = compile_globs(filters.checked_patterns("reference")?);
    if !references.is_empty() {
        // Show only the names that match the filter.
        for image in &mut images {
            image.repo_tags.retain(|name| matches_reference(name, &references));
            image.repo_digests.retain(|name| matches_reference(name, &references));
        }
        images.retain(|image| !image.repo_tags.is_empty() || !image.repo_digests.is_empty());
    }

    images.sort_by_cached_key(|image| Reverse(created_nanos(image.created.as_deref())));
    let mut entries: Vec<_> = images.iter().map(summary).collect();
    if query.flag("shared-size") {
        usage::add_shared_sizes(&api, &mut entries).await?;
    }
    if version >= Version::new(1, 51) {
        usage::add_container_counts(&api, &mut entries);
    }
    for entry in &mut entries {
        add_legacy_fields(entry, version);
    }

    Ok(Json(entries))
}

/// Returns the exclusive bounds on the creation time in nanoseconds. An image without a creation
/// time sets no bound.
async fn time_range(api: &Api, filters: &FilterSet) -> Result<(i64, i64)> {
    let mut since = i64::MIN;
    let mut before = i64::MAX;

    // Unlike a prune, a list accepts several values.
    for value in filters.values("until") {
        if let Some(until) = FilterSet::default().with("until", value).until()? {
            before = before.min(until);
        }
    }

    for key in ["since", "before"] {
        for name in filters.checked_patterns(key)? {
            let Some(created) = find(api, name).await?.created else { continue };
            let created = created_nanos(Some(&created));
            if key == "since" {
                since = since.max(created);
            } else {
                before = before.min(created);
            }
        }
    }
    Ok((since, before))
}

/// Adds the values that clients of older API versions expect.
fn add_legacy_fields(entry: &mut image::ImageSummary, version: Version) {
    entry.virtual_size = (version < Version::new(1, 44)).then_some(entry.size);
    let is_unnamed = entry.repo_tags.is_empty() && entry.repo_digests.is_empty();
    if is_unnamed && version < Version::new(1, 43) {
        entry.repo_tags.push("<none>:<none>".into());
        entry.repo_digests.push("<none>@<none>".into());
    }
}

/// Pairs each value with its compiled glob, or `None` if the glob is invalid.
fn compile_globs(values: &[String]) -> Vec<(&str, Option<Glob>)> {
    values.iter().map(|value| (value.as_str(), Glob::parse_path_pattern(value).ok())).collect()
}

/// Returns whether an image name, with or without its tag or digest, equals a value or matches its
/// glob.
fn matches_reference(name: &str, references: &[(&str, Option<Glob>)]) -> bool {
    [name, strip_tag(name)].into_iter().any(|name| {
        references.iter().any(|(value, glob)| {
            name == *value || glob.as_ref().is_some_and(|glob| glob.matches(name))
        })
    })
}

fn matches_filters(image: &ImageSummary, filters: &FilterSet) -> bool {
    filters.values("label").iter().all(|filter| matches_label(image, filter))
        && filters.match_any("dangling", |value| is_true(value) == image.repo_tags.is_empty())
}

fn matches_label(image: &ImageSummary, filter: &str) -> bool {
    match filter.split_once('=') {
        Some((key, value)) => image.labels.get(key).is_some_and(|actual| actual == value),
        None => image.labels.contains_key(filter),
    }
}

/// Parses an RFC 3339 timestamp into nanoseconds since the Unix epoch.
pub fn created_nanos(created: Option<&str>) -> i64 {
    created.and_then(swarm_docker_types::time::parse).map_or(0, |time| to_nanos(&time))
}

/// Parses an RFC 3339 timestamp into seconds since the Unix epoch.
pub fn created_seconds(created: Option<&str>) -> i64 {
    created.and_then(swarm_docker_types::time::parse).map_or(0, |time| time.seconds)
}

/// Returns the image's entry in list and disk usage responses.
pub fn summary(stored: &ImageSummary) -> image::ImageSummary {
    image::ImageSummary {
        id: stored.id.clone(),
        parent_id: String::new(),
        repo_tags: stored.repo_tags.clone(),
        repo_digests: stored.repo_digests.clone(),
        created: created_seconds(stored.created.as_deref()),
        size: stored.size,
        virtual_size: None,
        shared_size: -1,
        containers: -1,
        labels: non_empty(stored.labels.clone()),
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn reference_filter_matches_with_or_without_tag() {
        let matches = |name: &str, filter: &str| {
            super::matches_reference(name, &super::compile_globs(&[filter.to_owned()]))
        };
        for filter in ["web", "web:1", "we*", "*:1"] {
            assert!(matches("web:1", filter), "{filter}");
            assert!(!matches("other:2", filter), "{filter}");
        }
        assert!(matches("web@sha256:a", "web") && !matches("web@sha256:a", "web:1"));
    }
}
