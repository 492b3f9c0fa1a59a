//! The referrers API of the OCI distribution specification.

use serde::Deserialize;
use swarm_http_client::Url;
use swarm_http_client::header::{ACCEPT, HeaderMap, LINK};

use super::{Registry, retry};
use crate::config::or_default;
use crate::error::{ImageError, Limit, Result};
use crate::json::{MAX_JSON_SIZE, parse_json};
use crate::manifest::{Descriptor, OCI_INDEX};

/// Maximum number of pages in a list of referrers. All pages together are limited to
/// [`MAX_JSON_SIZE`].
const MAX_PAGES: usize = 50;

#[derive(Deserialize)]
struct Page {
    #[serde(deserialize_with = "or_default")]
    manifests: Vec<Descriptor>,
}

impl Registry {
    /// Lists the manifests whose subject is `digest`. Returns `None` if the registry does not
    /// provide the API.
    pub(crate) async fn list_referrers(&self, digest: &str) -> Result<Option<Vec<Descriptor>>> {
        match retry::while_busy(|| self.try_list_referrers(digest)).await {
            Ok(referrers) => Ok(Some(referrers)),
            // The specification requires status 404, but registries and proxies also send other
            // statuses or a web page.
            Err(
                ImageError::NotInRegistry { .. }
                | ImageError::Unauthorized { .. }
                | ImageError::Registry { .. }
                | ImageError::Invalid(_),
            ) => Ok(None),
            Err(error) => Err(error),
        }
    }

    async fn try_list_referrers(&self, digest: &str) -> Result<Vec<Descriptor>> {
        let over_limit = |subject: &str, limit| ImageError::LimitExceeded {
            subject: format!("the {subject} of the list of referrers of {digest}"),
            limit,
        };

        let mut referrers = Vec::new();
        let mut query = String::new();
        let mut remaining = MAX_JSON_SIZE;
        for _ in 0..MAX_PAGES {
            let request = self.http.get(format!("{}/referrers/{digest}{query}", self.url));
            let request = request.header(ACCEPT, OCI_INDEX).timeout(self.request_timeout);
            let response = self.send(request).await?;
            let next = next_query(response.url(), response.headers());

            let body = self.read_body(response, remaining).await?;
            let body = body.ok_or_else(|| over_limit("size", Limit::Bytes(MAX_JSON_SIZE)))?;
            remaining -= body.len() as u64;
            referrers.extend(parse_json::<Page>(&body, "list of referrers")?.manifests);

            let Some(next) = next else { return Ok(referrers) };
            query = format!("?{next}");
        }

        Err(over_limit("number of pages", Limit::Count(MAX_PAGES as u64)))
    }
}

/// Returns the query string of the next page. The rest of the link is ignored, because it could
/// point to another host.
pub(super) fn next_query(url: &Url, headers: &HeaderMap) -> Option<String> {
    let links = headers.get(LINK)?.to_str().ok()?;
    let link = links.split(',').find(|link| link.replace('"', "").contains("rel=next"))?;

    let (_, after_bracket) = link.split_once('<')?;
    let (target, _) = after_bracket.split_once('>')?;
    url.join(target).ok()?.query().map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn next_page_uses_only_query_of_link() {
        let url = Url::parse("https://r.example/v2/app/referrers/sha256:0").unwrap();
        let query =
            |link: &str| next_query(&url, &HeaderMap::from_iter([(LINK, link.parse().unwrap())]));
        assert_eq!(
            query(r#"<https://other.example/x?n=1&last=a>; rel="next""#).unwrap(),
            "n=1&last=a"
        );
        assert_eq!(query("</a?p=1>; rel=prev, </a?p=3>; rel=next").unwrap(), "p=3");
        assert_eq!(query("</a?p=1>; rel=prev"), None);
        assert_eq!(query("rel=next"), None);
    }
}
