//! Build cache listing and pruning for BuildKit clients.

use std::time::{SystemTime, UNIX_EPOCH};

use crate::buildkit::error::{BuildkitError, Result};
use crate::buildkit::proto::Timestamp;
use crate::buildkit::proto::control::{PruneRequest, UsageRecord};
use crate::buildkit::service::Service;
use crate::{CacheRecord, PrunePolicy};
use futures::future::BoxFuture;

/// Nanoseconds per second. Clients specify durations in nanoseconds.
const NANOS_PER_SEC: i64 = 1_000_000_000;

/// Lists the cache records that match `filters`.
pub fn list<'a>(
    service: &'a Service,
    filters: &'a [String],
) -> BoxFuture<'a, Result<Vec<UsageRecord>>> {
    // Boxed, because the caller uses `#[async_trait]` (ADR 104).
    Box::pin(async move {
        let id_prefixes = id_prefixes(filters)?;
        let policy = PrunePolicy { id_prefixes, include_shared: true, ..PrunePolicy::default() };
        let records = service.builder.cache_records().await?;
        Ok(records.into_iter().filter(|usage| policy.matches(usage)).map(to_record).collect())
    })
}

/// Prunes the build cache and returns the removed records.
pub fn prune<'a>(
    service: &'a Service,
    request: &'a PruneRequest,
) -> BoxFuture<'a, Result<Vec<UsageRecord>>> {
    // Boxed, because the caller uses `#[async_trait]` (ADR 104).
    Box::pin(async move {
        let min_age_secs = u64::try_from(request.keep_duration / NANOS_PER_SEC).unwrap_or(0);
        let now = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |time| time.as_secs());
        let max_size = request.reserved_space.max(request.max_used_space);
        let policy = PrunePolicy {
            include_shared: request.all,
            until: Some(now.saturating_sub(min_age_secs)),
            id_prefixes: id_prefixes(&request.filter)?,
            keep_bytes: u64::try_from(max_size).ok().filter(|size| *size > 0),
        };

        let before = service.builder.cache_records().await?;
        service.context_cache.clear();
        let (removed, _) = service.builder.prune_cache(&policy).await?;
        Ok(before.into_iter().filter(|usage| removed.contains(&usage.id)).map(to_record).collect())
    })
}

/// Returns the ID prefixes specified by `filters`.
fn id_prefixes(filters: &[String]) -> Result<Vec<String>> {
    let mut prefixes = Vec::new();
    for filter in filters.iter().filter(|filter| !filter.is_empty()) {
        let Some(comparison) = filter.strip_prefix("id") else {
            return Err(BuildkitError::Unsupported(format!("filter {filter}")));
        };
        prefixes.push(comparison.trim_start_matches(['=', '~', '^']).to_owned());
    }
    Ok(prefixes)
}

fn to_record(usage: CacheRecord) -> UsageRecord {
    UsageRecord {
        id: usage.id,
        mutable: usage.is_cache_mount,
        size: saturating_i64(usage.size),
        created_at: Some(Timestamp { seconds: saturating_i64(usage.created), nanos: 0 }),
        last_used_at: Some(Timestamp { seconds: saturating_i64(usage.last_used), nanos: 0 }),
        usage_count: saturating_i64(usage.usage_count),
        description: usage.description,
        record_type: if usage.is_cache_mount { "exec.cachemount" } else { "regular" }.to_owned(),
        shared: usage.is_shared,
        ..UsageRecord::default()
    }
}

fn saturating_i64(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}
