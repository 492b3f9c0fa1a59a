//! Build cache listing and pruning for BuildKit clients.

use std::time::{SystemTime, UNIX_EPOCH};

use crate::CacheRecord;

use crate::buildkit::error::{BuildkitError, Result};
use crate::buildkit::proto::Timestamp;
use crate::buildkit::proto::control::{PruneRequest, UsageRecord};
use crate::buildkit::service::Service;

/// Nanoseconds per second. Clients specify durations in nanoseconds.
const NANOS_PER_SEC: i64 = 1_000_000_000;

/// Lists the cache records that match `filters`.
pub async fn list(service: &Service, filters: &[String]) -> Result<Vec<UsageRecord>> {
    let ids = id_prefixes(filters)?;
    let records = service.builder.cache_records().await?;
    Ok(records.into_iter().filter(|usage| matches_ids(usage, &ids)).map(to_record).collect())
}

/// Prunes the build cache and returns the removed records.
pub async fn prune(service: &Service, request: &PruneRequest) -> Result<Vec<UsageRecord>> {
    let ids = id_prefixes(&request.filter)?;
    let min_age_secs = u64::try_from(request.keep_duration / NANOS_PER_SEC).unwrap_or(0);
    let now = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |time| time.as_secs());
    let should_prune = |usage: &CacheRecord| {
        (request.all || !usage.is_shared)
            && usage.last_used.saturating_add(min_age_secs) <= now
            && matches_ids(usage, &ids)
    };
    let before = service.builder.cache_records().await?;
    service.context_cache.clear();
    let max_size = request.reserved_space.max(request.max_used_space);
    let (removed, _) = match u64::try_from(max_size) {
        Ok(max_size) if max_size > 0 => service.builder.trim_cache(max_size).await?,
        _ => service.builder.prune_cache(should_prune).await?,
    };
    Ok(before.into_iter().filter(|usage| removed.contains(&usage.id)).map(to_record).collect())
}

/// Returns the ID prefixes specified by `filters`.
fn id_prefixes(filters: &[String]) -> Result<Vec<String>> {
    let id = |filter: &String| {
        let id = filter.strip_prefix("id").map(|rest| rest.trim_start_matches(['=', '~', '^']));
        id.map(str::to_owned).ok_or_else(|| BuildkitError::Unsupported(format!("filter {filter}")))
    };
    filters.iter().filter(|filter| !filter.is_empty()).map(id).collect()
}

fn matches_ids(usage: &CacheRecord, ids: &[String]) -> bool {
    ids.is_empty() || ids.iter().any(|id| usage.id.starts_with(id))
}

fn to_record(usage: CacheRecord) -> UsageRecord {
    let number = |number: u64| i64::try_from(number).unwrap_or(i64::MAX);
    let time = |seconds| Some(Timestamp { seconds: number(seconds), nanos: 0 });
    UsageRecord {
        id: usage.id,
        mutable: usage.is_cache_mount,
        size: number(usage.size),
        created_at: time(usage.created),
        last_used_at: time(usage.last_used),
        usage_count: number(usage.usage_count),
        description: usage.description,
        record_type: if usage.is_cache_mount { "exec.cachemount" } else { "regular" }.to_owned(),
        shared: usage.is_shared,
        ..UsageRecord::default()
    }
}
