//! The constraints that a policy or a domain may have. They keep secrets, data and keys off nodes, so
//! a compromised worker must not be able to satisfy one by what it reports about itself.

use swarm_access::error::ApiError;
use swarm_api::Node;
use swarm_api::service::constraint::{Constraint, Operator};
use swarm_raft_store::View;

/// Fails if one of the `added` constraints is invalid, or depends on the claims of a worker.
pub(crate) fn check_verifiable(view: &View, added: &[String]) -> Result<(), ApiError> {
    for text in added {
        let constraint =
            Constraint::parse(text).map_err(|error| ApiError::Invalid(error.to_string()))?;
        if let Some(weakness) = find_weakness(view, &constraint) {
            return Err(ApiError::Invalid(format!(
                "invalid constraint \"{text}\": {weakness}; use node.labels, node.role or \
                 node.id, which only admins set"
            )));
        }
    }
    Ok(())
}

/// Returns the way in which an excluded worker could satisfy `constraint`, if there is one.
fn find_weakness(view: &View, constraint: &Constraint) -> Option<&'static str> {
    let key = constraint.key.to_ascii_lowercase();
    match key.as_str() {
        "node.id" | "node.role" => None,
        "node.ip" => (constraint.operator == Operator::NotEqual)
            .then_some("a worker can connect from another address"),
        // The name with which a node has joined stays with it, even after its removal.
        "node.hostname" => {
            let is_owner =
                |node: &Node| node.trusted_name().eq_ignore_ascii_case(&constraint.value);
            (!view.all::<Node>().any(is_owner))
                .then_some("no node has joined with that hostname, so a worker can take or drop it")
        }
        _ if key.starts_with("node.labels.") => None,
        _ => Some("each worker reports that attribute itself"),
    }
}
