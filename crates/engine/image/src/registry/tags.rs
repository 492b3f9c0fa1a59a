//! Lists and resolves the tags of a repository.

use serde::Deserialize;
use swarm_http_client::header::LINK;
use swarm_reference::ImageRef;

use super::Registry;
use crate::error::{ImageError, Limit, Result};
use crate::json::{MAX_JSON_SIZE, parse_json};

/// Maximum number of tags in a repository.
const MAX_TAGS: usize = 10_000;

#[derive(Deserialize)]
struct TagPage {
    tags: Option<Vec<String>>,
}

impl Registry {
    /// Returns the digest of the reference's tag, without downloading its manifest if possible.
    pub(crate) async fn tag_digest(&self) -> Result<String> {
        if let Some(digest) = self.head_manifest().await? {
            return Ok(digest);
        }

        let (_, digest) = self.fetch_manifest(None).await?;
        Ok(digest)
    }

    /// Returns all tags. The next page is requested by the last tag instead of by the URL in
    /// the `Link` header, which could point to another host.
    pub(crate) async fn list_tags(&self) -> Result<Vec<String>> {
        let over_limit = || ImageError::LimitExceeded {
            subject: format!("the tag list of {}", self.reference.familiar_name()),
            limit: Limit::Count(MAX_TAGS as u64),
        };

        let mut tags: Vec<String> = Vec::new();
        while tags.len() <= MAX_TAGS {
            let query = tags.last().map(|last| format!("?last={last}")).unwrap_or_default();
            let request = self.http.get(format!("{}/tags/list{query}", self.url));
            let response = self.send(request.timeout(self.request_timeout)).await?;
            let has_next_page = response.headers().contains_key(LINK);

            let body = self.read_body(response, MAX_JSON_SIZE).await?;
            let page: TagPage = parse_json(&body.ok_or_else(over_limit)?, "tag list")?;
            let page = page.tags.unwrap_or_default();
            for tag in &page {
                // A tag becomes part of the next URL and of image references, so it must be valid.
                ImageRef::parse(&format!("{}:{tag}", self.reference.familiar_name()))?;
            }

            let is_last_page = page.is_empty() || !has_next_page;
            tags.extend(page);
            if is_last_page && tags.len() <= MAX_TAGS {
                return Ok(tags);
            }
        }

        Err(over_limit())
    }
}
