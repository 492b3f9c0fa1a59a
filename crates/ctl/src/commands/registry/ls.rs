//! `swarmctl registry ls`.

use std::time::SystemTime;

use anyhow::Result;
use clap::Args;
use swarm_api::RegistryImage;
use swarm_api::image::registry_content::{ANY_REPOSITORY, has_prefix, normalize_prefix};
use swarm_api::text::size::format_decimal;
use swarm_docker_types::display::format_ago;
use swarm_docker_types::time::rfc3339;
use swarm_reference::strip_tag;
use swarm_rpc::{GetClusterRequest, ListRegistryImagesRequest};

use crate::client::{Client, call};
use crate::output::listing::{Column, ListFlags, Listing};
use crate::output::record::Record;

const COLUMNS: &[Column] = &[
    ("REPOSITORY", "Repository"),
    ("TAG", "Tag"),
    ("DIGEST", "_Digest"),
    ("PUSHED", "_Pushed"),
    ("SIZE", "Size"),
    ("SIGNED", "_Signed"),
    ("USED BY", "_UsedBy"),
];
/// Length of `sha256:` and the first 12 digits.
pub(super) const SHORT_DIGEST_LEN: usize = 19;

#[derive(Args, Debug)]
pub struct LsFlags {
    #[command(flatten)]
    list: ListFlags,
    /// Do not truncate digests
    #[arg(long)]
    no_trunc: bool,
    /// Only list this repository and the repositories below it
    #[arg(value_name = "REPOSITORY")]
    repository: Option<String>,
}

impl LsFlags {
    /// Lists the images in the cluster registry.
    pub async fn run(self, client: &Client) -> Result<()> {
        let client = client.with_registry_timeout();
        let images = call!(client, list_registry_images, ListRegistryImagesRequest {})?.images;
        let cluster = call!(client, get_cluster, GetClusterRequest {})?.cluster;
        let hosts = cluster.and_then(|cluster| cluster.registry).unwrap_or_default().hosts;
        let prefix = normalize_prefix(self.repository.as_deref().unwrap_or(ANY_REPOSITORY), &hosts);
        let host = hosts.first().map_or("", String::as_str);

        let mut rows = Vec::new();
        for image in &images {
            if let Some(name) = &image.name
                && matches(&name.repository, &name.tag, &name.digest, prefix)
            {
                rows.push(self.row(host, image));
            }
        }
        Listing { columns: COLUMNS, rows, quiet_field: "Name" }.print(&self.list)
    }

    fn row(&self, host: &str, image: &RegistryImage) -> Record {
        let name = image.name.clone().unwrap_or_default();
        let short_digest = if self.no_trunc { None } else { name.digest.get(..SHORT_DIGEST_LEN) };

        Record::new()
            .set("Name", format!("{host}/{}", name.short()))
            .set("Repository", &name.repository)
            .set("Tag", if name.tag.is_empty() { "<none>" } else { &name.tag })
            .set("Digest", &name.digest)
            .set("_Digest", short_digest.unwrap_or(&name.digest))
            .set("PushedAt", rfc3339(image.pushed_at.as_ref()))
            .set("_Pushed", format_ago(image.pushed_at.as_ref(), SystemTime::now()))
            .set("Size", format_decimal(image.size_bytes))
            .set("SizeBytes", image.size_bytes)
            .set("Signed", image.is_signed)
            .set("_Signed", if image.is_signed { "yes" } else { "no" })
            .set("UsedBy", &image.users)
            .set("_UsedBy", image.users.join(", "))
    }
}

/// Returns whether `filter` selects an image by a repository prefix, its tag or the start of its
/// digest.
fn matches(repository: &str, tag: &str, digest: &str, filter: &str) -> bool {
    match (filter.split_once('@'), filter.split_once(':')) {
        (Some((name, start)), _) => strip_tag(name) == repository && digest.starts_with(start),
        (None, Some(tagged)) => tagged == (repository, tag),
        (None, None) => has_prefix(repository, filter),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selects_by_prefix_tag_or_digest() {
        let is_selected = |filter| matches("shop/web", "1", "sha256:abcd", filter);
        for filter in ["*", "shop", "shop/web:1", "shop/web@sha256:ab", "shop/web:2@sha256:abcd"] {
            assert!(is_selected(filter), "{filter}");
        }
        for filter in ["sho", "shop:1", "shop/web:2", "shop/web@sha256:b"] {
            assert!(!is_selected(filter), "{filter}");
        }
    }
}
