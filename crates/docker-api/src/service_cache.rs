//! Cache of serialized services. Tools list all services every few seconds, and few services change
//! between requests.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use swarm_api::Service;
use swarm_api::object::Stored;

/// Maximum size of the cached JSON in bytes. A typical service has about 2 KB.
const MAX_BYTES: usize = 10 << 20;

/// Serialized services, keyed by ID. Clones share the same cache.
#[derive(Debug, Clone, Default)]
pub struct ServiceCache(Arc<Mutex<Entries>>);

#[derive(Debug, Default)]
struct Entries {
    by_id: HashMap<String, Entry>,
    /// Total size of their JSON.
    bytes: usize,
}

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
        let entry = entries.by_id.get(&service.id)?;
        (entry.version == service.version()).then(|| entry.json.clone())
    }

    /// Caches the JSON for `service`.
    pub fn insert(&self, service: &Service, json: &Arc<str>) {
        let mut entries = self.0.lock();
        if entries.bytes + json.len() > MAX_BYTES {
            // Either most entries belong to removed services, or there are too many services to
            // cache.
            *entries = Entries::default();
        }

        let entry = Entry { version: service.version(), json: json.clone() };
        entries.bytes += json.len();
        if let Some(replaced) = entries.by_id.insert(service.id.clone(), entry) {
            entries.bytes -= replaced.json.len();
        }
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
        let json = "x".repeat(MAX_BYTES / 2).into();
        let service = |id: &str| Service { id: id.into(), ..Service::default() };

        for id in ["a", "a", "b"] {
            cache.insert(&service(id), &json);
        }
        assert!(cache.get(&service("a")).is_some());

        cache.insert(&service("c"), &json);
        assert!(cache.get(&service("a")).is_none());
        assert!(cache.get(&service("c")).is_some());
    }
}
