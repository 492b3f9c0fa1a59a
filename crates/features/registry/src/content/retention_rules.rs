//! Retention rules of the cluster registry, and the schedule of its garbage collection.

use std::time::Duration;

use swarm_access::error::ApiError;
use swarm_api::image::registry_content::{ANY_REPOSITORY, normalize_prefix};
use swarm_api::text::duration;
use swarm_control::context::{ControlContext, stored_cluster};
use swarm_reference::ImageRef;
use swarm_rpc::prelude::*;

/// Maximum number of rules.
const MAX_RULES: usize = 100;
/// Maximum number of tag patterns in a rule.
const MAX_PATTERNS: usize = 20;
/// Maximum length of a tag, and of a tag pattern.
const MAX_PATTERN_LEN: usize = 128;
/// Minimum time between scheduled garbage collections. Each one writes to the Raft log.
const MIN_INTERVAL: Duration = Duration::from_secs(10);

/// Adds a rule, or replaces the one with the same prefix.
pub async fn set_rule(
    context: &ControlContext,
    request: SetRetentionRuleRequest,
) -> Result<RetentionResponse, ApiError> {
    let requested = request.rule.unwrap_or_default();
    update(context, |retention, hosts| {
        let prefix = normalize_prefix(&requested.prefix, hosts).to_owned();
        let rule = RetentionRule { prefix, ..requested.clone() };
        validate(&rule)?;

        retention.rules.retain(|existing| existing.prefix != rule.prefix);
        if retention.rules.len() >= MAX_RULES {
            return Err(ApiError::Invalid(format!(
                "at most {MAX_RULES} retention rules may exist"
            )));
        }

        retention.rules.push(rule);
        retention.rules.sort_by(|a, b| a.prefix.cmp(&b.prefix));
        Ok(())
    })
    .await
}

pub async fn remove_rule(
    context: &ControlContext,
    request: RemoveRetentionRuleRequest,
) -> Result<RetentionResponse, ApiError> {
    update(context, |retention, hosts| {
        let prefix = normalize_prefix(&request.prefix, hosts);
        let Some(index) = retention.rules.iter().position(|rule| rule.prefix == prefix) else {
            return Err(ApiError::NotFound(format!("retention rule {prefix} not found")));
        };
        retention.rules.remove(index);
        Ok(())
    })
    .await
}

pub async fn set_schedule(
    context: &ControlContext,
    request: SetRetentionScheduleRequest,
) -> Result<RetentionResponse, ApiError> {
    let interval = request.interval.as_ref().map(time::to_std);
    if interval.is_some_and(|interval| !interval.is_zero() && interval < MIN_INTERVAL) {
        let minimum = duration::format(MIN_INTERVAL);
        return Err(ApiError::Invalid(format!("the interval must be at least {minimum}")));
    }

    update(context, |retention, _| {
        retention.interval = interval.map(time::to_proto);
        Ok(())
    })
    .await
}

/// Applies `change` to the settings. Its second argument lists the hosts of the registry.
async fn update(
    context: &ControlContext,
    change: impl Fn(&mut RegistryRetention, &[String]) -> Result<(), ApiError> + Send + Sync,
) -> Result<RetentionResponse, ApiError> {
    let now = context.clock.now();
    let write = context.write_idempotent(|tx| {
        let mut cluster = stored_cluster(tx.view())?.clone();
        let mut retention = cluster.registry_retention.take().unwrap_or_default();
        // If this change enables the schedule, its first period starts now.
        if retention.period().is_none() {
            retention.scheduled_since = Some(now.into());
        }

        change(&mut retention, super::hosts(&cluster))?;
        cluster.registry_retention = Some(retention);
        tx.update(cluster)?;
        Ok(())
    });
    write.await?;

    let view = context.store.view();
    Ok(RetentionResponse { retention: stored_cluster(&view)?.registry_retention.clone() })
}

fn validate(rule: &RetentionRule) -> Result<(), ApiError> {
    let prefix = &rule.prefix;
    if !is_valid_prefix(prefix) {
        return Err(ApiError::Invalid(format!(
            "invalid prefix \"{prefix}\": expected a repository of the cluster registry such as \
             shop/web, its first components, or *"
        )));
    }

    let period = rule.keep_within.as_ref().map(time::to_std);
    if period.is_some_and(|period| period.is_zero()) {
        let message = "the period in which images are kept must be positive";
        return Err(ApiError::Invalid(message.into()));
    }
    if rule.keep_last == 0 && period.is_none() {
        let message = "a rule must keep at least one image, or the images of a period";
        return Err(ApiError::Invalid(message.into()));
    }

    if rule.keep_tags.len() > MAX_PATTERNS {
        let message = format!("a rule may have at most {MAX_PATTERNS} tag patterns");
        return Err(ApiError::Invalid(message));
    }
    if let Some(pattern) = rule.keep_tags.iter().find(|pattern| !is_valid_tag_pattern(pattern)) {
        return Err(ApiError::Invalid(format!(
            "invalid tag pattern \"{pattern}\": expected 1 to {MAX_PATTERN_LEN} letters, digits, \
             '_', '.', '-' and the wildcards '*' and '?'"
        )));
    }
    Ok(())
}

fn is_valid_prefix(prefix: &str) -> bool {
    prefix == ANY_REPOSITORY
        || ImageRef::parse(&format!("localhost/{prefix}"))
            .is_ok_and(|image| image.repository == prefix)
}

fn is_valid_tag_pattern(pattern: &str) -> bool {
    (1..=MAX_PATTERN_LEN).contains(&pattern.len())
        && pattern.chars().all(|c| c.is_ascii_alphanumeric() || "_.-*?".contains(c))
}
