//! Authorizes the builds and pushes of operators and followed repositories. See
//! `docs/design/images.md`.
//!
//! Every decision uses the cluster's current state, so only a manager accepts such a request.

use axum::http::StatusCode;
use swarm_api::service::constraint::Constraint;
use swarm_api::{Cluster, TrustRule};
use swarm_client::build::{BuildRestriction, stack_of_name};
use swarm_client::call;
use swarm_reference::ImageRef;
use swarm_reference::stack_tag::{OPERATOR_TAG, REPOSITORY_TAG};
use swarm_rpc::{GetClusterRequest, GetNodeRequest, InfoRequest};

use crate::api::Api;
use crate::error::{Error, Result};

/// Returns the restriction for the caller's build of an image with the names `tags`, or `None` if
/// the caller is an admin. Fails unless all names belong to one stack for which it may build.
pub async fn operator_restriction(api: &Api, tags: &[String]) -> Result<Option<BuildRestriction>> {
    let Some(user) = api.user().filter(|user| !user.is_admin()) else { return Ok(None) };
    let cluster = cluster(api).await?;
    let hosts = cluster.registry.as_ref().map_or(&[][..], |registry| &registry.hosts);

    let mut stacks = Vec::new();
    for tag in tags {
        let stack = stack_of_name(hosts, &ImageRef::parse(tag)?);
        stacks.push(stack.ok_or_else(|| invalid_name(hosts, &format!("the name {tag}")))?);
    }
    stacks.dedup();
    let stack = match stacks.as_slice() {
        [stack] => stack,
        [] => return Err(invalid_name(hosts, "an image without a name")),
        _ => return Err(denied("the names of an image must belong to one stack".to_owned())),
    };

    // The caller's stacks come from the session, which can lag behind a raised trust level.
    let policy = cluster.stack_policies.get(stack).filter(|policy| policy.admits_operators());
    let Some(policy) = policy.filter(|_| user.client.may_change(stack)) else {
        return Err(user.permission_denied(&format!("an image of stack {stack}")));
    };
    Ok(Some(BuildRestriction::for_stack(api.client(), stack, policy).await?))
}

/// Denies an operator's push of `image` unless it is in a repository of its stack in the cluster
/// registry. The push uses the node's credentials.
pub async fn check_push(api: &Api, image: &ImageRef) -> Result<()> {
    let restriction = operator_restriction(api, &[image.tagged_name()]).await?;
    match restriction {
        Some(restriction) if !restriction.registry_hosts.contains(&image.registry) => {
            Err(denied("operators can push only to the cluster registry".to_owned()))
        }
        _ => Ok(()),
    }
}

/// Rejects a restricted build whose steps would run code that the cluster would not run as a task
/// of the stack on this node.
pub async fn check_build(api: &Api, restriction: &BuildRestriction, tags: &[String]) -> Result<()> {
    check_constraints(api, restriction).await?;

    let cluster = cluster(api).await?;
    let Some(evaluator) = cluster.trust_evaluator() else { return Ok(()) };
    for tag in tags {
        let Some(rule) = evaluator.rule_for(tag) else { continue };
        let can_be_pushed = restriction.registry_hosts.contains(&ImageRef::parse(tag)?.registry);

        if let Some(reason) = certain_violation(rule, restriction.is_trusted, can_be_pushed) {
            return Err(denied(format!(
                "cannot build {tag}, which would violate the trust policy rule for {}: \
                 {reason}",
                rule.prefix
            )));
        }
    }
    Ok(())
}

/// Returns why `rule` rejects the result of a build regardless of its content.
fn certain_violation(
    rule: &TrustRule,
    is_trusted: bool,
    can_be_pushed: bool,
) -> Option<&'static str> {
    if !rule.is_enforced() {
        None
    } else if rule.deny {
        Some("the rule denies this repository; allow it with 'swarmctl trust policy add'")
    } else if rule.requires_origin() && !can_be_pushed {
        Some("the rule requires a registry; build it for the cluster registry")
    } else if rule.requires_signature() && !is_trusted {
        Some("the rule requires a signature; have an admin build it or follow its repository")
    } else {
        None
    }
}

async fn check_constraints(api: &Api, restriction: &BuildRestriction) -> Result<()> {
    if restriction.constraints.is_empty() {
        return Ok(());
    }

    let node_id = api.client().node().info(InfoRequest {}).await?.into_inner().node_id;
    let node = call!(api, get_node, GetNodeRequest { node: node_id })?.node.unwrap_or_default();
    for text in &restriction.constraints {
        if !Constraint::parse(text).is_ok_and(|constraint| constraint.matches(&node)) {
            return Err(denied(format!(
                "stack {} cannot build on this manager, which does not satisfy the constraint \
                 {text} of its policy: deploy an image from a registry",
                restriction.stack
            )));
        }
    }
    Ok(())
}

async fn cluster(api: &Api) -> Result<Cluster> {
    Ok(call!(api, get_cluster, GetClusterRequest {})?.cluster.unwrap_or_default())
}

fn invalid_name(registry_hosts: &[String], subject: &str) -> Error {
    let mut names = format!("STACK/NAME:{OPERATOR_TAG}");
    if let Some(host) = registry_hosts.first() {
        names = format!("{host}/STACK/NAME with any tag except {REPOSITORY_TAG}, or {names}");
    }
    denied(format!("{subject} is not permitted for an operator: use {names}"))
}

fn denied(message: String) -> Error {
    Error::new(StatusCode::FORBIDDEN, message)
}

#[cfg(test)]
mod tests {
    use swarm_api::TrustMode;

    use super::*;

    #[test]
    fn build_starts_only_if_its_result_can_be_admitted() {
        let plain = TrustRule::default;
        let signed = || TrustRule { keys: vec!["release".into()], ..plain() };
        let denying = || TrustRule { deny: true, ..plain() };

        for (rule, is_trusted, can_be_pushed, starts) in [
            (plain(), false, true, true),
            (plain(), true, false, false),
            (TrustRule { allow_local: true, ..plain() }, false, false, true),
            (signed(), true, true, true),
            (signed(), false, true, false),
            (denying(), true, true, false),
            (TrustRule { mode: TrustMode::Warn.into(), ..denying() }, false, false, true),
        ] {
            let violation = certain_violation(&rule, is_trusted, can_be_pushed);
            assert_eq!(violation.is_none(), starts, "{rule:?} {is_trusted} {can_be_pushed}");
        }
    }
}
