//! Per-request context for control API handlers: consistent reads, idempotent transactions and access to written objects.

mod backup_reader;
mod base_version;
pub(super) mod canary_routes;
mod disk_space;
mod key_codec;
mod object_size;
mod sops;
pub(super) mod stack_history;

use std::collections::BTreeMap;
use std::sync::Arc;

use swarm_api::object::Stored;
use swarm_api::{ApiClient, Cluster, ManagerStatus, id, request_id};
use swarm_raft_store::{Store, StoreError, Transaction, View};
use tonic::{Request, Status};

pub use backup_reader::BackupReader;
pub use base_version::Updatable;
pub use key_codec::{KeyCodec, KeyMaterial};
pub use sops::{AgeKeyPair, EncryptedFile, Sops, SopsError};

use super::operator;
use super::status::StatusCache;
use crate::admission::{Admission, Review};
use crate::canary::CanaryStatuses;
use swarm_access::audit::CallerName;
use swarm_access::authorize::calling_client;
use swarm_access::error::ApiError;
use swarm_access::managers::Managers;
use swarm_access::managers::replica_read::ReplicaRead;
use swarm_access::object_id;
use swarm_controller::clock::Clock;

/// Store handle and request metadata passed to each handler.
pub struct ControlContext {
    pub(super) store: Store,
    pub(super) managers: Managers,
    pub(super) clock: Clock,
    pub(super) canaries: CanaryStatuses,
    pub(super) statuses: StatusCache,
    pub(super) admission: Admission,
    /// Admission of the images that this request deploys.
    pub(super) review: Review,
    /// Idempotency key consisting of the RPC name and request ID. Empty if the client sent no ID.
    idempotency_key: String,
    /// Set if this manager is a follower serving the read from its local replica.
    replica_read: Option<ReplicaRead>,
    /// The calling API client, if any.
    pub(super) client: Option<ApiClient>,
    /// Name of the caller in the audit log. Empty if the request is not audited.
    pub(super) user: String,
    /// `None` if this manager has no connections to nodes, as in a simulation.
    pub(super) backup_reader: Option<Arc<dyn BackupReader>>,
    /// Credentials for calls to nodes. `None` in a simulation.
    pub(super) credentials: Option<swarm_ca::Credentials>,
    /// `None` if this manager cannot run helper processes.
    pub(super) sops: Option<Arc<dyn Sops>>,
    /// `None` in a simulation.
    pub(super) key_codec: Option<Arc<dyn KeyCodec>>,
}

impl ControlContext {
    pub(crate) fn new(store: Store, managers: Managers, clock: Clock) -> Self {
        let (idempotency_key, replica_read, client) = (String::new(), None, None);
        let (user, backup_reader) = (String::new(), None);
        Self {
            store,
            managers,
            clock,
            idempotency_key,
            replica_read,
            client,
            user,
            backup_reader,
            credentials: None,
            sops: None,
            key_codec: None,
            canaries: CanaryStatuses::default(),
            statuses: StatusCache::default(),
            admission: Admission::default(),
            review: Review::default(),
        }
    }

    /// Sets the sources of evidence for the trust policy.
    pub(crate) fn set_admission(&mut self, admission: Admission) {
        self.review = Review::new(&admission, String::new());
        self.admission = admission;
    }

    /// Creates the context for one request to the RPC `rpc_name`, using the client's request ID.
    pub fn for_request<T>(&self, rpc_name: &str, request: &Request<T>) -> Result<Self, Status> {
        let replica_read = request.extensions().get::<ReplicaRead>().cloned();
        let client = calling_client(&self.store.view(), request)?;
        let id = request.metadata().get(request_id::HEADER);
        let id = id.map(|id| id.to_str().ok().filter(|id| request_id::is_valid(id)));
        let idempotency_key = match id {
            None => String::new(),
            Some(Some(id)) => format!("{rpc_name}/{id}"),
            Some(None) => {
                let message =
                    format!("{}: expected 1 to 64 alphanumeric characters", request_id::HEADER);
                return Err(Status::invalid_argument(message));
            }
        };
        let (store, managers, clock) =
            (self.store.clone(), self.managers.clone(), self.clock.clone());
        let user = request.extensions().get::<CallerName>().map(|name| name.0.clone());
        let user = user.unwrap_or_default();
        let backup_reader = self.backup_reader.clone();
        let client_id = client.as_ref().map_or("", |client| &client.id);
        let review_key = id.map(|_| format!("{client_id}/{idempotency_key}"));
        Ok(Self {
            admission: self.admission.clone(),
            review: Review::new(&self.admission, review_key.unwrap_or_default()),
            store,
            managers,
            clock,
            idempotency_key,
            replica_read,
            client,
            user,
            backup_reader,
            credentials: self.credentials.clone(),
            sops: self.sops.clone(),
            key_codec: self.key_codec.clone(),
            canaries: self.canaries.clone(),
            statuses: self.statuses.clone(),
        })
    }

