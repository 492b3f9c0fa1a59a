//! The images in the cluster registry, its retention rules and its garbage collection.

use axum::extract::Query;
use maud::{Html, html};
use swarm_api::text::duration;
use swarm_api::time::to_std;
use swarm_api::{RegistryCache, RegistryImage, RegistryRetention, RetentionRule};
use swarm_client::call;
use swarm_rpc::{
    CollectRegistryGarbageRequest, GetClusterRequest, ListRegistryImagesRequest,
    RemoveRegistryImageRequest,
};

use super::context::{ACTION_TIMEOUT, Context, Panel, Target};
use super::control::{ConfirmButton, action_url};
use super::table::{
    ACTIONS, ago, empty, properties, section, short_image_id, table, text, used_by,
};
use crate::server::error::HttpError;
use crate::server::fragment_response;
use crate::view::format::{format_size, pluralize};

/// Renders the state of the registry, its images and its rules.
pub async fn overview(context: Context) -> Panel {
    let cluster = call!(context.client, get_cluster, GetClusterRequest {})?.cluster;
    let cluster = cluster.unwrap_or_default();
    let Some(registry) = cluster.registry else {
        let message = "The cluster has no registry. To create one:";
        return Ok(fragment_response(html! {
            (empty(message, "swarmctl registry create"))
            (cache_section(&cluster.registry_caches))
        }));
    };

    let retention = cluster.registry_retention.unwrap_or_default();
    let is_admin = context.permissions.is_admin();
    let client = context.client.with_attempt_timeout(ACTION_TIMEOUT);
    let listing = call!(client, list_registry_images, ListRegistryImagesRequest {})?;
    let host = registry.hosts.first().map_or("", String::as_str);

    let images = if listing.images.is_empty() {
        empty("No images yet. To push one:", "swarmctl build --push -t web .")
    } else {
        let headers = ["Image", "Digest", "Pushed", "Size", "Signed", "Used by", ACTIONS];
        table(headers, listing.images.iter().map(|image| image_row(image, is_admin)))
    };

    let rules = if retention.rules.is_empty() {
        let command = "swarmctl registry retention add --keep-last 10 '*'";
        empty("No rules yet, so all tags are kept. To add one:", command)
    } else {
        let headers = ["Prefix", "Keep last", "Keep within", "Keep tags"];
        table(headers, retention.rules.iter().map(rule_row))
    };

    Ok(fragment_response(html! {
        @if is_admin { div.actions { (collect_button()) } }
        (summary(host, listing.stored_bytes, &retention))
        (section("Images", &images))
        (section("Retention rules", &rules))
        (cache_section(&cluster.registry_caches))
    }))
}

fn cache_section(caches: &[RegistryCache]) -> Html {
    let rows =
        caches.iter().map(|cache| [text(&cache.upstream), text(&cache.url), text(&cache.service)]);
    let list = table(["Registry", "URL", "Service"], rows);
    html! { @if !caches.is_empty() { (section("Pull-through caches", &list)) } }
}

fn summary(host: &str, stored_bytes: u64, retention: &RegistryRetention) -> Html {
    let schedule = retention.period().map(|period| format!("every {}", duration::format(period)));
    let last = html! {
        @if let Some(last) = &retention.last_collection {
            (ago(last.finished_at.as_ref())) ", "
            @if last.error.is_empty() { (format_size(last.freed_bytes)) " freed" }
            @else { span.danger { (last.error) } }
        }
    };

    properties([
        ("Address", text(host)),
        ("Size", text(&format_size(stored_bytes))),
        ("Garbage collection", text(schedule.as_deref().unwrap_or("on request"))),
        ("Last collection", last),
    ])
}

fn image_row(image: &RegistryImage, is_admin: bool) -> [Html; 7] {
    let name = image.name.clone().unwrap_or_default();
    let label =
        format!("{}:{}", name.repository, if name.tag.is_empty() { "<none>" } else { &name.tag });
    let object = format!("image {label}");

    // With the digest, the request fails if the tag has moved since the page was rendered.
    let url = action_url(["registry", "remove"], &name.to_string(), "");
    let consequence = "Without another tag, the image and its signatures are deleted.";
    let users: Vec<Html> = image.users.iter().map(|user| text(user)).collect();

    [
        text(&label),
        html! { code title=(name.digest) { (short_image_id(&name.digest)) } },
        ago(image.pushed_at.as_ref()),
        text(&format_size(image.size_bytes)),
        text(if image.is_signed { "yes" } else { "no" }),
        used_by(&users),
        html! {
            @if is_admin && users.is_empty() {
                (ConfirmButton::remove(&object, url, consequence).render())
            }
        },
    ]
}

fn rule_row(rule: &RetentionRule) -> [Html; 4] {
    [
        text(&rule.prefix),
        html! { @if rule.keep_last > 0 { (rule.keep_last) } },
        text(&rule.keep_within.as_ref().map(to_std).map(duration::format).unwrap_or_default()),
        text(&rule.keep_tags.join(", ")),
    ]
}

fn collect_button() -> Html {
    let consequence = "Deletes the data of removed images, and of the unused images that a retention \
                       rule does not keep.";
    let button = ConfirmButton::remove("registry", "/registry/prune".to_owned(), consequence);
    ConfirmButton { verb: "Prune", ..button }.render()
}

/// Removes a tag or an untagged image.
pub async fn remove(context: Context, Query(target): Query<Target>) -> Result<String, HttpError> {
    let client = context.client.with_attempt_timeout(ACTION_TIMEOUT);
    call!(client, remove_registry_image, RemoveRegistryImageRequest { image: target.name })?;
    Ok("Removed the image".to_owned())
}

/// Runs a garbage collection.
pub async fn collect_garbage(context: Context) -> Result<String, HttpError> {
    let client = context.client.with_attempt_timeout(ACTION_TIMEOUT);
    let request = CollectRegistryGarbageRequest::default();
    let garbage = call!(client, collect_registry_garbage, request)?.garbage.unwrap_or_default();
    let images = pluralize(garbage.removed.len(), "image");
    Ok(format!("Removed {images} and freed {}", format_size(garbage.freed_bytes)))
}
