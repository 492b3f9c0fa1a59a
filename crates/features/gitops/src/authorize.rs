//! Authorization of follow specs. A repository never gets more rights than the client that selected
//! it. A request replaces the whole spec, so an operator cannot inherit the grants or secrets of an
//! admin's spec.

use swarm_access::error::ApiError;
use swarm_api::object::Stored;
use swarm_api::*;
use swarm_control::operator::ownership::stack_name;
use swarm_control::operator::{check_readable, restricted_client};
use swarm_raft_store::View;

use crate::registry_auth::RegistryLogins;

/// Checks that `client` may make `stack` follow `spec`, and that the secrets exist.
pub fn check_spec(
    client: Option<&ApiClient>,
    view: &View,
    stack: &str,
    spec: &FollowSpec,
) -> Result<(), ApiError> {
    check_rights(client, stack, spec)?;
    for name in spec.secret_names() {
        let Some(secret) = view.by_name::<Secret>(name) else {
            return Err(ApiError::NotFound(format!("secret {name} not found")));
        };
        // The credentials are sent to a server that the client selects.
        check_readable(client, secret)?;

        let owner = stack_name(secret);
        if stack::is_system(secret.labels()) || !(owner.is_empty() || owner == stack) {
            return Err(ApiError::Denied(format!(
                "secret {name} belongs to another stack or to the system: use a secret of stack \
                 {stack} or of no stack"
            )));
        }

        if name == spec.registry_auth_secret {
            RegistryLogins::from_secret(secret)
                .map_err(|error| ApiError::Invalid(error.to_string()))?;
        }
    }
    Ok(())
}

/// Denies an operator if `spec` has rights that the operator lacks.
pub fn check_rights(
    client: Option<&ApiClient>,
    stack: &str,
    spec: &FollowSpec,
) -> Result<(), ApiError> {
    let Some(client) = restricted_client(client) else { return Ok(()) };

    let right = if let Some(kind) = spec.grants().next() {
        format!("the grant {}", kind.as_str())
    } else if let Some(pattern) =
        spec.images.iter().find(|pattern| !client.images.contains(pattern))
    {
        format!("the images {pattern}")
    } else {
        return Ok(());
    };
    Err(ApiError::Denied(format!(
        "following stack {stack} with {right} requires an admin, and client {} is an operator",
        client.name
    )))
}
