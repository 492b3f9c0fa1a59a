//! `swarmctl image ls`.

use std::time::SystemTime;

use anyhow::{Result, bail};
use clap::Args;
use prost_types::Timestamp;
use swarm_api::text::size::format_decimal;
use swarm_docker_types::display::format_ago;
use swarm_docker_types::image::ImageSummary;
use swarm_docker_types::time::rfc3339;
use swarm_spec::filter::{BOOL_VALUES, Filter, FilterSet};

use super::NodeFlag;
use crate::client::Client;
use crate::client::fan_out::query_all_nodes;
use crate::input::filter::FilterKeys;
use crate::output::listing::{Column, ListFlags, Listing};
use crate::output::record::Record;

const REPOSITORY: Column = ("REPOSITORY", "Repository");
const TAG: Column = ("TAG", "Tag");
const DIGEST: Column = ("DIGEST", "Digest");
const ID: Column = ("IMAGE ID", "ID");
const CREATED: Column = ("CREATED", "CreatedSince");
const SIZE: Column = ("SIZE", "Size");
const NODE: Column = ("NODE", "Node");

const COLUMNS: &[Column] = &[REPOSITORY, TAG, ID, CREATED, SIZE];
const COLUMNS_WITH_DIGEST: &[Column] = &[REPOSITORY, TAG, DIGEST, ID, CREATED, SIZE];
const CLUSTER_COLUMNS: &[Column] = &[NODE, REPOSITORY, TAG, ID, CREATED, SIZE];
const CLUSTER_COLUMNS_WITH_DIGEST: &[Column] = &[NODE, REPOSITORY, TAG, DIGEST, ID, CREATED, SIZE];

/// Placeholder for a missing repository, tag or digest.
const NONE_PLACEHOLDER: &str = "<none>";
const FILTERS: FilterKeys = FilterKeys(&[
    ("before", &[]),
    ("dangling", BOOL_VALUES),
    ("label", &[]),
    ("reference", &[]),
    ("since", &[]),
    ("until", &[]),
]);

#[derive(Args, Debug)]
pub struct LsFlags {
    /// Accepted for Docker compatibility; has no effect because there are no intermediate images
    #[arg(short, long, hide = true)]
    all: bool,
    /// Show digests
    #[arg(long)]
    digests: bool,
    /// Only show results that match a filter (repeatable)
    #[arg(short, long, value_name = "KEY=VALUE", value_parser = FILTERS)]
    filter: Vec<Filter>,
    /// Do not truncate output
    #[arg(long)]
    no_trunc: bool,
    /// List images on all nodes
    #[arg(long, conflicts_with = "node")]
    nodes: bool,
    #[command(flatten)]
    node: NodeFlag,
    #[command(flatten)]
    list: ListFlags,
    /// Only list images in this repository
    #[arg(value_name = "REPOSITORY[:TAG]")]
    repository: Option<String>,
}

impl LsFlags {
    /// Lists images by node, newest first.
    pub async fn run(self, client: &Client) -> Result<()> {
        let mut filters = FilterSet::from(self.filter.as_slice());
        if let Some(repository) = &self.repository {
            if !filters.values("reference").is_empty() {
                bail!("cannot specify both a repository ({repository}) and --filter reference");
            }
            filters = filters.with("reference", repository);
        }

        let filters = filters.to_json().to_string();
        let responses = if self.nodes {
            query_all_nodes(client, async |engine| engine.list_images(&filters).await).await?
        } else {
            vec![(String::new(), self.node.engine(client).list_images(&filters).await?)]
        };

        let mut rows = Vec::new();
        for (host, mut images) in responses {
            images.sort_by_key(|image| -image.created);
            let now = SystemTime::now();
            for image in &images {
                rows.extend(image_rows(image, &host, now, self.no_trunc));
            }
        }

        let columns = match (self.nodes, self.digests) {
            (false, false) => COLUMNS,
            (false, true) => COLUMNS_WITH_DIGEST,
            (true, false) => CLUSTER_COLUMNS,
            (true, true) => CLUSTER_COLUMNS_WITH_DIGEST,
        };
        Listing { columns, rows, quiet_field: "ID" }.print(&self.list)
    }
}

