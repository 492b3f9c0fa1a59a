//! `GET /images/json`

use axum::extract::State;
use axum::response::Json;
use serde_json::{Value, json};
use swarm_api::time::to_nanos;
use swarm_dockerfile::Glob;
use swarm_engine::image::ImageSummary;

use crate::api::Api;
use crate::error::Result;
use crate::query::{Filters, Query, TRUTH, is_true};
use crate::routes::events::untagged;

const FILTERS: &[&str] = &["before", "dangling", "label", "reference", "since", "until"];

pub async fn list(State(api): State<Api>, query: Query) -> Result<Json<Value>> {
    let filters = query.filters(FILTERS)?;
    filters.check(&[("dangling", TRUTH)])?;
    let until = filters.until()?;
    let mut images = api.engine().images().list().await?;
    images.retain(|image| until.is_none_or(|until| nanos(image.created.as_deref()) < until));
    for (key, is_before) in [("before", true), ("since", false)] {
        for reference in filters.limited(key)? {
            let at = seconds(api.engine().images().get(reference).await?.created.as_deref());
            images.retain(|image| {
                let created = seconds(image.created.as_deref());
                if is_before { created < at } else { created > at }
            });
        }
    }
    images.retain(|image| passes(image, &filters));
    let references = compile(filters.limited("reference")?);
    if !references.is_empty() {
        // Those names alone are shown that are asked for.
        for image in &mut images {
            image.repo_tags.retain(|name| is_meant(name, &references));
            image.repo_digests.retain(|name| is_meant(name, &references));
        }
        images.retain(|image| !image.repo_tags.is_empty() || !image.repo_digests.is_empty());
    }
    Ok(Json(images.iter().map(summary).collect()))
}

/// Pairs each value with its glob, if it is a valid one.
fn compile(values: &[String]) -> Vec<(&str, Option<Glob>)> {
    values.iter().map(|value| (value.as_str(), Glob::of_paths(value).ok())).collect()
}

/// Whether a name of an image is one of those, or fits one of those patterns, with its tag or digest or without.
fn is_meant(name: &str, wanted: &[(&str, Option<Glob>)]) -> bool {
    wanted.iter().any(|(wanted, pattern)| {
        let fits =
            |name: &str| name == *wanted || pattern.as_ref().is_some_and(|p| p.matches(name));
        fits(name) || fits(untagged(name))
    })
}

fn passes(image: &ImageSummary, filters: &Filters) -> bool {
    let label = |wanted: &String| match wanted.split_once('=') {
        Some((key, value)) => image.labels.get(key).is_some_and(|found| found == value),
        None => image.labels.contains_key(wanted),
    };
    filters.of("label").iter().all(label)
        && filters.allow("dangling", |value| is_true(value) == image.repo_tags.is_empty())
}

/// Nanoseconds since 1970 of a time in RFC 3339.
pub fn nanos(created: Option<&str>) -> i64 {
    created.and_then(swarm_docker_json::time::parse).map_or(0, |time| to_nanos(&time))
}

/// Seconds since 1970 of a time in RFC 3339.
pub fn seconds(created: Option<&str>) -> i64 {
    created.and_then(swarm_docker_json::time::parse).map_or(0, |time| time.seconds)
}

pub fn summary(image: &ImageSummary) -> Value {
    json!({
        "Id": image.id,
        "ParentId": "",
        "RepoTags": image.repo_tags,
        "RepoDigests": image.repo_digests,
        "Created": seconds(image.created.as_deref()),
        "Size": image.size,
        "SharedSize": -1,
        "Containers": -1,
        "Labels": Some(&image.labels).filter(|labels| !labels.is_empty()),
    })
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_name_is_meant_with_its_tag_or_without() {
        let is_meant =
            |name: &str, wanted: &str| super::is_meant(name, &super::compile(&[wanted.to_owned()]));
        for wanted in ["web", "web:1", "we*", "*:1"] {
            assert!(is_meant("web:1", wanted), "{wanted}");
            assert!(!is_meant("other:2", wanted), "{wanted}");
        }
        assert!(is_meant("web@sha256:a", "web") && !is_meant("web@sha256:a", "web:1"));
    }
}
