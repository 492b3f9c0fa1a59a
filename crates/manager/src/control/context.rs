//! What every call of the control API works with: views, transactions that are made once for each request, and the objects
//! as they were written.

mod base_version;
mod disk_space;
mod object_size;

use std::collections::BTreeMap;

use swarm_api::object::Stored;
use swarm_api::{ApiClient, Cluster, ManagerStatus, id, request_id};
use swarm_raft_store::{Store, StoreError, Transaction, View};
use tonic::{Request, Status};

pub use base_version::Updatable;

use super::operator;
use crate::clock::Clock;
use crate::error::ApiError;
use crate::identity::authorize::calling_client;
use crate::object_id;
use crate::raft::managers::Managers;
use crate::raft::replica_read::ReplicaRead;

/// The store, and what a call needs to know besides its request.
pub(crate) struct ControlContext {
    pub(super) store: Store,
    pub(super) managers: Managers,
    pub(super) clock: Clock,
    /// Names the call and the client's request; empty if the client gave no name.
    request_key: String,
    /// Set if another manager leads, and this one answers from its own copy.
    replica_read: Option<ReplicaRead>,
    /// Who asks, if it is a client.
    pub(super) client: Option<ApiClient>,
}

impl ControlContext {
    pub(crate) fn new(store: Store, managers: Managers, clock: Clock) -> Self {
        let (request_key, replica_read, client) = (String::new(), None, None);
        Self { store, managers, clock, request_key, replica_read, client }
    }

    /// The context of one request of the kind `call`, under the id that the client sent along.
    pub(super) fn for_request<T>(&self, call: &str, request: &Request<T>) -> Result<Self, Status> {
        let replica_read = request.extensions().get::<ReplicaRead>().cloned();
        let client = calling_client(&self.store.view(), request)?;
        let id = request.metadata().get(request_id::HEADER);
        let id = id.map(|id| id.to_str().ok().filter(|id| request_id::is_valid(id)));
        let request_key = match id {
            None => String::new(),
            Some(Some(id)) => format!("{call}/{id}"),
            Some(None) => {
                let message = format!("{}: want 1 to 64 letters and digits", request_id::HEADER);
                return Err(Status::invalid_argument(message));
            }
        };
        let (store, managers, clock) =
            (self.store.clone(), self.managers.clone(), self.clock.clone());
        Ok(Self { store, managers, clock, request_key, replica_read, client })
    }

    /// A copy of the cluster as `view` shows it: the same rules hold there, and what is written changes nothing else.
    pub(super) fn simulated(&self, view: &View) -> Self {
        let store = Store::from_view(view);
        Self {
            store,
            managers: Managers::Standalone,
            clock: self.clock.clone(),
            request_key: String::new(),
            replica_read: None,
            client: self.client.clone(),
        }
    }

    /// A view that shows every write acknowledged before now, or of a replica read what it is to show.
    pub(super) async fn view(&self) -> Result<View, ApiError> {
        if self.replica_read.is_none() {
            self.managers.read_barrier().await?;
        }
        Ok(self.store.view())
    }

    /// Who of the managers leads and who answers, by node id.
    pub(super) fn manager_statuses(&self) -> BTreeMap<String, ManagerStatus> {
        match &self.replica_read {
            Some(read) => BTreeMap::clone(&read.statuses),
            None => self.managers.statuses(),
        }
    }

    /// One transaction, stamped with the time of day.
    pub(super) async fn write<R: Send>(
        &self,
        mut callback: impl FnMut(&mut Transaction) -> Result<R, ApiError> + Send,
    ) -> Result<R, ApiError> {
        let checked = |tx: &mut Transaction| {
            let output = callback(tx)?;
            self.check_writes(tx).map(|()| output)
        };
        self.store.transact(self.clock.now_nanos(), checked).await
    }

    /// Refuses what the client may not write, and what there is no room for.
    fn check_writes(&self, tx: &Transaction) -> Result<(), ApiError> {
        object_size::check(tx)?;
        operator::check(self.client.as_ref(), tx)?;
        self.check_growth(tx)
    }

    /// As [`Self::write`], but at most once for this request, however often it is sent: `None` if an earlier attempt has
    /// done it. A call has one such transaction.
    pub(super) async fn write_once<R: Send>(
        &self,
        mut callback: impl FnMut(&mut Transaction) -> Result<R, ApiError> + Send,
    ) -> Result<Option<R>, ApiError> {
        let checked = |tx: &mut Transaction| {
            let output = callback(tx)?;
            self.check_writes(tx).map(|()| output)
        };
        let commit = self.store.transact_once(self.clock.now_nanos(), &self.request_key, checked);
        match commit.await {
            Err(ApiError::Store(StoreError::Duplicate { .. })) => Ok(None),
            result => result.map(Some),
        }
    }

    /// Changes the object that `reference` names, at most once for this request, and returns it as it is now. `decide`
    /// returns its id.
    pub(super) async fn update_object<T: Stored>(
        &self,
        reference: &str,
        callback: impl FnMut(&mut Transaction) -> Result<String, ApiError> + Send,
    ) -> Result<T, ApiError> {
        match self.write_once(callback).await? {
            Some(id) => self.read_back(&id),
            None => Ok(self.store.view().resolve::<T>(reference)?.clone()),
        }
    }

    /// The id of the `index`-th object that this call makes: the same again if the request is sent again.
    pub(super) fn new_id(&self, index: usize) -> String {
        if self.request_key.is_empty() {
            return id::random_id();
        }
        object_id::from_request(format!("{}/{index}", self.request_key).as_bytes())
    }

    /// The object as just written, with its version.
    pub(super) fn read_back<T: Stored>(&self, id: &str) -> Result<T, ApiError> {
        let view = self.store.view();
        let not_found = || ApiError::NotFound(format!("{} {id} was removed meanwhile", T::NOUN));
        view.get::<T>(id).cloned().ok_or_else(not_found)
    }
}

/// The cluster object. There is none only in the first moments of a cluster.
pub fn stored_cluster(view: &View) -> Result<&Cluster, ApiError> {
    view.cluster().ok_or_else(ApiError::initializing)
}
