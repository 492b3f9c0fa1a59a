//! The certificate of the cluster's CA that users install. The CA signs any host that has a route, so
//! without name constraints, any author of a route could impersonate any site to those users.

use std::collections::BTreeSet;

use swarm_access::error::ApiError;
use swarm_control::context::{ControlContext, stored_cluster};
use swarm_identity::http_authority;
use swarm_rpc::{GetRouteAuthorityRequest, GetRouteAuthorityResponse};
use swarm_spec::route::canonical_host;

use super::source::{PRIVATE_DOMAINS, requested};

/// Maximum number of names in a request.
const MAX_NAMES: usize = 256;

pub(crate) async fn authority(
    context: &ControlContext,
    request: GetRouteAuthorityRequest,
) -> Result<GetRouteAuthorityResponse, ApiError> {
    if request.names.len() > MAX_NAMES {
        return Err(ApiError::Invalid(format!("too many domains: the limit is {MAX_NAMES}")));
    }
    let mut hosts = Vec::new();
    for name in &request.names {
        hosts.push(canonical_host(name).map_err(|error| ApiError::Invalid(error.to_string()))?);
    }

    let view = context.view().await?;
    if hosts.is_empty() {
        hosts.extend(PRIVATE_DOMAINS.map(str::to_owned));
        hosts.extend(requested(&view).into_keys().map(str::to_owned));
    }
    let names = covering_names(&hosts);
    if names.is_empty() {
        return Err(ApiError::Invalid("* is not a domain: use --unrestricted instead".into()));
    }

    let authority =
        http_authority::authority(stored_cluster(&view)?).ok_or_else(ApiError::initializing)?;
    let certificate_pem = authority
        .constrained_certificate(&names)
        .map_err(|error| ApiError::Internal(error.to_string()))?;
    Ok(GetRouteAuthorityResponse { certificate_pem, names })
}

/// Returns the fewest names that cover `hosts`, if each name includes its subdomains.
fn covering_names(hosts: &[String]) -> Vec<String> {
    let names = hosts.iter().map(|host| host.trim_start_matches("*."));
    let names: BTreeSet<&str> = names.filter(|name| !name.is_empty()).collect();

    let has_parent =
        |name: &str| name.match_indices('.').any(|(dot, _)| names.contains(&name[dot + 1..]));
    names.iter().copied().filter(|name| !has_parent(name)).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_cover_wildcards_and_omit_subdomains() {
        let hosts = ["test", "a.test", "", "*.example.com", "b.example.com", "192.0.2.1"];
        assert_eq!(covering_names(&hosts.map(str::to_owned)), ["192.0.2.1", "example.com", "test"]);
    }
}
