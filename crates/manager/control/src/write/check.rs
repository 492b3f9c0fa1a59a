//! The rules that features add to every write.

use std::sync::Arc;

use swarm_access::error::ApiError;
use swarm_api::Service;
use swarm_api::text::warning::Warning;
use swarm_raft_store::{Transaction, View};

use super::admission::{ImageAdmission, NoAdmission};
use crate::context::ControlContext;

/// Returns the position in its stack file of the service with the given ID, or an empty string.
pub type Locate<'a> = &'a dyn Fn(&str) -> String;

/// Rules of a feature for the writes of all RPCs, including dry runs.
///
/// The methods are listed in the order of their phases. Within a phase, the checks run in the order
/// of their registration. A transaction delays all other writes, so no method may perform I/O.
pub trait WriteCheck: Send + Sync + 'static {
    /// Checks a service that is about to be created or updated. `view` shows its stored version.
    fn check_service(&self, _view: &View, _service: &Service) -> Result<(), ApiError> {
        Ok(())
    }

    /// Adds derived writes, or rejects the transaction. Must be idempotent, because a stack
    /// deployment calls it twice. The writes have not been authorized yet, so an error must not
    /// reveal anything that `context.client` may not read.
    fn complete(
        &self,
        _context: &ControlContext,
        _tx: &mut Transaction,
        _locate: Locate<'_>,
    ) -> Result<(), ApiError> {
        Ok(())
    }

    /// Checks the final writes after their authorization.
    fn validate(&self, _context: &ControlContext, _tx: &Transaction) -> Result<(), ApiError> {
        Ok(())
    }

    /// Returns warnings for the response about a service that was written. The caller names the
    /// service, and leaves out the conditions that the service already had.
    fn service_warnings(&self, _view: &View, _service: &Service) -> Vec<Warning> {
        Vec::new()
    }

    /// Returns warnings for the response to an update of the cluster's settings, or to the removal
    /// of a node.
    fn cluster_warnings(&self, _before: &View, _after: &View) -> Vec<String> {
        Vec::new()
    }
}

/// The checks that the features of a manager add to its write path.
#[derive(Clone)]
pub struct WriteChecks {
    features: Vec<&'static str>,
    checks: Vec<Arc<dyn WriteCheck>>,
    pub(crate) admission: Arc<dyn ImageAdmission>,
}

impl Default for WriteChecks {
    fn default() -> Self {
        Self { features: Vec::new(), checks: Vec::new(), admission: Arc::new(NoAdmission) }
    }
}

impl WriteChecks {
    /// Accepts the specs that need the feature `name`.
    pub fn enable_feature(&mut self, name: &'static str) {
        self.features.push(name);
    }

    pub fn add(&mut self, check: impl WriteCheck) {
        self.checks.push(Arc::new(check));
    }

    /// Sets the admission of images. There is only one, because it runs the transaction.
    pub fn set_admission(&mut self, admission: impl ImageAdmission) {
        self.admission = Arc::new(admission);
    }

    pub(super) fn has_feature(&self, name: &'static str) -> bool {
        self.features.contains(&name)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Arc<dyn WriteCheck>> {
        self.checks.iter()
    }
}
