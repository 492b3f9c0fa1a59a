//! Registry with lookups that wait for the entry. The calls of one build arrive on several
//! connections in any order, so a client can reference a job or session before it exists.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::timeout;

/// Time to wait for a missing entry. Clients use the same timeout for their first response.
pub const LOOKUP_TIMEOUT: Duration = Duration::from_secs(15);
/// Maximum number of entries, far above any realistic number of concurrent builds.
const MAX_ENTRIES: usize = 4096;

/// Values by name.
#[derive(Debug)]
pub struct WaitingRegistry<T>(watch::Sender<BTreeMap<String, T>>);

impl<T> Default for WaitingRegistry<T> {
    fn default() -> Self {
        Self(watch::Sender::new(BTreeMap::new()))
    }
}

impl<T: Clone> WaitingRegistry<T> {
    /// Registers a value until the returned entry is dropped. Returns `None` if the name is in use
    /// or the registry is full.
    pub fn register(self: &Arc<Self>, name: &str, value: T) -> Option<Registration<T>> {
        let is_new = self.0.send_if_modified(|entries| {
            let is_new = !entries.contains_key(name) && entries.len() < MAX_ENTRIES;
            if is_new {
                entries.insert(name.to_owned(), value);
            }
            is_new
        });
        is_new.then(|| Registration { registry: self.clone(), name: name.to_owned() })
    }

    /// Looks up a value without waiting.
    pub fn get(&self, name: &str) -> Option<T> {
        self.0.borrow().get(name).cloned()
    }

    /// Looks up a value, waiting up to [`LOOKUP_TIMEOUT`] for it to be registered.
    pub async fn find(&self, name: &str) -> Option<T> {
        let mut changes = self.0.subscribe();
        let result =
            timeout(LOOKUP_TIMEOUT, changes.wait_for(|entries| entries.contains_key(name))).await;
        result.ok()?.ok()?.get(name).cloned()
    }
}

/// Unregisters its value on drop.
#[derive(Debug)]
pub struct Registration<T> {
    registry: Arc<WaitingRegistry<T>>,
    name: String,
}

impl<T> Drop for Registration<T> {
    fn drop(&mut self) {
        self.registry.0.send_modify(|entries| drop(entries.remove(&self.name)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn lookup_waits_for_entry_until_dropped() {
        let registry = Arc::new(WaitingRegistry::default());
        let (result, entry) = tokio::join!(registry.find("a"), async { registry.register("a", 1) });
        assert_eq!(result, Some(1));
        assert!(registry.register("a", 2).is_none());
        drop(entry);
        assert_eq!(registry.find("a").await, None);
    }
}
