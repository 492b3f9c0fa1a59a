//! Creates the network namespaces of new sandboxes. A namespace has no pin or record until a
//! sandbox adopts it, so it is created without the node's lock and cannot outlive the daemon.
//!
//! A *spare* is a namespace that was created ahead of time, so that the next sandbox need not wait
//! for one. Spares are owned by the host's user namespace.

use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio::time::{Instant, sleep_until};

use super::sockets::{ResolverSockets, configure_namespace};
use super::{NodeNet, State};
use crate::error::{NetError, Result};
use crate::id_layout::{self, IdLayout, UsernsConfig};
use crate::kernel::netns::NetNs;
use crate::kernel::user_namespace::NewUserns;
use crate::rules::sandbox::QueryRedirect;

/// Maximum number of namespaces that wait for a sandbox.
pub(super) const MAX_SPARES: usize = 4;
/// Maximum time that a namespace waits for a sandbox. Also limits the age of the sysctls that it
/// has inherited from the host.
const SPARE_LIFETIME: Duration = Duration::from_secs(5);

/// A namespace with the base configuration and no links except `lo`. It has never been used.
#[derive(Debug)]
pub(super) struct NewNamespace {
    pub ns: NetNs,
    pub resolver_sockets: ResolverSockets,
}

/// The IDs of a sandbox's user namespace. This value reserves them until they are stored in the
/// sandbox's record.
#[derive(Debug)]
pub(super) struct ReservedIds {
    /// First ID of the sandbox's own range.
    pub owner: u32,
    pub layout: IdLayout,
}

/// Spare namespaces with their expiry times, oldest first.
type Spares = VecDeque<(Instant, NewNamespace)>;

/// Source of new namespaces. Creates one at a time, because creating a user namespace changes
/// process-wide state.
#[derive(Clone, Debug, Default)]
pub(super) struct NamespaceFactory {
    spares: Arc<Mutex<Spares>>,
    redirect: QueryRedirect,
}

impl NamespaceFactory {
    pub fn new(redirect: QueryRedirect) -> Self {
        Self { spares: Arc::default(), redirect }
    }

    /// Returns a namespace that is owned by a new user namespace if `userns` is set, and by the
    /// host otherwise.
    pub async fn create(&self, userns: Option<NewUserns>) -> Result<NewNamespace> {
        let mut spares = Arc::clone(&self.spares).lock_owned().await;
        if userns.is_none()
            && let Some((_, spare)) = spares.pop_front()
        {
            return Ok(spare);
        }

        let (namespace, _guard) = create_namespace(spares, userns, self.redirect).await?;
        Ok(namespace)
    }

    /// Adds a spare namespace unless the limit is reached, and returns its expiry time.
    pub async fn add_spare(&self) -> Result<Option<Instant>> {
        let spares = Arc::clone(&self.spares).lock_owned().await;
        if spares.len() >= MAX_SPARES {
            return Ok(None);
        }

        let userns = None;
        let (namespace, mut spares) = create_namespace(spares, userns, self.redirect).await?;
        let expiry = Instant::now() + SPARE_LIFETIME;
        spares.push_back((expiry, namespace));
        Ok(Some(expiry))
    }

    /// Destroys the spare namespaces that have expired at `now`.
    pub async fn expire(&self, now: Instant) {
        self.spares.lock().await.retain(|(expiry, _)| *expiry > now);
    }

    #[cfg(test)]
    pub async fn spare_count(&self) -> usize {
        self.spares.lock().await.len()
    }
}

/// Creates a namespace. The creating thread holds `guard`, so that canceling the caller does not
/// release the lock early.
async fn create_namespace(
    guard: OwnedMutexGuard<Spares>,
    userns: Option<NewUserns>,
    redirect: QueryRedirect,
) -> Result<(NewNamespace, OwnedMutexGuard<Spares>)> {
    let configure = move || configure_namespace(redirect).map(|sockets| (sockets, guard));
    let (ns, (resolver_sockets, guard)) = NetNs::create_with(userns, configure).await?;
    Ok((NewNamespace { ns, resolver_sockets }, guard))
}

impl ReservedIds {
    pub fn userns(&self) -> NewUserns {
        NewUserns { owner: self.owner, mappings: self.layout.mappings() }
    }
}

impl NodeNet {
    /// Creates a namespace in the background for a sandbox in the host's user namespace that is
    /// expected soon. The namespace is destroyed if no sandbox adopts it within a few seconds.
    pub fn prepare_namespace(&self) {
        let factory = self.inner.namespaces.clone();
        tokio::spawn(async move {
            match factory.add_spare().await {
                Ok(Some(expiry)) => {
                    sleep_until(expiry).await;
                    factory.expire(expiry).await;
                }
                Ok(None) => {}
                // The sandbox creates its own namespace and reports the error.
                Err(error) => tracing::debug!(%error, "failed to prepare network namespace"),
            }
        });
    }
}

impl State {
    /// Reserves an unused ID range for a new sandbox, and selects the layout of its user namespace.
    pub(super) fn reserve_ids(
        &mut self,
        id: &str,
        config: UsernsConfig,
    ) -> Result<Arc<ReservedIds>> {
        // A dropped reservation is no longer needed: either its sandbox could not be created, or
        // the sandbox's record now holds the IDs.
        self.reserved_ids.retain(|ids| ids.strong_count() > 0);
        let pending: Vec<_> = self.reserved_ids.iter().filter_map(Weak::upgrade).collect();

        let mut used = BTreeSet::new();
        let mut layouts = Vec::new();
        for sandbox in self.sandboxes.values() {
            used.extend(sandbox.record.ids);
            layouts.extend(&sandbox.record.id_layout);
        }
        for ids in &pending {
            used.insert(ids.owner);
            layouts.push(&ids.layout);
        }
        // The range of a group stays in use after the container that reserved it is removed.
        used.extend(layouts.iter().map(|layout| layout.base));

        let Some(owner) = id_layout::find_free_range(&used, id) else {
            let error = io::Error::other("no UID ranges available on this node");
            return Err(NetError::UserNamespace(error));
        };
        let layout = IdLayout::new(config, owner, layouts.into_iter());
        let ids = Arc::new(ReservedIds { owner, layout });
        self.reserved_ids.push(Arc::downgrade(&ids));
        Ok(ids)
    }
}
