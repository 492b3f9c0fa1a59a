//! `GET /images/json`

use axum::extract::State;
use axum::response::Json;
use swarm_api::filter::{BOOL_VALUES, FilterSet, is_true};
use swarm_api::time::to_nanos;
use swarm_docker_types::{image, non_empty};
use swarm_dockerfile::Glob;
use swarm_image::ImageSummary;
use swarm_reference::strip_tag;

use crate::api::Api;
use crate::error::Result;
use crate::query::Query;

const FILTERS: &[&str] = &["before", "dangling", "label", "reference", "since", "until"];

pub async fn list(State(api): State<Api>, query: Query) -> Result<Json<Vec<image::ImageSummary>>> {
    let filters = query.filters(FILTERS)?;
    filters.validate(&[("dangling", BOOL_VALUES)])?;
    let until = filters.until()?;
    let mut images = api.engine().images().list().await?;
    images
        .retain(|image| until.is_none_or(|until| created_nanos(image.created.as_deref()) < until));
    for (key, is_before) in [("before", true), ("since", false)] {
        for reference in filters.checked_patterns(key)? {
            let reference_time =
                created_seconds(api.engine().images().get(reference).await?.created.as_deref());
            images.retain(|image| {
                let created = created_seconds(image.created.as_deref());
                if is_before { created < reference_time } else { created > reference_time }
            });
        }
    }
    images.retain(|image| matches_filters(image, &filters));
    let references = compile_globs(filters.checked_patterns("reference")?);
    if !references.is_empty() {
        // Show only the names that match the filter.
        for image in &mut images {
            image.repo_tags.retain(|name| matches_reference(name, &references));
            image.repo_digests.retain(|name| matches_reference(name, &references));
        }
        images.retain(|image| !image.repo_tags.is_empty() || !image.repo_digests.is_empty());
    }
    Ok(Json(images.iter().map(summary).collect()))
}

/// Pairs each value with its compiled glob, or `None` if the glob is invalid.
fn compile_globs(values: &[String]) -> Vec<(&str, Option<Glob>)> {
    values.iter().map(|value| (value.as_str(), Glob::parse_path_pattern(value).ok())).collect()
}

/// Returns whether an image name, with or without its tag or digest, equals a value or matches its glob.
fn matches_reference(name: &str, references: &[(&str, Option<Glob>)]) -> bool {
    references.iter().any(|(value, pattern)| {
        let matches =
            |name: &str| name == *value || pattern.as_ref().is_some_and(|p| p.matches(name));
        matches(name) || matches(strip_tag(name))
    })
}

fn matches_filters(image: &ImageSummary, filters: &FilterSet) -> bool {
    let matches_label = |filter: &String| match filter.split_once('=') {
        Some((key, value)) => image.labels.get(key).is_some_and(|actual| actual == value),
        None => image.labels.contains_key(filter),
    };
    filters.values("label").iter().all(matches_label)
        && filters.match_any("dangling", |value| is_true(value) == image.repo_tags.is_empty())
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
