//! Build cache disk usage and pruning.

use std::collections::BTreeSet;
use std::fs;
use std::io::ErrorKind;
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

use swarm_build_context::ContextRecord;
use swarm_engine::dir_size;
use swarm_image::StepUsage;
use tokio::task::spawn_blocking;

use crate::builder::Builder;
use crate::error::{BuildError, Result};
use crate::mounts::{CONTENT_DIR, ID_FILE};

/// Maximum number of prunes for one limit.
const MAX_TRIM_ROUNDS: usize = 8;

/// The type of a build cache record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RecordKind {
    Step,
    /// The directory of a `RUN --mount=type=cache`.
    CacheMount,
    /// The node's copy of a client's directory.
    Context,
}

/// A build cache record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CacheRecord {
    pub id: String,
    pub kind: RecordKind,
    /// The instruction, the ID of the cache mount, or the name of the context.
    pub description: String,
    /// Disk usage in bytes.
    pub size: u64,
    /// Whether an image also references the layer, so that pruning it frees no space.
    pub is_shared: bool,
    /// Creation time in seconds since the Unix epoch.
    pub created: u64,
    /// Time of last use in seconds since the Unix epoch.
    pub last_used: u64,
    pub usage_count: u64,
}

impl CacheRecord {
    /// Returns BuildKit's name for the type of the record.
    pub fn type_name(&self) -> &'static str {
        match self.kind {
            RecordKind::Step => "regular",
            RecordKind::CacheMount => "exec.cachemount",
            RecordKind::Context => "source.local",
        }
    }
}

/// Selects the records that a prune removes. The default selects all records that no image shares.
#[derive(Debug, Clone, Default)]
pub struct PrunePolicy {
    /// Whether to include records that an image shares.
    pub include_shared: bool,
    /// Keeps the records that were used after this time, in seconds since the Unix epoch.
    pub until: Option<u64>,
    /// Restricts the prune to the records with one of these ID prefixes, unless empty.
    pub id_prefixes: Vec<String>,
    /// Restricts the prune to the records with one of these [types](CacheRecord::type_name), unless
    /// empty.
    pub types: Vec<String>,
    /// Keeps the records with these types.
    pub excluded_types: Vec<String>,
    /// Stops when the unshared records total at most this many bytes. The least recently used are
    /// removed first.
    pub keep_bytes: Option<u64>,
}

impl PrunePolicy {
    /// Returns whether a record passes the filters.
    pub fn matches(&self, record: &CacheRecord) -> bool {
        let is_listed = |types: &[String]| types.iter().any(|name| name == record.type_name());

        (self.include_shared || !record.is_shared)
            && (self.types.is_empty() || is_listed(&self.types))
            && !is_listed(&self.excluded_types)
            && self.until.is_none_or(|until| record.last_used <= until)
            && (self.id_prefixes.is_empty()
                || self.id_prefixes.iter().any(|prefix| record.id.starts_with(prefix)))
    }

    fn select(&self, mut records: Vec<CacheRecord>) -> Vec<CacheRecord> {
        let mut unshared_size = unshared_size(&records);
        records.sort_by_key(|record| record.last_used);

        let mut selected = Vec::new();
        for record in records {
            if self.matches(&record) && self.keep_bytes.is_none_or(|max| unshared_size > max) {
                if !record.is_shared {
                    unshared_size -= record.size;
                }
                selected.push(record);
            }
        }
        selected
    }
}

impl Builder {
    /// Lists all build cache records.
    pub async fn cache_records(&self) -> Result<Vec<CacheRecord>> {
        let images = self.inner.engine.images();
        let mut records = Vec::new();
        for StepUsage { step, size, is_shared } in images.step_usage().await? {
            records.push(CacheRecord {
                size,
                is_shared,
                id: step.key,
                kind: RecordKind::Step,
                description: step.created_by,
                created: step.created_at,
                last_used: step.used_at,
                usage_count: step.uses,
            });
        }

        let dir = self.inner.cache_mount_dir.clone();
        records.extend(spawn_blocking(move || list_cache_mounts(&dir)).await??);
        records.extend(images.contexts().records().into_iter().map(context_record));
        Ok(records)
    }

    /// Removes the records that `policy` selects. Returns their IDs and the number of bytes freed.
    pub async fn prune_cache(&self, policy: &PrunePolicy) -> Result<(Vec<String>, u64)> {
        self.remove_records(policy.select(self.cache_records().await?)).await
    }

    async fn remove_records(&self, selected: Vec<CacheRecord>) -> Result<(Vec<String>, u64)> {
        let steps = selected.iter().filter(|record| record.kind == RecordKind::Step);
        let keys: BTreeSet<String> = steps.map(|record| record.id.clone()).collect();

        let images = self.inner.engine.images();
        let (mut ids, mut freed) = images.prune_steps(move |step| keys.contains(&step.key)).await?;

        for CacheRecord { id, kind, size, .. } in selected {
            let is_removed = match kind {
                RecordKind::Step => continue,
                RecordKind::CacheMount => self.remove_cache_mount(&id).await?,
                RecordKind::Context => self.remove_context(id.clone()).await?,
            };
            if is_removed {
                ids.push(id);
                freed += size;
            }
        }
        Ok((ids, freed))
    }

