//! Handlers for the rules of the image trust policy. A change affects no running task or container.

pub mod evidence;
pub mod nodes;
pub(crate) mod problems;
pub mod status;
mod validate;

use std::sync::Arc;

use swarm_access::error::ApiError;
use swarm_api::image::signing;
use swarm_api::image::trust::normalize_prefix;
use swarm_control::context::{ControlContext, stored_cluster};
use swarm_rpc::prelude::*;

use crate::KeyCodec;

/// Maximum number of rules. The policy is sent to every node.
const MAX_RULES: usize = 256;

/// Adds a rule, and waits until the nodes enforce it.
pub async fn add_rule(
    context: &ControlContext,
    codec: &Arc<dyn KeyCodec>,
    request: AddTrustRuleRequest,
) -> Result<AddTrustRuleResponse, ApiError> {
    let rule = request.rule.ok_or_else(|| ApiError::Invalid("a rule is required".into()))?;
    let written_prefix = rule.prefix.clone();
    let rule = validate::normalize(rule)?;
    if let Some(root) = &request.trusted_root {
        validate::trusted_root(&**codec, root)?;
    }

    let view = context.view().await?;
    let mut warnings = rule_warnings(stored_cluster(&view)?, &written_prefix, &rule);

    context
        .write_idempotent(|tx| {
            let mut cluster = stored_cluster(tx.view())?.clone();
            if !request.allow_unmatched {
                check_covers_unmatched(&cluster, &rule)?;
            }
            insert(&mut cluster, rule.clone(), request.replace)?;
            if let Some(root) = &request.trusted_root {
                let policy = cluster.trust_policy.get_or_insert_default();
                policy.set_trusted_root(root, context.clock.now().as_nanos());
            }
            Ok(tx.update(cluster)?)
        })
        .await?;

    warnings.extend(nodes::await_policy(context).await);
    Ok(AddTrustRuleResponse { prefix: rule.prefix, warnings })
}

/// Rejects the first enforced rule unless a rule for `*` decides about all other images. Anyone who
/// can deploy could otherwise avoid the rule by renaming an image.
fn check_covers_unmatched(cluster: &Cluster, rule: &TrustRule) -> Result<(), ApiError> {
    let mut existing = cluster.trust_policy.iter().flat_map(|policy| &policy.rules);
    let is_decided = existing.any(|other| other.is_enforced() || other.prefix == "*");
    if is_decided || !rule.is_enforced() || rule.prefix == "*" {
        return Ok(());
    }

    Err(ApiError::Conflict(format!(
        "images outside of {} would remain allowed, so renaming an image would avoid this rule: \
         first run 'swarmctl trust policy add --deny \"*\"', or accept that with --allow-unmatched",
        rule.prefix
    )))
}

/// Returns warnings for a valid rule that may not have the intended effect.
fn rule_warnings(cluster: &Cluster, written_prefix: &str, rule: &TrustRule) -> Vec<String> {
    let mut warnings = Vec::new();
    // `build --push` and the `registry` commands use such a name for the cluster registry.
    let omits_registry = rule.prefix.starts_with("docker.io/")
        && written_prefix.split('/').next().is_some_and(|first| !first.contains('.'));

    let host = cluster.registry.as_ref().and_then(|registry| registry.hosts.first());
    if omits_registry && let Some(host) = host {
        warnings.push(format!(
            "the rule applies to {}, not to the cluster registry, whose prefix would be \
             {host}/{written_prefix}",
            rule.prefix
        ));
    }

    let has_database = cluster.scanner.as_ref().is_some_and(|config| config.database.is_some());
    if rule.max_severity.is_some() && !has_database {
        warnings.push(
            "every image violates the rule until there is a vulnerability database: run \
             'swarmctl scan setup'"
                .to_owned(),
        );
    }
    warnings
}

/// Removes a rule, and waits until the nodes no longer enforce it.
pub async fn remove_rule(
    context: &ControlContext,
    request: RemoveTrustRuleRequest,
) -> Result<RemoveTrustRuleResponse, ApiError> {
    let prefix = normalize_prefix(&request.prefix).map_err(|e| ApiError::Invalid(e.to_string()))?;

    context
        .write_idempotent(|tx| {
            let mut cluster = stored_cluster(tx.view())?.clone();
            let Some(index) = position(&cluster, &prefix) else {
                return Err(ApiError::NotFound(format!(
                    "the trust policy has no rule for {prefix}"
                )));
            };
            cluster.trust_policy.get_or_insert_default().rules.remove(index);
            Ok(tx.update(cluster)?)
        })
        .await?;

    Ok(RemoveTrustRuleResponse { warnings: nodes::await_policy(context).await })
}

