//! Validation of the cluster's log settings.

use swarm_access::error::ApiError;
use swarm_api::ClusterSpec;
use swarm_spec::log_driver;

/// Returns `spec` with the credentials that were redacted when the caller read it, and validates
/// its log settings.
pub(super) fn resolve(
    spec: &ClusterSpec,
    stored: Option<&ClusterSpec>,
) -> Result<ClusterSpec, ApiError> {
    let mut spec = spec.clone();
    log_driver::credentials::restore_cluster(&mut spec, stored.unwrap_or(&ClusterSpec::default()))
        .map_err(|error| ApiError::Invalid(error.to_string()))?;

    if let Some(driver) = &spec.default_log_driver {
        log_driver::check(driver).map_err(|error| ApiError::Invalid(error.to_string()))?;
    }

    if let Some(export) = &spec.log_export {
        export.validate().map_err(|error| ApiError::Invalid(error.to_string()))?;
    }
    Ok(spec)
}
