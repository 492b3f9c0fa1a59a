//! Validation of the cluster's log settings.

use swarm_api::{ClusterSpec, feature_gate, log_driver};
use swarm_raft_store::View;

use crate::error::ApiError;
use crate::feature_gate::require_support;

/// Returns `spec` with the credentials that were redacted when the caller read it, and validates its log settings.
pub(super) fn resolve(
    view: &View,
    spec: &ClusterSpec,
    stored: Option<&ClusterSpec>,
) -> Result<ClusterSpec, ApiError> {
    let mut spec = spec.clone();
    log_driver::credentials::restore_cluster(&mut spec, stored.unwrap_or(&ClusterSpec::default()))
        .and_then(|()| spec.default_log_driver.iter().try_for_each(log_driver::check))
        .map_err(|error| ApiError::Invalid(error.to_string()))?;
    if let Some(export) = &spec.log_export {
        export.validate().map_err(|error| ApiError::Invalid(error.to_string()))?;
    }
    if spec.default_log_driver.is_some() || spec.log_export.is_some() {
        require_support(view, std::iter::once(&feature_gate::LOG_SETTINGS))?;
    }
    Ok(spec)
}