fn insert(cluster: &mut Cluster, rule: TrustRule, replace: bool) -> Result<(), ApiError> {
    let existing = position(cluster, &rule.prefix);
    let policy = cluster.trust_policy.get_or_insert_default();
    for name in &rule.keys {
        signing::find_key(&policy.keys, name)?;
    }

    match existing {
        Some(index) if replace => policy.rules[index] = rule,
        Some(index) => {
            return Err(ApiError::AlreadyExists(format!(
                "the trust policy already has a rule for {}: use --replace to change it",
                policy.rules[index].prefix
            )));
        }
        None if policy.rules.len() >= MAX_RULES => {
            let message = format!("the trust policy has {MAX_RULES} rules: remove one first");
            return Err(ApiError::Conflict(message));
        }
        None => policy.rules.push(rule),
    }
    policy.rules.sort_by(|a, b| a.prefix.cmp(&b.prefix));
    Ok(())
}

/// Returns the index of the rule for `prefix`, which may use another name of the cluster registry.
fn position(cluster: &Cluster, prefix: &str) -> Option<usize> {
    let evaluator = cluster.trust_evaluator()?;
    let rules = &evaluator.policy.rules;
    let exact = rules.iter().position(|rule| rule.prefix == prefix);
    exact.or_else(|| rules.iter().position(|rule| evaluator.is_same_prefix(&rule.prefix, prefix)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rule(prefix: &str, keys: &[&str]) -> TrustRule {
        let keys = keys.iter().map(|name| (*name).to_owned()).collect();
        TrustRule { prefix: prefix.into(), keys, ..TrustRule::default() }
    }

    #[test]
    fn a_prefix_has_one_rule_under_all_names_of_the_registry() {
        let hosts = vec!["localhost:5000".into(), "m1:5000".into()];
        let registry = Some(ClusterRegistry { hosts, ..ClusterRegistry::default() });
        let mut cluster = Cluster { registry, ..Cluster::default() };
        insert(&mut cluster, rule("localhost:5000/shop", &[]), false).unwrap();
        insert(&mut cluster, rule("localhost:5000", &[]), false).unwrap();
        insert(&mut cluster, rule("*", &[]), false).unwrap();
        let duplicate = insert(&mut cluster, rule("m1:5000/shop", &[]), false);
        assert!(matches!(duplicate, Err(ApiError::AlreadyExists(_))));
        insert(&mut cluster, rule("m1:5000/shop", &[]), true).unwrap();
        let rules = cluster.trust_policy.unwrap().rules;
        let prefixes: Vec<&str> = rules.iter().map(|rule| rule.prefix.as_str()).collect();
        assert_eq!(prefixes, ["*", "localhost:5000", "m1:5000/shop"]);
    }

    #[test]
    fn first_enforced_rule_needs_a_decision_about_other_images() {
        let warning = |prefix| TrustRule { mode: TrustMode::Warn.into(), ..rule(prefix, &[]) };
        let accepts = |rules: Vec<TrustRule>, new: TrustRule| {
            let trust_policy = Some(TrustPolicy { rules, ..TrustPolicy::default() });
            check_covers_unmatched(&Cluster { trust_policy, ..Cluster::default() }, &new).is_ok()
        };
        assert!(!accepts(vec![], rule("ghcr.io", &[])));
        assert!(!accepts(vec![warning("ghcr.io")], rule("ghcr.io", &[])));
        assert!(accepts(vec![], warning("ghcr.io")));
        assert!(accepts(vec![], rule("*", &[])));
        assert!(accepts(vec![warning("*")], rule("ghcr.io", &[])));
        assert!(accepts(vec![rule("quay.io", &[])], rule("ghcr.io", &[])));
    }

    #[test]
    fn warns_about_an_omitted_registry_and_a_missing_database() {
        let hosts = vec!["localhost:5000".into()];
        let registry = Some(ClusterRegistry { hosts, ..ClusterRegistry::default() });
        let cluster = Cluster { registry, ..Cluster::default() };
        let warnings = |cluster: &Cluster, prefix: &str| {
            rule_warnings(cluster, prefix, &rule(&normalize_prefix(prefix).unwrap(), &[]))
        };
        assert!(warnings(&cluster, "shop/web")[0].ends_with("localhost:5000/shop/web"));
        assert!(warnings(&Cluster::default(), "shop/web").is_empty());
        for prefix in ["*", "docker.io/shop", "localhost:5000/shop", "ghcr.io"] {
            assert!(warnings(&cluster, prefix).is_empty(), "{prefix}");
        }
        let max_severity = Some(VulnerabilitySeverity::High.into());
        let limited = TrustRule { max_severity, ..rule("*", &[]) };
        assert!(rule_warnings(&cluster, "*", &limited)[0].contains("scan setup"));
    }

    #[test]
    fn rejects_unknown_keys_and_too_many_rules() {
        let mut cluster = Cluster::default();
        let unknown = insert(&mut cluster, rule("ghcr.io", &["release"]), false);
        assert!(matches!(unknown, Err(ApiError::NotFound(_))));
        for index in 0..MAX_RULES {
            insert(&mut cluster, rule(&format!("ghcr.io/{index}"), &[]), false).unwrap();
        }
        assert!(matches!(insert(&mut cluster, rule("*", &[]), false), Err(ApiError::Conflict(_))));
    }
}
