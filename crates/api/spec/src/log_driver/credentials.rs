//! Redacts the credentials of log receivers, and restores them when a spec is written back.

use std::collections::BTreeMap;

use swarm_api::REDACTED;
use swarm_api::{ClusterSpec, LogDriver};

use super::LogDriverError;
use super::options::invalid;

/// Options whose URL may contain credentials.
const URL_OPTIONS: [&str; 2] = ["loki-url", "loki-proxy-url"];

fn is_sensitive(key: &str, value: &str) -> bool {
    URL_OPTIONS.contains(&key) && value.contains(['@', '?'])
}

pub(super) fn is_redacted(key: &str, value: &str) -> bool {
    URL_OPTIONS.contains(&key) && value == REDACTED
}

/// Returns whether [`redact`] would change the driver.
pub fn has_credentials(driver: &LogDriver) -> bool {
    driver.options.iter().any(|(key, value)| is_sensitive(key, value))
}

/// Replaces the URLs that contain credentials.
pub fn redact(driver: &mut LogDriver) {
    redact_options(&mut driver.options);
}

/// Replaces the URLs that contain credentials in the options of a driver.
pub fn redact_options(options: &mut BTreeMap<String, String>) {
    for (_, value) in options.iter_mut().filter(|(key, value)| is_sensitive(key, value)) {
        REDACTED.clone_into(value);
    }
}

/// Replaces `driver` with `stored` if it is the redacted form of it. Any other redacted URL is an
/// error, so a caller cannot send stored credentials through another proxy.
pub fn restore(
    driver: &mut Option<LogDriver>,
    stored: Option<&LogDriver>,
) -> Result<(), LogDriverError> {
    let mut redacted = stored.cloned();
    if let Some(redacted) = &mut redacted {
        redact(redacted);
    }
    if *driver == redacted {
        *driver = stored.cloned();
    }

    let mut options = driver.iter().flat_map(|driver| &driver.options);
    match options.find(|(key, value)| is_redacted(key, value)) {
        Some((key, _)) => Err(invalid(key, "specify the URL in full to change the log driver")),
        None => Ok(()),
    }
}

/// Replaces the credentials in the log settings of a cluster.
pub fn redact_cluster(spec: &mut ClusterSpec) {
    if let Some(driver) = &mut spec.default_log_driver {
        redact(driver);
    }
    for value in spec.log_export.iter_mut().flat_map(|export| export.headers.values_mut()) {
        REDACTED.clone_into(value);
    }
}

/// Reverses [`redact_cluster`]. Headers are restored only for the same endpoint.
pub fn restore_cluster(spec: &mut ClusterSpec, stored: &ClusterSpec) -> Result<(), LogDriverError> {
    if let (Some(export), Some(stored)) = (&mut spec.log_export, &stored.log_export)
        && export.endpoint == stored.endpoint
    {
        for (name, value) in &mut export.headers {
            if value == REDACTED
                && let Some(stored_value) = stored.headers.get(name)
            {
                value.clone_from(stored_value);
            }
        }
    }
    restore(&mut spec.default_log_driver, stored.default_log_driver.as_ref())
}