/// Converts an entry of the API's image list to one row per tag. `no_trunc` disables ID truncation.
pub fn image_rows(
    image: &ImageSummary,
    host: &str,
    now: SystemTime,
    no_trunc: bool,
) -> Vec<Record> {
    let mut id = image.id.as_str();
    if !no_trunc {
        id = swarm_api::id::short(id.trim_start_matches("sha256:"));
    }
    let created = Timestamp { seconds: image.created, nanos: 0 };

    let mut rows = Vec::new();
    for ImageName { repository, tag, digest } in image_names(image) {
        let row = Record::new()
            .set("Repository", repository)
            .set("Tag", tag)
            .set("Digest", digest)
            .set("ID", id)
            .set("CreatedSince", format_ago(Some(&created), now))
            .set("CreatedAt", rfc3339(Some(&created)))
            .set("Size", format_decimal(image.size))
            .set("Node", host);
        rows.push(row);
    }
    rows
}

/// One name of an image. Missing parts are [`NONE_PLACEHOLDER`].
struct ImageName<'a> {
    repository: &'a str,
    tag: &'a str,
    digest: &'a str,
}

/// Returns a name for each tag of the image, or a single name if it has no tags.
fn image_names(image: &ImageSummary) -> Vec<ImageName<'_>> {
    if image.repo_tags.is_empty() {
        let pinned = image.repo_digests.first().and_then(|name| name.split_once('@'));
        let (repository, digest) = pinned.unwrap_or((NONE_PLACEHOLDER, NONE_PLACEHOLDER));
        return vec![ImageName { repository, tag: NONE_PLACEHOLDER, digest }];
    }

    let mut names = Vec::new();
    for name in &image.repo_tags {
        let (repository, tag) = match name.rsplit_once(':') {
            // A colon before a slash separates the registry's port, not a tag.
            Some((repository, tag)) if !tag.contains('/') => (repository, tag),
            _ => (name.as_str(), NONE_PLACEHOLDER),
        };
        let digest = digest_in(image, repository).unwrap_or(NONE_PLACEHOLDER);
        names.push(ImageName { repository, tag, digest });
    }
    names
}

fn digest_in<'a>(image: &'a ImageSummary, repository: &str) -> Option<&'a str> {
    let mut pinned = image.repo_digests.iter().filter_map(|name| name.split_once('@'));
    let (_, digest) = pinned.find(|(name, _)| *name == repository)?;
    Some(digest)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn lists_one_row_per_tag() {
        let image = json!({
            "Id": "sha256:0123456789abcdef",
            "RepoTags": ["web:1", "host:5000/web"],
            "RepoDigests": ["web@sha256:ab"],
        });
        let rows =
            image_rows(&serde_json::from_value(image).unwrap(), "", SystemTime::UNIX_EPOCH, false);
        assert_eq!((&rows[0]["Repository"], &rows[0]["Tag"]), (&json!("web"), &json!("1")));
        assert_eq!(
            (&rows[0]["Digest"], &rows[1]["Digest"]),
            (&json!("sha256:ab"), &json!(NONE_PLACEHOLDER))
        );
        assert_eq!(rows[1]["Repository"], "host:5000/web");
        assert_eq!(rows[0]["ID"], "0123456789ab");
        let dangling = json!({"Id": "sha256:01"});
        let dangling = image_rows(
            &serde_json::from_value(dangling).unwrap(),
            "",
            SystemTime::UNIX_EPOCH,
            false,
        );
        assert_eq!(
            (&dangling[0]["Repository"], &dangling[0]["Tag"]),
            (&json!(NONE_PLACEHOLDER), &json!(NONE_PLACEHOLDER))
        );
    }
}