    /// Returns a context backed by an isolated copy of `view`. The same validation applies, but writes do not affect the
    /// cluster.
    pub(super) fn for_simulation(&self, view: &View) -> Self {
        let store = Store::from_view(view);
        Self {
            store,
            managers: Managers::Standalone,
            admission: self.admission.clone(),
            review: self.review.for_simulation(),
            clock: self.clock.clone(),
            idempotency_key: String::new(),
            replica_read: None,
            client: self.client.clone(),
            user: self.user.clone(),
            backup_reader: None,
            credentials: None,
            sops: self.sops.clone(),
            key_codec: None,
            canaries: self.canaries.clone(),
            statuses: StatusCache::default(),
        }
    }

    /// Returns a view that includes all previously acknowledged writes. Replica reads skip the read barrier.
    pub(super) async fn view(&self) -> Result<View, ApiError> {
        if self.replica_read.is_none() {
            self.managers.read_barrier().await?;
        }
        Ok(self.store.view())
    }

    /// Returns the leadership and reachability of each manager, keyed by node ID.
    pub(super) fn manager_statuses(&self) -> BTreeMap<String, ManagerStatus> {
        match &self.replica_read {
            Some(read) => BTreeMap::clone(&read.statuses),
            None => self.managers.statuses(),
        }
    }

    /// Runs a transaction stamped with the current time.
    pub(super) async fn write<R: Send>(
        &self,
        mut callback: impl FnMut(&mut Transaction) -> Result<R, ApiError> + Send,
    ) -> Result<R, ApiError> {
        let mut checked = |tx: &mut Transaction| {
            let output = callback(tx)?;
            stack_history::remove_orphaned(tx)?;
            super::route::admit(self.client.as_ref(), tx, &|_| String::new())?;
            self.check_writes(tx).map(|()| output)
        };
        self.review.transact(&self.store, &self.clock, "", &mut checked).await
    }

    /// Rejects writes that are too large, unauthorized or exceed the available disk space.
    fn check_writes(&self, tx: &Transaction) -> Result<(), ApiError> {
        object_size::check(tx)?;
        canary_routes::check(tx)?;
        operator::check(self.client.as_ref(), tx)?;
        crate::certificate::check_writes(tx, self.clock.now_nanos())?;
        self.check_growth(tx)
    }

    /// Like [`Self::write`], but runs at most once per request ID. Returns `None` if an earlier attempt already
    /// committed. Each RPC may call this only once.
    pub(super) async fn write_idempotent<R: Send>(
        &self,
        mut callback: impl FnMut(&mut Transaction) -> Result<R, ApiError> + Send,
    ) -> Result<Option<R>, ApiError> {
        let mut checked = |tx: &mut Transaction| {
            let output = callback(tx)?;
            stack_history::remove_orphaned(tx)?;
            super::route::admit(self.client.as_ref(), tx, &|_| String::new())?;
            self.check_writes(tx).map(|()| output)
        };
        let commit =
            self.review.transact(&self.store, &self.clock, &self.idempotency_key, &mut checked);
        match commit.await {
            Err(ApiError::Store(StoreError::DuplicateRequest { .. })) => Ok(None),
            result => result.map(Some),
        }
    }

    /// Updates the object identified by `reference` at most once per request ID and returns its current state.
    /// `callback` returns the object ID.
    pub(super) async fn update_object<T: Stored>(
        &self,
        reference: &str,
        callback: impl FnMut(&mut Transaction) -> Result<String, ApiError> + Send,
    ) -> Result<T, ApiError> {
        match self.write_idempotent(callback).await? {
            Some(id) => self.read_back(&id),
            None => Ok(self.store.view().resolve::<T>(reference)?.clone()),
        }
    }

    /// Returns the ID for the `index`-th object created by this request. The ID is stable across retries.
    pub(super) fn nth_new_id(&self, index: usize) -> String {
        if self.idempotency_key.is_empty() {
            return id::random_id();
        }
        object_id::from_request(format!("{}/{index}", self.idempotency_key).as_bytes())
    }

    /// Reads back a newly written object, including its version.
    pub(super) fn read_back<T: Stored>(&self, id: &str) -> Result<T, ApiError> {
        let view = self.store.view();
        let not_found = || ApiError::NotFound(format!("{} {id} was removed concurrently", T::NOUN));
        view.get::<T>(id).cloned().ok_or_else(not_found)
    }
}

/// Returns the cluster object. Fails only while the cluster is being initialized.
pub fn stored_cluster(view: &View) -> Result<&Cluster, ApiError> {
    view.cluster().ok_or_else(ApiError::initializing)
}
