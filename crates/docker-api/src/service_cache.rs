//! Services as texts in JSON, kept from list to list: tools ask for all of them every few seconds, and few have changed.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use swarm_api::Service;
use swarm_api::object::Stored;

/// Texts that are kept at most. Each has about two kilobytes.
const MAX_ENTRIES: usize = 5_000;

/// Clones share it.
#[derive(Debug, Clone, Default)]
pub struct ServiceCache(Arc<Mutex<HashMap<String, Entry>>>);

#[derive(Debug)]
struct Entry {
    /// Of the service that it shows.
    version: u64,
    json: Arc<str>,
}

impl ServiceCache {
    /// The text of `service`, of which the id and version are enough, if it is kept.
    pub fn get(&self, service: &Service) -> Option<Arc<str>> {
        let entries = self.0.lock();
        let entry = entries.get(&service.id).filter(|entry| entry.version == service.version())?;
        Some(entry.json.clone())
    }

    /// Keeps the text of `service`.
    pub fn insert(&self, service: &Service, json: &Arc<str>) {
        let mut entries = self.0.lock();
        if entries.len() >= MAX_ENTRIES {
            // Most are of services that were removed, or there are too many for all to be kept.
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
