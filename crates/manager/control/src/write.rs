//! The write path. Each transaction of a handler, or of a controller that changes specs, passes
//! through the steps of `check_writes`. Features take part through [`WriteCheck`] and
//! [`ImageAdmission`].

mod admission;
mod base_version;
mod check;
mod data_safety;
mod disk_space;
mod object_size;
mod required_features;

use swarm_access::error::ApiError;
use swarm_api::id::IdBuf;
use swarm_api::object::Stored;
use swarm_api::snapshot_ref::Cause;
use swarm_raft_store::{StoreError, Transaction, View};

use crate::context::ControlContext;
use crate::stack::snapshot;
use crate::{operator, policy, stack};

pub use self::admission::{ImageAdmission, TransactionBody};
pub use self::base_version::Updatable;
pub use self::check::{Locate, WriteCheck, WriteChecks};

impl ControlContext {
    /// Runs a transaction stamped with the current time. `callback` may run more than once.
    pub async fn write<R: Send>(
        &self,
        callback: impl FnMut(&mut Transaction) -> Result<R, ApiError> + Send,
    ) -> Result<R, ApiError> {
        let request_id = None;
        self.commit(request_id, callback).await
    }

    /// Like [`Self::write`], but commits at most once per request ID. Returns `None` if an earlier
    /// attempt already committed. Each RPC may call this only once.
    pub async fn write_idempotent<R: Send>(
        &self,
        callback: impl FnMut(&mut Transaction) -> Result<R, ApiError> + Send,
    ) -> Result<Option<R>, ApiError> {
        match self.commit(self.idempotency_key.as_deref(), callback).await {
            Err(ApiError::Store(StoreError::DuplicateRequest { .. })) => Ok(None),
            result => result.map(Some),
        }
    }

    /// Updates the object identified by `reference` at most once per request ID and returns its
    /// current state. `callback` returns the object ID.
    pub async fn update_object<T: Stored>(
        &self,
        reference: &str,
        callback: impl FnMut(&mut Transaction) -> Result<IdBuf<T>, ApiError> + Send,
    ) -> Result<T, ApiError> {
        match self.write_idempotent(callback).await? {
            Some(id) => self.read_back(&id),
            None => Ok(self.store.view().resolve::<T>(reference)?.clone()),
        }
    }

    async fn commit<R: Send>(
        &self,
        request_id: Option<&str>,
        mut callback: impl FnMut(&mut Transaction) -> Result<R, ApiError> + Send,
    ) -> Result<R, ApiError> {
        // The transaction goes through the image admission instead of directly to the store. If an
        // image turns out to need verification, the admission aborts the transaction, verifies the
        // image and runs `body` again. `output` keeps the result of the last run.
        let mut output = None;
        let mut body = |tx: &mut Transaction| -> Result<(), ApiError> {
            let before = tx.view().clone();
            output = Some(callback(tx)?);
            self.check_writes(&before, tx)
        };
        let mut result =
            self.admission().transact(&self.store, &self.clock, request_id, &mut body).await;
        if let Err(ApiError::SnapshotRequired(stack)) = &result {
            snapshot::take::take(self, stack, Cause::Update).await?;
            result =
                self.admission().transact(&self.store, &self.clock, request_id, &mut body).await;
        }
        result?;

        output.ok_or_else(|| ApiError::Internal("the transaction did not run".into()))
    }

    /// Adds the writes that follow from those of the handler, and then checks all of them.
    fn check_writes(&self, before: &View, tx: &mut Transaction) -> Result<(), ApiError> {
        stack::history::remove_orphaned(tx)?;
        policy::volumes::reserve_names(tx)?;
        snapshot::before_update::prune(self, tx)?;
        snapshot::remove_unused_manifests(tx)?;
        let no_location = |_: &str| String::new();
        self.complete_writes(tx, &no_location)?;

        // From here on, nothing can change the writes, so what is authorized is what is committed.
        let tx = &*tx;
        if let Some(version) = self.caller_version {
            tx.check_known_to(version)?;
        }
        object_size::check(tx)?;
        operator::check(self.client.as_ref(), before, tx)?;
        policy::check(self.client.as_ref(), tx)?;
        stack::clone::check::check(tx)?;
        data_safety::check(&self.acceptance, before, tx)?;

        for check in self.write_checks.iter() {
            check.validate(self, tx)?;
        }
        self.check_growth(tx)?;

        // Last, so that a change that is rejected anyway causes no snapshot.
        snapshot::before_update::check(self, before, tx)
    }

    /// Lets the stack policies and the features add the writes that follow from those in `tx`.
    pub(crate) fn complete_writes(
        &self,
        tx: &mut Transaction,
        locate: Locate<'_>,
    ) -> Result<(), ApiError> {
        required_features::check(&self.write_checks, tx, locate)?;
        policy::complete(tx)?;

        for check in self.write_checks.iter() {
            check.complete(self, tx, locate)?;
        }
        Ok(())
    }
}