    /// Returns `false` if the cache mount is in use.
    async fn remove_cache_mount(&self, id: &str) -> Result<bool> {
        let Ok(lock) = self.inner.named_lock(id).try_lock_owned() else { return Ok(false) };
        let dir = self.inner.cache_mount_dir.join(id);
        let removal = spawn_blocking(move || {
            let _lock = lock;
            swarm_disk::remove_tree(&dir).map_err(BuildError::io("remove cache mount"))
        });
        removal.await?.map(|()| true)
    }

    /// Returns `false` if the context is in use.
    async fn remove_context(&self, id: String) -> Result<bool> {
        let contexts = self.images().contexts().clone();
        let removal = spawn_blocking(move || contexts.remove(&id));
        removal.await?.map_err(BuildError::io("remove cached build context"))
    }

    /// Removes the least recently used records until the unshared ones fit in the limit, which
    /// `max_size` derives from their current size. Keeps the records that were used after `until`.
    pub(crate) async fn trim_cache(
        &self,
        max_size: impl FnOnce(u64) -> u64,
        until: Option<u64>,
    ) -> Result<()> {
        let mut records = self.cache_records().await?;
        let keep_bytes = Some(max_size(unshared_size(&records)));
        let policy = PrunePolicy { keep_bytes, until, ..PrunePolicy::default() };

        // The layer of a removed step remains while a later step builds on it, and then counts there.
        for _ in 0..MAX_TRIM_ROUNDS {
            let selected = policy.select(records);
            if selected.is_empty() || self.remove_records(selected).await?.0.is_empty() {
                break;
            }
            records = self.cache_records().await?;
        }
        Ok(())
    }
}

fn unshared_size(records: &[CacheRecord]) -> u64 {
    records.iter().filter(|record| !record.is_shared).map(|record| record.size).sum()
}

fn context_record(context: ContextRecord) -> CacheRecord {
    let used_at = unix_secs(context.used_at);
    CacheRecord {
        id: context.id,
        kind: RecordKind::Context,
        description: context.description,
        size: context.size,
        is_shared: false,
        created: used_at,
        last_used: used_at,
        usage_count: 1,
    }
}

/// Lists the directories of `RUN --mount=type=cache`.
fn list_cache_mounts(caches: &Path) -> Result<Vec<CacheRecord>> {
    let context = "list cache mounts";
    let entries = match fs::read_dir(caches) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries.map_err(BuildError::io(context))?,
    };

    let mut records = Vec::new();
    for entry in entries {
        let path = entry.map_err(BuildError::io(context))?.path();
        let Ok(description) = fs::read_to_string(path.join(ID_FILE)) else { continue };
        records.push(CacheRecord {
            id: path.file_name().unwrap_or_default().to_string_lossy().into_owned(),
            kind: RecordKind::CacheMount,
            description,
            size: dir_size(&path.join(CONTENT_DIR)).unwrap_or(0),
            is_shared: false,
            created: mtime_secs(&path),
            last_used: mtime_secs(&path.join(ID_FILE)),
            usage_count: 1,
        });
    }
    Ok(records)
}

/// Returns the modification time in seconds since the Unix epoch, or 0 if it is unavailable.
fn mtime_secs(path: &Path) -> u64 {
    fs::metadata(path).and_then(|meta| meta.modified()).map_or(0, unix_secs)
}

fn unix_secs(time: SystemTime) -> u64 {
    time.duration_since(UNIX_EPOCH).map_or(0, |time| time.as_secs())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn selected(policy: &PrunePolicy) -> Vec<String> {
        let record = |(id, last_used): (&str, u64)| CacheRecord {
            id: id.to_owned(),
            kind: if id == "mount" { RecordKind::CacheMount } else { RecordKind::Step },
            description: String::new(),
            size: 10,
            is_shared: id == "shared",
            created: 0,
            last_used,
            usage_count: 1,
        };
        let records = [("new", 4), ("shared", 1), ("old", 2), ("mount", 3)].map(record);
        policy.select(records.into()).into_iter().map(|record| record.id).collect()
    }

    #[test]
    fn size_limit_removes_least_recently_used_records_that_match_the_filters() {
        let keep = |bytes| PrunePolicy { keep_bytes: Some(bytes), ..PrunePolicy::default() };
        assert_eq!(selected(&PrunePolicy::default()), ["old", "mount", "new"]);
        assert!(selected(&keep(30)).is_empty());
        assert_eq!(selected(&keep(10)), ["old", "mount"]);
        assert_eq!(selected(&PrunePolicy { until: Some(2), ..keep(10) }), ["old"]);
        assert_eq!(selected(&PrunePolicy { id_prefixes: vec!["n".into()], ..keep(10) }), ["new"]);
    }
}
