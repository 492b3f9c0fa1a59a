//! Selects the repository of a request.

use swarm_access::error::ApiError;
use swarm_api::ApiClient;
use swarm_api::stack::gitops::url::Scheme;
use swarm_control::operator::restricted_client;
use swarm_rpc::CatalogSource;
use swarm_stack_source::{ErrorKind, Repository, SourceError};

const DEFAULT_URL: &str = "https://github.com/Dokploy/templates.git";

/// A catalog that the caller may read.
pub struct Source {
    pub repository: Repository,
    /// Whether the request names no catalog. The built-in templates are then included.
    pub is_default: bool,
}

impl Source {
    /// Only admins may make a manager contact a server of their choice, because reads are not audited.
    pub fn new(
        client: Option<&ApiClient>,
        source: Option<CatalogSource>,
    ) -> Result<Self, ApiError> {
        let CatalogSource { url, insecure } = source.unwrap_or_default();
        let is_default = url.is_empty();
        if !is_default && restricted_client(client).is_some() {
            return Err(ApiError::Denied("only admins may select another catalog".to_owned()));
        }

        let text = if is_default { DEFAULT_URL } else { url.as_str() };
        let (url, git_ref) = text.split_once('#').unwrap_or((text, ""));
        let repository = Repository {
            url: url.to_owned(),
            git_ref: git_ref.to_owned(),
            ..Repository::default()
        };

        let problem = match repository.validate().map_err(to_api_error)?.scheme {
            Scheme::Ssh => "a catalog must be a public repository: use an https:// URL",
            Scheme::Http if !insecure => {
                "the network can forge the templates of an http:// URL: use https://, or add --insecure"
            }
            Scheme::Http | Scheme::Https => return Ok(Self { repository, is_default }),
        };
        Err(ApiError::Invalid(problem.to_owned()))
    }
}

/// Never returns `Unavailable`, which clients would take for a problem of the managers.
pub fn to_api_error(SourceError { kind, message }: SourceError) -> ApiError {
    match kind {
        ErrorKind::InvalidRepository | ErrorKind::InvalidContent => ApiError::Invalid(message),
        _ => ApiError::Conflict(message),
    }
}

#[cfg(test)]
mod tests {
    use swarm_api::ClientRole;

    use super::*;

    fn select(client: Option<&ApiClient>, url: &str, insecure: bool) -> Result<Source, ApiError> {
        Source::new(client, Some(CatalogSource { url: url.into(), insecure }))
    }

    #[test]
    fn only_admins_select_a_catalog_and_plain_http_needs_a_flag() {
        let operator = ApiClient { role: ClientRole::Operator.into(), ..ApiClient::default() };
        assert!(select(Some(&operator), "", false).unwrap().is_default);
        let other = select(Some(&operator), "https://git.test/a", false);
        assert!(matches!(other, Err(ApiError::Denied(_))));

        assert_eq!(select(None, "https://git.test/a#v1", false).unwrap().repository.git_ref, "v1");
        assert!(select(None, "http://git.test/a", true).is_ok());
        for url in ["http://git.test/a", "git@git.test:a", "file:///etc"] {
            assert!(matches!(select(None, url, false), Err(ApiError::Invalid(_))), "{url}");
        }
    }
}
