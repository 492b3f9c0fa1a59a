//! Lists the tags of a repository.

use reqwest::header::LINK;
use serde::Deserialize;
use swarm_reference::ImageRef;

use super::{Registry, response};
use crate::error::{ImageError, Result};
use crate::json::{MAX_JSON_SIZE, parse_json};

/// Maximum number of tags in a repository.
const MAX_TAGS: usize = 10_000;

#[derive(Deserialize)]
struct TagPage {
    tags: Option<Vec<String>>,
}

impl Registry {
    /// Returns all tags. The next page is requested by the last tag instead of by the URL in
    /// the `Link` header, which could point to another host.
    pub(crate) async fn list_tags(&self) -> Result<Vec<String>> {
        let over_limit = || ImageError::LimitExceeded {
            subject: format!("the tag list of {}", self.reference.familiar_name()),
            limit: MAX_TAGS as u64,
        };
        let mut tags: Vec<String> = Vec::new();
        while tags.len() <= MAX_TAGS {
            let query = tags.last().map(|last| format!("?last={last}")).unwrap_or_default();
            let request = self.http.get(format!("{}/tags/list{query}", self.url));
            let response = self.send(request.timeout(self.request_timeout)).await?;
            let has_next_page = response.headers().contains_key(LINK);
            let body = response::read_limited(response, MAX_JSON_SIZE).await;
            let body = body.map_err(|error| self.transport_error(&error))?;
            let page: TagPage = parse_json(&body.ok_or_else(over_limit)?, "tag list")?;
            let page = page.tags.unwrap_or_default();
            let is_last_page = page.is_empty() || !has_next_page;
            for tag in &page {
                ImageRef::parse(&format!("{}:{tag}", self.reference.familiar_name()))?;
            }
            tags.extend(page);
            if is_last_page && tags.len() <= MAX_TAGS {
                return Ok(tags);
            }
        }
        Err(over_limit())
    }
}
