//! Things that clients name before they are there: the calls of one build come on several connections, in any order.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::timeout;

/// How long something may be missing. Clients wait as long for their first answer.
pub const LOOKUP_TIMEOUT: Duration = Duration::from_secs(15);
/// Most things of a kind: far more than clients build at a time.
const MAX_ENTRIES: usize = 4096;

/// Things by their names.
#[derive(Debug)]
pub struct Rendezvous<T>(watch::Sender<BTreeMap<String, T>>);

impl<T> Default for Rendezvous<T> {
    fn default() -> Self {
        Self(watch::Sender::new(BTreeMap::new()))
    }
}

impl<T: Clone> Rendezvous<T> {
    /// Adds something until the entry is dropped. `None` if the name is taken, or if there are too many.
    pub fn register(self: &Arc<Self>, name: &str, value: T) -> Option<Entry<T>> {
        let is_new = self.0.send_if_modified(|entries| {
            let is_new = !entries.contains_key(name) && entries.len() < MAX_ENTRIES;
            if is_new {
                entries.insert(name.to_owned(), value);
            }
            is_new
        });
        is_new.then(|| Entry { registry: self.clone(), name: name.to_owned() })
    }

    /// Finds something, and waits for it if need be.
    pub async fn find(&self, name: &str) -> Option<T> {
        let mut changes = self.0.subscribe();
        let result =
            timeout(LOOKUP_TIMEOUT, changes.wait_for(|entries| entries.contains_key(name))).await;
        result.ok()?.ok()?.get(name).cloned()
    }
}

/// Something in a directory, which leaves it with this.
#[derive(Debug)]
pub struct Entry<T> {
    registry: Arc<Rendezvous<T>>,
    name: String,
}

impl<T> Drop for Entry<T> {
    fn drop(&mut self) {
        self.registry.0.send_modify(|entries| drop(entries.remove(&self.name)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn lookup_waits_for_entry_until_dropped() {
        let registry = Arc::new(Rendezvous::default());
        let (result, entry) = tokio::join!(registry.find("a"), async { registry.register("a", 1) });
        assert_eq!(result, Some(1));
        assert!(registry.register("a", 2).is_none());
        drop(entry);
        assert_eq!(registry.find("a").await, None);
    }
}
