//! Cache of serialized services. Tools list all services every few seconds, and few services change
//! between requests.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use swarm_api::Service;
use swarm_api::object::Stored;

/// Maximum number of cache entries. Each entry is about 2 KB.
const MAX_ENTRIES: usize = 5_000;

/// Serialized services, keyed by ID. Clones share the same cache.
#[derive(Debug, Clone, Default)]
pub struct ServiceCache(Arc<Mutex<HashMap<String, Entry>>>);

#[derive(Debug)]
struct Entry {
    /// Version of the service when it was serialized.
    version: u64,
    json: Arc<str>,
}

impl ServiceCache {
    /// Returns the cached JSON for `service`. Only the ID and version of `service` are used.
    pub fn get(&self, service: &Service) -> Option<Arc<str>> {
        let entries = self.0.lock();
        let entry = entries.get(&service.id).filter(|entry| entry.version == service.version())?;
        Some(entry.json.clone())
    }

    /// Caches the JSON for `service`.
    pub fn insert(&self, service: &Service, json: &Arc<str>) {
        let mut entries = self.0.lock();
        if entries.len() >= MAX_ENTRIES {
            // Either most entries belong to removed services, or there are too many services to
            // cache.
            entries.clear();
        }
        let entry = Entry { version: service.version(), json: json.clone() };
        entries.insert(service.id.clone(), entry);
    }
}

#[cfg(test)]
mod tests {
    use swarm_api::{Meta, Version};

    use super::*;

    #[test]
    fn entry_is_valid_only_for_its_version() {
        let service = |index| {
            let meta = Meta { version: Some(Version { index }), ..Meta::default() };
            Service { id: "s".into(), meta: Some(meta), ..Service::default() }
        };
        let cache = ServiceCache::default();
        cache.insert(&service(1), &"a".into());
        assert_eq!(cache.get(&service(1)).as_deref(), Some("a"));
        assert_eq!(cache.get(&service(2)), None);
    }

    #[test]
    fn cache_is_cleared_when_full() {
        let cache = ServiceCache::default();
        for number in 0..=MAX_ENTRIES {
            let service = Service { id: number.to_string(), ..Service::default() };
            cache.insert(&service, &"".into());
        }
        assert_eq!(cache.0.lock().len(), 1);
    }
}
